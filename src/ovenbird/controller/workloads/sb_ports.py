"""Replicas of the SB port bindings, and the data that the workload inventory derives from them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from ovenbird.controller.ovn.sb_watch import GATEWAY_BINDING_TYPES
from ovenbird.model.cluster import ChassisNames
from ovenbird.ovsdb import Client, Replica, Row
from ovenbird.plan.conntrack.migration import is_activated_on
from ovenbird.plan.objects.rows import OWNER
from ovenbird.plan.workloads.host_workloads import NO_PHYSNETS, Binding
from ovenbird.plan.workloads.inventory import GatewayPort

BINDINGS = "Port_Binding"
DATAPATHS = "Datapath_Binding"


def bound_ports(client: Client) -> Replica:
    """Return a replica of the ports that a chassis has claimed, so that unused ports cost no memory."""
    columns = ("logical_port", "type", "chassis", "additional_chassis", "up", "datapath", "options")
    claimed = [("chassis", "!=", None), ("additional_chassis", "!=", frozenset[str]())]
    return Replica(client, {BINDINGS: columns}, where={BINDINGS: claimed})


def router_ports(client: Client) -> Replica:
    """Return a replica of the gateway ports and of the ports that connect them to physical networks."""
    tables = {
        BINDINGS: ("logical_port", "type", "chassis", "datapath", "options", "external_ids"),
        DATAPATHS: ("external_ids",),
    }
    return Replica(
        client, tables, where={BINDINGS: [("type", "==", one) for one in (*GATEWAY_BINDING_TYPES, "patch", "localnet")]}
    )


def by_chassis(bound: Replica) -> dict[str, list[Row]]:
    """Return the workload rows by the UUID of each chassis that has claimed them."""
    found = defaultdict[str, list[Row]](list)
    for row in bound.table(BINDINGS).values():
        if not row["type"]:
            for chassis in (row["chassis"], *row["additional_chassis"]):
                if chassis:
                    found[chassis].append(row)
    return found


def external_ports(bound: Replica) -> list[Row]:
    """Return the claimed ports that serve machines outside OVN, by name."""
    rows = (row for row in bound.table(BINDINGS).values() if row["type"] in ("external", "l2gateway"))
    return sorted(rows, key=lambda row: str(row["logical_port"]))


def binding_of(row: Row, chassis: Row, physnets: Mapping[str, frozenset[str]]) -> Binding:
    """Return a row's binding on one of its chassis. `physnets` is the result of `localnets`."""
    needed = physnets.get(row["datapath"], NO_PHYSNETS)
    if row["chassis"] == chassis.uuid:
        return Binding(is_up=bool(row["up"]), physnets=needed)
    options = row["options"]
    is_activated = is_activated_on(chassis["name"], options)
    is_blocked = "activation-strategy" in options and not is_activated
    return Binding(is_blocked=is_blocked, has_main=bool(row["chassis"]), physnets=needed, is_activated=is_activated)


def mapped_physnets(chassis: Row) -> frozenset[str]:
    """Return the physical networks in a chassis' bridge mappings."""
    mappings = chassis["other_config"].get("ovn-bridge-mappings", "")
    return frozenset(each.partition(":")[0] for each in mappings.split(",") if each)


def localnets(routers: Replica) -> dict[str, frozenset[str]]:
    """Return the physical networks of each switch that has any, by its datapath's UUID."""
    found: dict[str, frozenset[str]] = {}
    for row in routers.table(BINDINGS).values():
        if row["type"] == "localnet" and (name := row["options"].get("network_name")):
            found[row["datapath"]] = found.get(row["datapath"], NO_PHYSNETS) | {name}
    return found


def foreign_gateway_ports(routers: Replica, chassis: Mapping[str, Row], names: ChassisNames) -> Iterator[GatewayPort]:
    """Yield the gateway ports of routers that Ovenbird does not manage. `chassis` is keyed by UUID."""
    rows, datapaths = routers.table(BINDINGS).values(), routers.table(DATAPATHS)
    by_name, physnets = {row["logical_port"]: row for row in rows}, localnets(routers)
    by_router = defaultdict[str, list[tuple[Row, str]]](list)
    for row in rows:
        if row["type"] in GATEWAY_BINDING_TYPES and row["datapath"] in datapaths and OWNER not in row["external_ids"]:
            port = by_name.get(row["options"].get("distributed-port"), row)
            peer = by_name.get(port["options"].get("peer"))
            by_router[row["datapath"]].append((row, min(physnets.get(peer["datapath"], [""])) if peer else ""))
    for uuid, ports in by_router.items():
        ids = datapaths[uuid]["external_ids"]
        if "logical-router" not in ids:
            continue
        # Every port of a gateway router is bound to its chassis. List the external ones, or any one port if there are
        # none.
        ports.sort(key=lambda each: str(each[0]["logical_port"]))
        outward = [(row, physnet) for row, physnet in ports if physnet or row["type"] == "chassisredirect"]
        for row, physnet in outward or ports[:1]:
            there = chassis.get(row["chassis"] or "")
            yield GatewayPort(
                port=row["logical_port"],
                router=ids.get("name2") or ids.get("name", ""),
                host=names.host(there["name"]) if there else "",
                physnet=physnet,
                is_mapped=there is None or not physnet or physnet in mapped_physnets(there),
                is_pinned=row["type"] != "chassisredirect",
            )
