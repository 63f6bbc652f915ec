"""Collects the input of the topology checks: the cluster configuration, NB, SB and the host reports.

Rows that other systems created are read too, because they can be just as unsafe. This module only collects data, and
must never treat data that it could not read as absent.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import Any

from ovenbird.central.member_probes import local_raft_statuses, probe_members, with_raft_membership
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Role
from ovenbird.model.facts import AccessReport
from ovenbird.model.layout import Layout
from ovenbird.operations.certificates import reported_certificates
from ovenbird.ovsdb import Client, OvsdbError, Row, Transaction
from ovenbird.plan.admission.review.concerns import Site
from ovenbird.plan.admission.review.rules import stored_concerns
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S
from ovenbird.plan.health.fragments import fragment_findings
from ovenbird.plan.health.recirculation import recirculation_findings
from ovenbird.plan.health.topology import ChassisView, Finding, GatewayPort, Severity, SwitchView, Topology, findings
from ovenbird.plan.host.switch import Datapath

READ_TIMEOUT_S = 3.0
MAPPINGS = "ovn-bridge-mappings"
Selects = tuple[tuple[str, tuple[tuple[str, str, Any], ...], tuple[str, ...]], ...]
"""Table, conditions, columns."""


async def check_json(service: ControllerService, layout: Layout | None = None) -> dict[str, Any]:
    """Return the response to `GET /v1/check`. `layout` locates this host's control sockets."""
    unknown: list[str] = []
    chassis: Mapping[str, ChassisView] | None = None
    ports: tuple[GatewayPort, ...] | None = None
    switches: tuple[SwitchView, ...] | None = None
    try:
        chassis = parse_chassis(*await _select(service.sb.client, SB_TABLES))
    except OvsdbError as error:
        unknown.append(f"SB: {error}")
    try:
        rows = await _select(service.nb.client, NB_TABLES)
        *of_ports, l2gateways = rows
        logical_switches, localnets = of_ports[5:7]
        ports = tuple(gateway_ports(*of_ports))
        switches = tuple(parse_switches(logical_switches, {**localnets, **l2gateways}))
    except OvsdbError as error:
        unknown.append(f"NB: {error}")
    own = await local_raft_statuses(layout or Layout())
    topology = Topology(
        cluster=service.cluster,
        databases=await with_raft_membership(await probe_members(service.cluster), service.cluster, own),
        drained=frozenset(service.store.state.drained),
        inventory=service.store.inventory,
        chassis=chassis,
        ports=ports,
        switches=switches,
        places={each.port: each.host for each in service.running.now().workloads()},
        certificates=reported_certificates(service),
        at_s=time.time(),
        next_hops=_next_hops(service),
        access=_access(service),
    )
    site = Site(view=service.store.inventory, capabilities=service.nb.capabilities)
    userspace = [node.name for node in service.store.nodes() if node.facts.datapath == Datapath.NETDEV.value]
    gateways = [host.name for host in service.cluster.hosts if Role.GATEWAY in host.roles and host.name in userspace]
    limits = (
        *fragment_findings(site.view, userspace),
        *recirculation_findings(site.view, site.capabilities, gateways, set((topology.places or {}).values())),
    )
    found = [
        {
            "severity": one.severity.value,
            "rule": one.rule,
            "subject": one.subject,
            "message": one.message,
            "hint": one.hint,
        }
        for one in (*findings(topology), *limits, *object_findings(site))
    ]
    return {"cluster": service.cluster.name, "observer": service.node, "findings": found, "unknown": unknown}


def object_findings(site: Site) -> list[Finding]:
    """Return a warning for everything that `apply` would warn about or refuse if the stored objects were new."""
    found = (
        Finding(
            severity=Severity.WARNING, rule=one.rule, subject=str(one.places[0].key), message=one.message, hint=one.hint
        )
        for one in stored_concerns(site)
    )
    return sorted(found, key=lambda one: (one.rule, one.subject))


SB_TABLES: Selects = (("Chassis", (), ("name", "other_config", "encaps")), ("Encap", (), ("type",)))
NB_TABLES: Selects = (
    ("Logical_Router", (), ("name", "options", "ports")),
    ("Logical_Router_Port", (), ("name", "options", "gateway_chassis", "ha_chassis_group")),
    ("Gateway_Chassis", (), ("chassis_name",)),
    ("HA_Chassis_Group", (), ("ha_chassis",)),
    ("HA_Chassis", (), ("chassis_name",)),
    ("Logical_Switch", (), ("name", "ports")),
    ("Logical_Switch_Port", (("type", "==", "localnet"),), ("options",)),
    ("Logical_Switch_Port", (("type", "==", "router"),), ("options",)),
    ("Logical_Switch_Port", (("type", "==", "l2gateway"),), ("options",)),
)


