"""Collects the input of the topology checks: the cluster configuration, NB, SB and the host reports.

Rows that other systems created are read too, because they can be just as unsafe. This module only collects data, and
must never treat data that it could not read as absent.
"""

import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial

from ovenbird.api.diagnosis.schemas import Findings
from ovenbird.central.databases.probes import local_raft_statuses, probe_members, with_raft_membership
from ovenbird.central.diagnosis.check_rows import read_chassis, read_ports_and_switches
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.proposals import host_vlans
from ovenbird.model.cluster import Role
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import AccessReport
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.model.versions import as_numbers, release_of
from ovenbird.operations.access.certificates import reported_certificates
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.admission.host_addresses import host_addresses
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.capabilities import untested_releases
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.diagnosis.datapath_limits import (
    flood_findings,
    fragment_findings,
    path_mtu_findings,
    recirculation_findings,
)
from ovenbird.plan.diagnosis.foreign_routers import foreign_router_findings
from ovenbird.plan.diagnosis.ovn_settings import ovn_setting_findings
from ovenbird.plan.diagnosis.replication import replication_findings
from ovenbird.plan.diagnosis.topology import (
    ChassisView,
    GatewayPort,
    Severity,
    SwitchView,
    Topology,
    Weakness,
    findings,
)
from ovenbird.plan.diagnosis.upstream_faults import upstream_findings
from ovenbird.plan.diagnosis.yielding import yield_findings
from ovenbird.plan.diagnosis.zones import zone_findings
from ovenbird.plan.northbound.foreign_addresses import foreign_addresses
from ovenbird.plan.operations.upgrade import OVN, OVS, next_lts
from ovenbird.plan.operations.vlan_tags import endangered_tags
from ovenbird.plan.status.impact.autonomy import central_dependencies
from ovenbird.process.background import READING

READ_TIMEOUT_S = 3.0


async def check_json(service: ControllerService, layout: Layout | None = None) -> Findings:
    """Return the response to `GET /v1/check`. `layout` locates this host's control sockets."""
    unknown: list[str] = []
    chassis: Mapping[str, ChassisView] | None = None
    ports: tuple[GatewayPort, ...] | None = None
    switches: tuple[SwitchView, ...] | None = None
    try:
        chassis = await read_chassis(service.sb.client, timeout_s=READ_TIMEOUT_S)
    except OvsdbError as error:
        unknown.append(f"SB: {error}")
    try:
        ports, switches = await read_ports_and_switches(service.nb.client, timeout_s=READ_TIMEOUT_S)
    except OvsdbError as error:
        unknown.append(f"NB: {error}")
    names = service.sb.names
    chassis = chassis and {names.host(name): replace(one, name=names.host(name)) for name, one in chassis.items()}
    ports = ports and tuple(replace(one, listed=tuple(map(names.host, one.listed))) for one in ports)
    own = await local_raft_statuses(layout or Layout())
    databases = await with_raft_membership(await probe_members(service.cluster), service.cluster, own)
    running = service.running.now()
    topology = Topology(
        cluster=service.cluster,
        databases=databases,
        drained=frozenset(service.store.state.drained),
        inventory=service.store.inventory,
        chassis=chassis,
        ports=ports,
        switches=switches,
        places={each.port: each.host for each in running.workloads()},
        certificates=reported_certificates(service),
        at_s=time.time(),
        next_hops=_next_hops(service),
        access=_access(service),
    )
    site = Site(
        view=service.store.inventory,
        capabilities=service.nb.capabilities,
        underlay_mtu=service.cluster.underlay_mtu,
        has_tls=bool(service.cluster.tls),
        host_addresses=host_addresses(service.cluster),
        host_vlans=host_vlans(service.store.state),
        foreign=foreign_addresses(service.nb.index),
    )
    userspace = [node.name for node in service.store.nodes() if node.facts.datapath == Datapath.NETDEV.value]
    gateways = [host.name for host in service.cluster.hosts if Role.GATEWAY in host.roles and host.name in userspace]
    kernel = {node.name for node in service.store.nodes() if node.facts.datapath == Datapath.SYSTEM.value}
    limits = (
        *replication_findings(service.cluster, kernel),
        *_release_findings(service),
        *ovn_setting_findings({node.name: node.facts for node in service.store.nodes()}, _nb_options(service)),
        *yield_findings(central_dependencies(service.cluster, service.gateways.ports, running)),
    )
    foreign = tuple(_foreign_findings(service))

    def compute(_snapshot: object) -> tuple[Weakness, ...]:
        """Return the findings. The inventory stays unchanged for as long as this thread holds the snapshot."""
        places = topology.places or {}
        return (
            *findings(topology),
            *limits,
            *zone_findings(topology),
            *fragment_findings(site.view, userspace),
            *path_mtu_findings(site.view, userspace),
            *flood_findings(site.view, places),
            *recirculation_findings(site.view, site.capabilities, gateways, set(places.values())),
            *object_findings(site),
            *foreign,
        )

    with service.store.state.snapshot() as snapshot:
        found = await READING.run(compute, snapshot)
    return {
        "cluster": service.cluster.name,
        "observer": service.node,
        "findings": [
            {
                "severity": one.severity,
                "rule": one.rule,
                "subject": one.subject,
                "message": one.message,
                "hint": one.hint,
                "repair": one.repair,
            }
            for one in found
        ],
        "unknown": unknown,
    }


