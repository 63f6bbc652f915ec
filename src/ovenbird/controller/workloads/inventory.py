"""The inventory of workloads by host, used by `status` and by every command that could disconnect a workload.

It follows SB incrementally and rebuilds only the hosts whose inputs changed, so reads are cheap. It never writes.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import Self

from ovenbird.controller.gateways.foreign_ports import ForeignPorts
from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import GATEWAY_BINDING_TYPES, SbWatch
from ovenbird.controller.store.state import StateChange
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import ChassisNames, Host
from ovenbird.model.reports.facts import NO_FACTS, HostFacts
from ovenbird.ovsdb import Client, Replica, Row
from ovenbird.plan.conntrack.migration import is_activated_on
from ovenbird.plan.objects.reachability import uplinks_needed
from ovenbird.plan.objects.rows import OWNER
from ovenbird.plan.workloads.host_workloads import NO_PHYSNETS, Binding, Evidence, workloads_on
from ovenbird.plan.workloads.inventory import ExternalPort, GatewayPort, Workload, WorkloadInventory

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


Needs = Mapping[str, frozenset[str]]
REFRESH_INTERVAL_S = 1.0
MAX_CHANGED = 1000
RELEASE_S = 15.0
"""How long a running host may take to release a detached port."""


class RunningView:
    """An async context manager. `run` tracks how long SB has been unreadable and ports have been unclaimed."""

    def __init__(self, store: Store, nb: NbWatch, sb: SbWatch, *, away: Callable[[], Mapping[str, str]]) -> None:
        """`away` returns the hosts that are down, each with the evidence."""
        self._store, self._nb, self._sb, self._away = store, nb, sb, away
        self._bound, self._routers = bound_ports(sb.client), router_ports(sb.client)
        self._life = AsyncExitStack()
        self._readable_s = time.monotonic()
        self._routers_key: object = None
        self._gateway_ports: tuple[GatewayPort, ...] = ()
        self._gateway_physnets: dict[str, str] | None = None
        self.foreign = ForeignPorts(store, nb, lambda: self._gateway_physnets)
        self._unclaimed_since_s: dict[str, float] = {}
        self._physnets: dict[str, frozenset[str]] = {}
        self._bound_key: object = None
        self._bindings: dict[str, tuple[list[Row], dict[str, Binding]]] = {}
        self._bound_to: dict[str, str] = {}
        self._external: list[Row] = []
        self._needs: Needs = {}
        self._changed: set[str] | None = None
        """Ports whose declarations changed since the last read, or None if there are too many to list."""
        self._is_outdated = True
        self._attached: set[tuple[str, str]] = set()
        self._detached_s: dict[tuple[str, str], float] = {}
        """(host, port) -> time of the detach. Until its binding is released, it must not be mistaken for a guest."""
        self._hosts: dict[str, tuple[Evidence, tuple[Workload, ...]]] = {}
        store.subscribe(self._on_store)

    async def __aenter__(self) -> Self:
        for replica in (self._bound, self._routers):
            await self._life.enter_async_context(replica)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._life.aclose()

    async def run(self) -> None:
        """Refresh periodically until cancelled."""
        while True:
            self._follow_routers()
            self._follow_attachments()
            await asyncio.sleep(REFRESH_INTERVAL_S)

    def now(self) -> WorkloadInventory:
        """Return the current inventory according to the replicas."""
        self._follow_routers()
        self._follow_bindings()
        self._follow_attachments()
        needs = self._follow_declared()
        now_s, down, chassis = time.monotonic(), self._away(), self._sb.chassis()
        nodes = self._store.state.nodes if self._store.synced else {}
        facts = {name: node.facts for name, node in nodes.items()}
        self._follow_hosts(chassis, facts, down, needs)
        is_readable = self._is_readable
        return WorkloadInventory(
            by_host={name: there for name, (_, there) in self._hosts.items() if there},
            gateway_ports=tuple(self._foreign_gateway_ports(now_s)),
            external_ports=tuple(self._external_ports(chassis.keys() - down.keys())),
            bound=self._bound_to,
            down=down,
            plugged={name: one.workloads.plugged for name, one in facts.items() if one.workloads and name not in down},
            unregistered=frozenset(host.name for host in self._store.cluster.hosts if host.name not in chassis),
            unreadable="" if is_readable else "not connected to a member that has quorum",
            unreadable_s=0.0 if is_readable else now_s - self._readable_s,
        )

    def _foreign_gateway_ports(self, now_s: float) -> Iterator[GatewayPort]:
        managed = {port.binding: name for name, port in self.foreign.managed().items()}
        for each in self._gateway_ports:
            unclaimed_s = now_s - self._unclaimed_since_s.get(each.port, now_s)
            yield replace(each, unclaimed_s=unclaimed_s, managed_as=managed.get(each.port, ""))

    def _external_ports(self, up: Collection[str]) -> Iterator[ExternalPort]:
        managed = self.foreign.managed().values() if self._external else ()
        routers = {group.uuid: port for port in managed for group in port.network_groups}
        for row in self._external:
            name = row["logical_port"]
            in_nb = next((each.columns for each in self._nb.index.named("Logical_Switch_Port", name)), {})
            if name not in self._bound_to or OWNER in in_nb.get("external_ids", ()):
                continue
            found = ExternalPort(
                port=name,
                host=self._bound_to[name],
                is_l2gateway=row["type"] == "l2gateway",
                physnets=self._physnets.get(row["datapath"], NO_PHYSNETS),
            )
            if group := self.foreign.group(in_nb.get("ha_chassis_group")):
                peers = [host for host in group.order if host != found.host and host in up]
                found = replace(found, only_peer=peers[0] if len(peers) == 1 else "")
            if group and (router := routers.get(group.uuid)):
                shared = tuple(host for host in router.gateways.order if host in group.owner_order)
                standbys, is_in_step = frozenset(shared) - {found.host}, shared[:1] == group.order[:1]
                found = replace(found, follows=router.name, standbys=standbys, is_in_step=is_in_step)
            yield found

    def bound(self) -> Mapping[str, str] | None:
        """Return only `Running.bound`, or None while SB cannot be read."""
        self._follow_bindings()
        return self._bound_to if self._is_readable else None

    def bindings_on(self, host: str) -> Mapping[str, Binding] | None:
        """Return a host's bindings by port, or None while SB cannot be read."""
        self._follow_bindings()
        return self._bindings.get(host, ([], {}))[1] if self._is_readable else None

    async def on_bindings(self, changed: Callable[[], None]) -> None:
        """Call a function after each change of a binding, until cancelled."""
        async for _ in self._bound.changes():
            changed()

    @property
    def _is_readable(self) -> bool:
        return self._sb.synced and self._bound.synced and self._routers.synced

    def _chassis_names(self) -> dict[str, str]:
        return {row.uuid: name for name, row in self._sb.chassis().items()}

    def _follow_routers(self) -> None:
        now_s, chassis = time.monotonic(), dict(self._sb.replica.table("Chassis"))
        if self._is_readable:
            self._readable_s = now_s
        if self._routers_key != (key := (self._routers.version, chassis)):
            self._routers_key = key
            found = foreign_gateway_ports(self._routers, chassis, self._sb.names)
            self._gateway_ports = tuple(sorted(found, key=lambda each: (each.router, each.port)))
            self._gateway_physnets = {each.port: each.physnet for each in self._gateway_ports}
            self._unclaimed_since_s = {
                each.port: self._unclaimed_since_s.get(each.port, now_s)
                for each in self._gateway_ports
                if not each.host
            }
            if (physnets := localnets(self._routers)) != self._physnets:
                self._physnets, self._bindings, self._bound_key = physnets, {}, None

    def _follow_bindings(self) -> None:
        if self._bound_key == (key := (self._bound.version, self._chassis_names())):
            return
        self._bound_key, before, self._bindings = key, self._bindings, {}
        names, ports = key[1], self._bound.table(BINDINGS).values()
        self._bound_to = {row["logical_port"]: names[row["chassis"]] for row in ports if row["chassis"] in names}
        claimed, self._external = by_chassis(self._bound), external_ports(self._bound)
        for name, chassis in self._sb.chassis().items():
            rows = claimed.get(chassis.uuid, [])
            if name in before and before[name][0] == rows:
                self._bindings[name] = before[name]
            else:
                bindings = {row["logical_port"]: binding_of(row, chassis, self._physnets) for row in rows}
                self._bindings[name] = rows, bindings

    def _on_store(self, change: StateChange) -> None:
        self._is_outdated |= bool(change.objects)
        if self._changed is not None:
            self._changed.update(key.name for key in change.objects if key.kind == "Port")
            self._changed = self._changed if len(self._changed) <= MAX_CHANGED else None

    def _follow_declared(self) -> Needs:
        """Invalidate the hosts affected by changed declarations, and return the uplinks that each port needs."""
        if self._is_outdated:
            needs, changed = uplinks_needed(self._store.inventory), self._changed
            if changed is None:
                self._hosts = {}
            else:
                changed.update(port for port, _ in needs.items() ^ self._needs.items())
                self._hosts = {name: one for name, one in self._hosts.items() if not one[0].concerns(changed)}
            self._needs, self._changed, self._is_outdated = needs, set(), False
        return self._needs

    def _follow_attachments(self) -> None:
        attached = {(each.node, port) for port, each in self._store.state.attachments.items()}
        self._detached_s |= dict.fromkeys(self._attached - attached, time.monotonic())
        self._attached = attached

    def _bindings_of(self, host: str, *, is_down: bool) -> Mapping[str, Binding]:
        """Return a host's bindings, without the leftovers of detached ports."""
        bindings, left = self._bindings[host][1] if host in self._bindings else {}, set()
        for (where, port), at_s in list(self._detached_s.items()):
            if where == host:
                is_due = not is_down and time.monotonic() - at_s > RELEASE_S
                if is_due or port not in bindings or (host, port) in self._attached:
                    del self._detached_s[host, port]
                else:
                    left.add(port)
        return {port: each for port, each in bindings.items() if port not in left} if left else bindings

    def _follow_hosts(
        self, chassis: Mapping[str, Row], facts: Mapping[str, HostFacts], down: Mapping[str, str], needs: Needs
    ) -> None:
        attached = defaultdict[str, dict[str, tuple[str, str]]](dict)
        for each in self._store.attachments():
            attached[each.node][each.port] = str(each.status.get("state", "")), str(each.status.get("detail", ""))
        declared = {host.name: host for host in self._store.cluster.hosts}
        before, self._hosts, is_readable = self._hosts, {}, self._is_readable
        for name in sorted({*declared, *chassis, *attached}):
            evidence = Evidence(
                host=declared.get(name) or Host(name=name, address="", roles=frozenset()),
                bindings=self._bindings_of(name, is_down=name in down),
                attachments=attached.get(name, {}),
                mapped=mapped_physnets(chassis[name]) if name in chassis else frozenset(),
                is_down=name in down,
                is_sb_readable=is_readable,
            )
            evidence = self._with_report(evidence, facts.get(name, NO_FACTS))
            if name in before and before[name][0] == evidence:
                self._hosts[name] = before[name]
            else:
                self._hosts[name] = evidence, workloads_on(evidence, self._store.inventory, needs)

    def _with_report(self, evidence: Evidence, facts: HostFacts) -> Evidence:
        """Add the ports that the host reports on its switch."""
        if facts.workloads is None:
            return replace(evidence, macs=facts.guest_macs)
        types = {
            port: [row.columns.get("type") for row in self._nb.index.named("Logical_Switch_Port", port)]
            for port in facts.stray_guests
        }
        # A localport, such as Neutron's metadata port, is plugged in on every host and bound to none.
        strays = tuple(port for port, found in types.items() if "localport" not in found)
        others = [each for name, (_, each) in self._bindings.items() if name != evidence.host.name] if strays else []
        return replace(
            evidence,
            report=facts.workloads,
            macs=facts.guest_macs,
            strays=strays,
            in_nb=frozenset(port for port in strays if types[port]),
            bound_elsewhere=frozenset(port for port in strays if any(port in each for each in others)),
        )
