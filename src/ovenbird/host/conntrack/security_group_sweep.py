"""Applies changed ACLs to the connections of this host's ports that send only replies (ADR 0032)."""

import asyncio
import logging
from collections import defaultdict
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import dataclass, field

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import COMMAND_S, RETRY_S, UNAVAILABLE, Conntrack, sweep_when_due
from ovenbird.host.openflow.connection import CT_MARK_MASKED, REG0_MASKED
from ovenbird.host.openflow.conntrack_messages import flush_zone
from ovenbird.host.switch.megaflows import purge_stale_megaflows
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.capabilities import ACL_HINT_BITS, INGRESS_TABLE
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.conntrack.entries import Entry
from ovenbird.plan.conntrack.security_groups import (
    AclTables,
    LocalPort,
    Probe,
    arrival_at,
    hairpin_addresses,
    is_untracked,
    local_port,
    probes_of,
    reply_to,
    table_after_conntrack,
)
from ovenbird.plan.objects.rows import OWNER

MARKED = "conntrack.marked"
TABLES = {"Port_Binding": ("logical_port", "mac", "port_security", "external_ids", "parent_port", "tag")}
_NAMING = "logical_port", "parent_port"
"""The columns by which a binding belongs to an interface. The second is for the ports in a VLAN trunk."""
ACL_FLOWS = (*((REG0_MASKED, 1 << bit) for bit in ACL_HINT_BITS), (CT_MARK_MASKED, 1))
"""The bits that identify ACL flows in any table: ovn-northd's hints "allow" and "block", and `ct_mark.blocked`."""
MAX_VERDICTS = 10_000

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _PortPass:
    """One port during one pass."""

    name: str
    port: LocalPort
    tables: AclTables
    hairpins: set[str]
    verdicts: dict[Probe, bool] = field(default_factory=dict)
    blocked: int = 0
    unblocked: int = 0


class AclSweep:
    """Makes a pass over the conntrack table at the start, and whenever ovn-controller changes an ACL flow."""

    def __init__(self, chassis: Chassis, conntrack: Conntrack, southbound: Client) -> None:
        self._chassis = chassis
        self._conntrack = conntrack
        self._southbound = southbound
        self._due = asyncio.Event()
        self._replicas = AsyncExitStack()
        self._bindings: Replica | None = None
        self._monitored = frozenset[str]()

    async def run(self) -> None:
        """Run until cancelled."""
        async with self._replicas, asyncio.TaskGroup() as group:
            group.create_task(self._watch_flows())
            group.create_task(sweep_when_due(self._due, self._sweep))

    async def _watch_flows(self) -> None:
        while True:
            with suppress(*UNAVAILABLE):
                async with self._conntrack.bridge() as bridge:
                    bridge.monitor_bits(ACL_FLOWS)
                    while True:
                        await bridge.next_changes()  # the first reply starts the initial pass
                        self._due.set()
            await asyncio.sleep(RETRY_S)

    async def _sweep(self) -> None:
        await purge_stale_megaflows(self._chassis.vswitchd_spec, self._chassis.datapath)
        if not (plugged := self._chassis.ports.workloads()) or Feature.ACL_SWEEP in self._chassis.assumptions.off:
            return
        bindings = await self._bindings_of(frozenset(plugged))
        zones = self._conntrack.zones()
        # Other systems' ports can have stateless ACLs, which would look like an untracked network.
        own = {
            row["logical_port"]: row
            for row in bindings.table("Port_Binding").values()
            if OWNER in row["external_ids"] and row["logical_port"] in zones
        }
        # The table is read twice, because the entries of a busy host are too many to be kept.
        hairpins = await self._hairpins({zones[name] for name in own})
        passes: dict[int, _PortPass] = {}
        for name, row in own.items():
            interface = plugged.get(row["parent_port"] or name, "")
            if zones[name] in hairpins and (number := self._chassis.ports.number(interface)):
                arrival = await self._conntrack.trace(arrival_at(number, row["tag"]))
                port = local_port(arrival, zones[name], (*row["mac"], *row["port_security"]))
                if port is not None and (tables := await self._acl_tables(port)):
                    passes[port.zone] = _PortPass(name, port, tables, hairpins[port.zone])
        async with aclosing(self._conntrack.table.entries(passes)) as parts:
            async for part in parts:
                changed = [entry for entry in part if await self._must_change(passes[entry.zone], entry)]
                await self._conntrack.table.toggle_blocked(changed)
        for each in passes.values():
            if each.blocked or each.unblocked:
                _log.info(MARKED, extra={"port": each.name, "blocked": each.blocked, "unblocked": each.unblocked})

    async def _hairpins(self, zones: set[int]) -> dict[int, set[str]]:
        """Return the `hairpin_addresses` of each zone that has entries."""
        found = defaultdict[int, set[str]](set)
        async with aclosing(self._conntrack.table.entries(zones)) as parts:
            async for part in parts:
                for entry in part:
                    found[entry.zone] |= hairpin_addresses((entry,))
        return found

    async def _acl_tables(self, port: LocalPort) -> AclTables | None:
        """Return where a port's ACLs are. The zone of a port that is not tracked is flushed instead."""
        trace = await self._conntrack.trace(reply_to(port, INGRESS_TABLE))
        if is_untracked(trace):
            # If tracking resumed, the outdated TCP windows of these entries would make their packets invalid.
            await self._conntrack.send([flush_zone(port.zone)])
        elif (outbound := table_after_conntrack(trace)) and (
            inbound := table_after_conntrack(await self._conntrack.trace(reply_to(port, outbound)))
        ):
            return AclTables(outbound=outbound, inbound=inbound)
        return None

    async def _must_change(self, own: _PortPass, entry: Entry) -> bool:
        probes = probes_of(entry, own.port, own.hairpins)
        # One trace clears all connections of a client to a service. Only those that would change need their own.
        for probe in (*(each.from_any_client_port() for each in probes), *probes):
            if probe not in own.verdicts:
                if len(own.verdicts) >= MAX_VERDICTS:
                    own.verdicts.clear()
                own.verdicts[probe] = probe.changes_mark(await self._conntrack.trace(probe.arguments(own.tables)))
            if not own.verdicts[probe]:
                return False
        own.blocked += bool(probes) and not entry.is_blocked
        own.unblocked += bool(probes) and entry.is_blocked
        return bool(probes)

    async def _bindings_of(self, ports: frozenset[str]) -> Replica:
        """Return a current replica of the ports' bindings. It is kept, because SB scans all ports to start one."""
        if self._bindings is None or ports != self._monitored:
            await self._replicas.aclose()
            where = {"Port_Binding": [(column, "==", name) for name in sorted(ports) for column in _NAMING]}
            self._bindings = await self._replicas.enter_async_context(Replica(self._southbound, TABLES, where=where))
            self._monitored = ports
        await self._bindings.wait_until(lambda replica: replica.synced, timeout_s=COMMAND_S)
        return self._bindings
