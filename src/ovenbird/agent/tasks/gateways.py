"""Creates the gateway-only tasks of an agent: checks and announcements of addresses, handover and release of ports.

This module is imported late, because starting the daemons does not need it.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial

from ovenbird.agent.sections import Section
from ovenbird.agent.tasks.address_conflicts import AddressSurvey
from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.chassis.southbound.source import Southbound
from ovenbird.host.conntrack.table import Conntrack
from ovenbird.host.gateways.announcing.address_conflicts import AddressProbing
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.announcing.bridge_rules import BridgeRules
from ovenbird.host.gateways.announcing.confirmation import NextHopConfirmation
from ovenbird.host.gateways.forwarding.isolation import watch_isolation
from ovenbird.host.gateways.forwarding.pair import PeerWatch, run_responder
from ovenbird.host.gateways.forwarding.planned_move import MoveRequests
from ovenbird.host.gateways.forwarding.recompute import Recompute
from ovenbird.host.gateways.forwarding.returning import RankWatch
from ovenbird.host.gateways.forwarding.stale_megaflows import purge_after_moves
from ovenbird.host.gateways.forwarding.yielding import watch_uplinks
from ovenbird.host.gateways.neighbors import NeighborSharing
from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
from ovenbird.host.gateways.probes.ip_probes import IpProbes
from ovenbird.host.gateways.probes.mac_bindings import NeighborVerification
from ovenbird.host.gateways.probes.mapped_bridges import watch_mapped_bridges
from ovenbird.host.replication.installer import Receiver
from ovenbird.host.replication.sender import Sender
from ovenbird.host.replication.table import PortTable
from ovenbird.host.wire.replication_protocol import connect
from ovenbird.host.workloads.requests import MarkWatch
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.model.records.marks import ADDRESSES_MARK
from ovenbird.process.system.keys import tls_of
lazy from ovenbird.host.bgp.bird import Bird
lazy from ovenbird.host.bgp.routes import Routed
lazy from ovenbird.host.gateways.takeover.catalog import Catalog
lazy from ovenbird.host.gateways.takeover.provider import Provider
lazy from ovenbird.host.gateways.takeover.standby import Standby


def address_section(
    host: Host, chassis: Chassis, marks: MarkWatch, announcer: Announcer, health: GatewayHealthChecks
) -> Section:
    """Return the tasks that probe external addresses, with their report. Routed networks have no link to probe."""
    if not host.uplinks:
        return Section({}, lambda facts: facts)
    probing = AddressProbing(host, announcer, chassis, health.conflict_budget)
    survey = AddressSurvey(host, chassis.news)

    async def run_surveys() -> None:
        async for values in marks.changes():
            await survey.handle(values.get(ADDRESSES_MARK, ""))

    return Section(
        {"address-probes": probing.run, "address-surveys": run_surveys},
        lambda facts: replace(facts, addresses=replace(probing.report(), survey=survey.report)),
    )


@dataclass(frozen=True, slots=True)
class GatewayTasks:
    """The tasks by name, and the sources of the gateway's report."""

    tasks: dict[str, Callable[[], Awaitable[None]]]
    next_hops: NextHopConfirmation
    active_ports: Callable[[], int]
    """Counts the gateway ports that are active on this gateway, or for which it still forwards."""
    sections: tuple[Section, ...]
    is_moving: Callable[[], bool]
    """Whether this gateway is paused for a planned move, or copies its connections for one."""


def gateway_tasks(
    cluster: Cluster,
    host: Host,
    layout: Layout,
    chassis: Chassis,
    southbound: Southbound,
    gateway_health: GatewayHealthChecks,
    marks: MarkWatch,
    bird: Bird | None,
) -> GatewayTasks:
    """Return the tasks that announce active gateway ports, hand them over without an outage, and release them."""
    gateways = [each.name for each in cluster.hosts if Role.GATEWAY in each.roles]
    rows = SouthboundRows(cluster, southbound.shared, southbound.copy_remote)
    outside = NextHopConfirmation(host, chassis, gateway_health.upstreams, gateways)
    rules = BridgeRules(host, chassis, layout)
    announcer, forwarding = Announcer(host, chassis, layout, rows, outside, rules), chassis.forwarding
    tasks: dict[str, Callable[[], Awaitable[None]]] = {}
    routed = None
    if host.bgp is not None and bird is not None:
        routed = Routed(host.bgp, chassis, layout, marks.client)
        tasks |= {"routed": routed.run, "bird": bird.run}
    tasks |= {
        "southbound-rows": rows.run,
        "announcer": partial(announcer.run, routed),
        "bridge-rules": rules.run,
        "isolation": partial(watch_isolation, host, chassis, southbound, rows, announcer, gateway_health),
        "ranks": RankWatch(chassis, rows, announcer, gateway_health.peers).run,
        "yielding": partial(watch_uplinks, chassis, gateway_health, rows, announcer),
        "recompute": Recompute(host.chassis_name, chassis, rows, announcer).run,
        "stale-megaflows": partial(purge_after_moves, chassis),
        "handover": MoveRequests(host, chassis, marks.client, announcer).run,
        "neighbor-sharing": NeighborSharing(chassis, southbound, layout).run,
    }
    if host.uplinks:
        neighbors = NeighborVerification(host, chassis, layout, southbound, rows, announcer, gateway_health.uplinks)
        tasks["neighbor-checks"] = neighbors.run
    for physnet in sorted(host.physnets):
        tasks[f"ip-probes-{physnet}"] = IpProbes(physnet, host, chassis, layout, announcer, gateway_health).run
    if host.bridge_mappings:
        tasks["mapped-bridges"] = partial(watch_mapped_bridges, host, chassis, announcer, gateway_health)
    if len(gateways) == 2:
        peer = next(each for each in cluster.hosts if each.name in gateways and each.name != host.name)
        tasks["responder"] = partial(run_responder, host, chassis, layout)
        tasks["peer-watch"] = PeerWatch(host, peer, chassis, rows, announcer, gateway_health).run
    addresses = address_section(host, chassis, marks, announcer, gateway_health)
    found = GatewayTasks(
        tasks,
        outside,
        lambda: len(rows.claimed_by(host.chassis_name)) + forwarding.decision.is_handing_over,
        (addresses,),
        lambda: forwarding.decision.is_handing_over,
    )
    if (tls := tls_of(cluster)) is None or not (cluster.replicates_connections or cluster.gateways.prepare_takeover):
        return found
    table = PortTable(Conntrack(chassis, layout), rows, announcer, cluster.chassis_names)
    receiver = Receiver(cluster, host, tls, chassis, table)
    tasks["replication-receiver"] = receiver.run
    if cluster.gateways.prepare_takeover:
        catalog = Catalog(host, chassis, rows)
        channels = {each.name: partial(connect, cluster, tls, host, each) for each in cluster.hosts}
        standby = Standby(chassis, layout, catalog, announcer, gateway_health.peers, channels)
        gateway_health.peers.gives_flows = True
        receiver.give_flows = Provider(chassis, layout, catalog, announcer).answer
        tasks |= {"takeover-catalog": catalog.run, "takeover": standby.run}
    if not cluster.replicates_connections:
        return found
    tasks["replication-ports"] = table.run
    sender = Sender(cluster, host, tls, chassis, table, marks.changes)
    replication = Section({"replication-sender": sender.run}, lambda facts: replace(facts, replication=sender.report()))
    return replace(found, sections=(addresses, replication), is_moving=lambda: found.is_moving() or sender.is_awaited())
