"""Follows in SB which flows each gateway port has only on its active gateway."""

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cache
from hashlib import blake2b
from typing import NamedTuple

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows, ingress_of
from ovenbird.host.chassis.southbound.source import UNRESPONSIVE_S, client_of_any_member
from ovenbird.model.cluster import Database, Host
from ovenbird.ovsdb import Client, Replica, Row
from ovenbird.ovsdb.changes import Change
from ovenbird.plan.gateway_host.forwarding.takeover import (
    REDIRECT_PREFIX,
    Takeover,
    address_sets,
    cookie_of,
    is_copyable,
    is_neighbor_entry,
    redirect_ports,
)
from ovenbird.plan.objects import names
from ovenbird.process.tasks import batches, run_together

TABLES = {
    "Logical_Flow": ("match", "logical_datapath"),
    "Address_Set": ("name", "addresses"),
    "HA_Chassis_Group": ("ref_chassis",),
    "Chassis_Template_Var": ("chassis",),
}
"""All logical flows are read, because no condition of OVSDB can select by a part of the match."""
BATCH = 2000
SETTLE_S = 1.0
"""ovn-controller has its own connection to SB, and may get a change later than the agent."""
_ONLY_FOR_BFD = names.watch_port("")


class _LogicalFlows(NamedTuple):
    cookies: frozenset[tuple[int, int]] = frozenset()
    digest: str = ""
    problem: str = ""