async def _select(client: Client, selects: Selects) -> list[dict[str, Row]]:
    """Return the rows of each select, by UUID."""
    txn = Transaction()
    for table, where, columns in selects:
        txn.select(table, where=where, columns=list(columns))
    result = await client.transact(txn, timeout_s=READ_TIMEOUT_S)
    return [{row.uuid: row for row in result.rows(at)} for at in range(len(selects))]


def parse_chassis(chassis: Mapping[str, Row], encaps: Mapping[str, Row]) -> dict[str, ChassisView]:
    """Return the chassis of SB by name."""
    return {
        row["name"]: ChassisView(
            name=row["name"],
            mappings=dict(
                pair.split(":", 1) for pair in row["other_config"].get(MAPPINGS, "").split(",") if ":" in pair
            ),
            encapsulations=frozenset(encaps[uuid]["type"] for uuid in row["encaps"] if uuid in encaps),
        )
        for row in chassis.values()
    }


def gateway_ports(
    routers: Mapping[str, Row],
    ports: Mapping[str, Row],
    gateway_chassis: Mapping[str, Row],
    groups: Mapping[str, Row],
    members: Mapping[str, Row],
    switches: Mapping[str, Row],
    localnets: Mapping[str, Row],
    peers: Mapping[str, Row],
) -> Iterator[GatewayPort]:
    """Yield the NB router ports that have gateway chassis, in any of the forms that OVN has for them."""
    reached = _physnets_by_router_port(switches, localnets, peers)
    for router in sorted(routers.values(), key=lambda row: str(row["name"])):
        for port in (ports[uuid] for uuid in sorted(router["ports"]) if uuid in ports):
            group = groups.get(port["ha_chassis_group"] or "")
            in_group = [members[uuid]["chassis_name"] for uuid in (group["ha_chassis"] if group else ())]
            direct = [gateway_chassis[uuid]["chassis_name"] for uuid in port["gateway_chassis"]]
            redirect = port["options"].get("redirect-chassis", "")
            if group or direct or redirect:
                yield GatewayPort(
                    name=port["name"],
                    router=router["name"],
                    listed=tuple(sorted(in_group or direct)),
                    physnets=reached.get(port["name"], frozenset()),
                    has_group=group is not None,
                    has_gateway_chassis=bool(direct),
                    redirect_chassis=redirect,
                    pinned_to=router["options"].get("chassis", ""),
                )


def parse_switches(switches: Mapping[str, Row], leading: Mapping[str, Row]) -> Iterator[SwitchView]:
    """Yield the switches that connect to physical networks. `leading` holds the localnet and l2gateway ports."""
    for switch in sorted(switches.values(), key=lambda row: str(row["name"])):
        physnets = [leading[uuid]["options"].get("network_name", "") for uuid in switch["ports"] if uuid in leading]
        if physnets:
            yield SwitchView(name=switch["name"], physnets=tuple(sorted(physnets)))


def _physnets_by_router_port(
    switches: Mapping[str, Row], localnets: Mapping[str, Row], peers: Mapping[str, Row]
) -> dict[str, frozenset[str]]:
    found: dict[str, frozenset[str]] = {}
    for switch in switches.values():
        physnets = frozenset(
            localnets[uuid]["options"].get("network_name", "") for uuid in switch["ports"] if uuid in localnets
        )
        for uuid in switch["ports"] if physnets else ():
            if uuid in peers:
                found[peers[uuid]["options"].get("router-port", "")] = physnets
    return found


def _access(service: ControllerService) -> dict[str, AccessReport | None]:
    """Return each central host's report on database RBAC, if the cluster's certificates identify hosts."""
    nodes, now_s = service.store.state.nodes, time.time()
    names = [host.name for host in service.cluster.centrals] if service.cluster.has_host_identities else []
    reporting = {name for name in names if name in nodes and nodes[name].age_s(now_s) <= HEARTBEAT_STALE_S}
    return {name: nodes[name].facts.access if name in reporting else None for name in names}


def _next_hops(service: ControllerService) -> dict[str, dict[str, str]]:
    """Return the upstream routers' MAC addresses from recent gateway reports: network -> gateway -> MAC."""
    now_s, found = time.time(), dict[str, dict[str, str]]()
    for node in service.store.nodes():
        if node.age_s(now_s) <= HEARTBEAT_STALE_S:
            for network, mac in node.facts.fitness.next_hops.items():
                found.setdefault(network, {})[node.name] = mac
    return found