def object_findings(site: Site) -> list[Weakness]:
    """Return a warning for everything that `apply` would warn about or refuse if the stored objects were new."""
    found = (
        Weakness(
            severity=Severity.WARNING, rule=one.rule, subject=str(one.places[0].key), message=one.message, hint=one.hint
        )
        for one in stored_concerns(site)
    )
    return sorted(found, key=lambda one: (one.rule, one.subject))


def _release_findings(service: ControllerService) -> Iterator[Weakness]:
    warning = partial(Weakness, severity=Severity.WARNING, subject=service.cluster.name)
    versions = {(node.facts.versions.get(OVN, ""), node.facts.versions.get(OVS, "")) for node in service.store.nodes()}
    for text in sorted({text for each in versions for text in untested_releases(*each)}):
        yield warning(rule="release.untested", message=text, hint="`ovenbird status` names features that do not work")
    kernel = (node.facts for node in service.store.nodes() if node.facts.datapath == Datapath.SYSTEM.value)
    switches = {facts.versions.get(OVS, "") for facts in kernel}
    yield from upstream_findings(service.nb.index, {ovn for ovn, _ in versions}, switches)
    if oldest := min((ovn for ovn, _ in versions if release_of(ovn)), key=as_numbers, default=""):
        ports = service.nb.index.rows("Logical_Switch_Port").values()
        for one in endangered_tags(ports, [oldest], next_lts(release_of(oldest))):
            yield warning(rule="release.vlan_tags", message=one.message, hint=one.hint)


def _nb_options(service: ControllerService) -> Mapping[str, str]:
    return next((row["options"] for row in service.nb.replica.table("NB_Global").values()), {})


def _foreign_findings(service: ControllerService) -> Iterator[Weakness]:
    view = service.gateways.foreign
    return foreign_router_findings(view.everything().values(), service.store.inventory, are_managed=view.is_on)


def _access(service: ControllerService) -> dict[str, AccessReport | None]:
    """Return each central host's report on database RBAC, if the cluster's certificates identify hosts."""
    nodes, now_s = service.store.state.nodes, time.time()
    names = [host.name for host in service.cluster.centrals] if service.cluster.has_host_identities else []
    reporting = {name for name in names if name in nodes and is_reporting(nodes[name].age_s(now_s))}
    return {name: nodes[name].facts.access if name in reporting else None for name in names}


def _next_hops(service: ControllerService) -> dict[str, dict[str, str]]:
    """Return the upstream routers' MAC addresses from recent gateway reports: network -> gateway -> MAC."""
    now_s, found = time.time(), dict[str, dict[str, str]]()
    for node in service.store.nodes():
        if is_reporting(node.age_s(now_s)):
            for network, mac in node.facts.fitness.next_hops.items():
                found.setdefault(network, {})[node.name] = mac
    return found