class Catalog:
    """The managed gateway ports of which this host is a member, as last seen in SB."""

    def __init__(self, host: Host, chassis: Chassis, rows: SouthboundRows) -> None:
        # A standby has a physical flow that sends a router's frames with such an address.
        self._problem = "this host has `chassis_macs`" if host.chassis_macs else ""
        self.ports: dict[str, Takeover] = {}
        self.changed = asyncio.Event()
        self._chassis = chassis
        self._client: Client
        self._rows = rows
        self._logical: Replica | None = None
        self._bindings: Replica | None = None
        self._resident: dict[str, dict[str, Row]] = defaultdict(dict)
        """Redirect port -> its logical flows."""
        self._address_sets: dict[str, Row] = {}
        self._users: dict[str, set[str]] = defaultdict(set)
        """Address set -> the redirect ports whose digest has included it."""
        self._known: dict[str, _LogicalFlows] = {}
        """By redirect port, until they change."""
        self._since_s: dict[str, float] = {}
        self._changed_s: dict[str, float] = {}
        """Datapath -> when any of its logical flows has last changed."""
        self._is_reading = True

    @property
    def is_current(self) -> bool:
        """Whether SB has just shown that `ports` has all changes. Without SB, nothing is known to be current."""
        session = self._client.session if self._logical is not None else None
        is_alive = session is not None and session.connection.silent_s < UNRESPONSIVE_S
        is_synced = self._logical is not None and self._logical.synced and not self._logical.is_receiving
        return is_alive and is_synced and self._rows.is_current and not self._is_reading

    def settled_s(self, port: str) -> float:
        """Return from when an idle ovn-controller has the port's digest, and its router's routes and policies."""
        return max(self._since_s[port], self._changed_s.get(self.ports[port].datapath, -math.inf)) + SETTLE_S

    async def run(self) -> None:
        """Follow SB until cancelled."""
        await run_together(self._follow_logical_flows, self._follow_bindings)

    async def _follow_logical_flows(self) -> None:
        self._resident.clear()
        self._address_sets.clear()
        self._known.clear()
        # On the shared connection, changes of priorities would wait behind the logical flows.
        self._client = client_of_any_member(self._chassis.cluster)
        async with self._client, Replica(self._client, TABLES) as self._logical:
            async for changes in self._logical.changes():
                self._is_reading, is_relevant = True, changes.initial
                async for batch in batches(changes.rows, BATCH):
                    for change in batch:
                        is_relevant |= self._note(change)
                self._is_reading = False
                if is_relevant:
                    self._update()

    def _note(self, change: Change) -> bool:
        """Record a change, and return whether it may concern a port."""
        match change.table:
            case "Logical_Flow":
                outdated = self._note_flow(change)
            case "Address_Set":
                outdated = self._note_set(change)
            case _:
                return True
        for port in outdated:
            self._known.pop(port, None)
        return bool(outdated)

    def _note_flow(self, change: Change) -> list[str]:
        """Return the redirect ports that the change concerns."""
        for row in filter(None, (change.old, change.new)):
            if row["logical_datapath"] and not is_neighbor_entry(row["match"]):
                self._changed_s[row["logical_datapath"]] = time.monotonic()
        before = redirect_ports(change.old["match"]) if change.old else []
        for port in before:
            del self._resident[port][change.uuid]
            if not self._resident[port]:
                del self._resident[port]
        if change.new is None:
            return before
        for port in (ports := redirect_ports(change.new["match"])):
            self._resident[port][change.uuid] = change.new
        return before + ports

    def _note_set(self, change: Change) -> list[str]:
        if change.old and self._address_sets[change.old["name"]].uuid == change.uuid:
            del self._address_sets[change.old["name"]]
        if change.new:
            self._address_sets[change.new["name"]] = change.new
        return [port for row in (change.old, change.new) if row for port in self._users.pop(row["name"], ())]

    async def _follow_bindings(self) -> None:
        tables = "Port_Binding", "Datapath_Binding", "HA_Chassis_Group", "HA_Chassis", "Chassis"
        async for replica in self._rows.changes(*tables):
            self._bindings = replica
            if self._logical is not None:
                self._client.set_remotes(self._chassis.cluster.remotes(Database.SB))
            self._update()

    def _update(self) -> None:
        before, now_s = self.ports, time.monotonic()
        self.ports = {each.port: each for each in self._read(self._bindings)} if self._bindings else {}
        self._since_s = {
            port: self._since_s[port] if port in before and before[port].digest == each.digest else now_s
            for port, each in self.ports.items()
        }
        if self._bindings:
            datapaths = self._bindings.table("Datapath_Binding")
            self._changed_s = {uuid: at_s for uuid, at_s in self._changed_s.items() if uuid in datapaths}
        self.changed.set()

    def _read(self, replica: Replica) -> Iterator[Takeover]:
        bindings = {row["logical_port"]: row for row in replica.table("Port_Binding").values()}
        keys = {uuid: row["tunnel_key"] for uuid, row in replica.table("Datapath_Binding").items()}
        hosts = {uuid: self._chassis.host_of(row["name"]) for uuid, row in replica.table("Chassis").items()}
        groups, templates = (
            self._logical.table(table) if self._logical is not None else {}
            for table in ("HA_Chassis_Group", "Chassis_Template_Var")
        )
        problem = "the variables of a template differ between hosts" if templates else self._problem

        @cache  # most routers have the same senders
        def senders(chassis: frozenset[str]) -> frozenset[str]:
            return frozenset(hosts[uuid] for uuid in chassis if uuid in hosts)

        for name, order in self._rows.managed_orders().items():
            port, redirect = bindings.get(name), bindings.get(REDIRECT_PREFIX + name)
            if not (port and redirect and self._chassis.name in order) or name.endswith(_ONLY_FOR_BFD):
                continue
            logical = self._logical_flows(redirect["logical_port"], keys)
            ingress = ingress_of(port, keys[port["datapath"]])
            group = groups.get(redirect["ha_chassis_group"])
            yield Takeover(
                port=name,
                datapath=port["datapath"],
                ingress=ingress,
                gateways=tuple(map(self._chassis.host_of, order)),
                senders=senders(group["ref_chassis"]) if group else frozenset(),
                redirect_cookie=cookie_of(redirect.uuid),
                port_cookie=cookie_of(port.uuid),
                logical=logical.cookies,
                digest=_digest(logical.digest, ingress, redirect.uuid, redirect["tunnel_key"]),
                problem=logical.problem or problem,
            )

    def _logical_flows(self, port: str, keys: Mapping[str, int]) -> _LogicalFlows:
        if known := self._known.get(port):
            return known
        if not (flows := self._resident.get(port, {}).values()):
            return _LogicalFlows(problem="it has no logical flows yet")
        for flow in flows:
            if flow["logical_datapath"] not in keys or not is_copyable(flow["match"]):
                return _LogicalFlows(problem=f"a logical flow cannot be copied: {flow['match']}")
        found = sorted((flow.uuid, keys[flow["logical_datapath"]]) for flow in flows)
        addresses = []
        for name in sorted({name for flow in flows for name in address_sets(flow["match"])}):
            self._users[name].add(port)
            addresses.append(sorted(self._address_sets[name]["addresses"]) if name in self._address_sets else None)
        self._known[port] = _LogicalFlows(
            frozenset((cookie_of(uuid), key) for uuid, key in found), _digest(found, addresses)
        )
        return self._known[port]


def _digest(*values: object) -> str:
    return blake2b(repr(values).encode(), digest_size=16).hexdigest()
