"""Applies changed ACLs to the connections of this host's ports that send only replies (ADR 0032)."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from contextlib import AsyncExitStack, suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.conntrack import COMMAND_S, RETRY_S, UNAVAILABLE, Conntrack, sweep_when_due
from ovenbird.host.wire.conntrack_messages import flush_zone, set_blocked
from ovenbird.host.wire.openflow import CT_MARK_MASKED, REG0_MASKED
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.declared.rows import OWNER
from ovenbird.plan.host.acl_verdicts import (
    INGRESS_TABLE,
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
from ovenbird.plan.host.conntrack_entries import Entry

MARKED = "conntrack.marked"
TABLES = {"Port_Binding": ("logical_port", "mac", "port_security", "external_ids")}
ACL_FLOWS = ((REG0_MASKED, 1 << 8), (REG0_MASKED, 1 << 10), (CT_MARK_MASKED, 1))
"""The bits that identify ACL flows in any table: ovn-northd's hints "allow" and "block", and `ct_mark.blocked`."""

_log = logging.getLogger(__name__)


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
        if not (plugged := self._chassis.workloads()):
            return
        bindings = await self._bindings_of(frozenset(plugged))
        zones = self._conntrack.zones()
        # Other systems' ports can have stateless ACLs, which would look like an untracked network.
        addresses = {
            row["logical_port"]: (*row["mac"], *row["port_security"])
            for row in bindings.table("Port_Binding").values()
            if OWNER in row["external_ids"] and row["logical_port"] in zones
        }
        by_zone = defaultdict[int, list[Entry]](list)
        for entry in await self._conntrack.entries({zones[name] for name in addresses}):
            by_zone[entry.zone].append(entry)
        for name, own in addresses.items():
            if zones[name] in by_zone and (number := self._chassis.port_number(plugged[name])):
                port = local_port(await self._conntrack.trace(arrival_at(number)), zones[name], own)
                if port is not None:
                    await self._sweep_port(name, port, by_zone[port.zone])

    async def _sweep_port(self, name: str, port: LocalPort, entries: list[Entry]) -> None:
        trace = await self._conntrack.trace(reply_to(port, INGRESS_TABLE))
        if is_untracked(trace):
            # If tracking resumed, the outdated TCP windows of these entries would make their packets invalid.
            await self._conntrack.send([flush_zone(port.zone)])
        elif (outbound := table_after_conntrack(trace)) and (
            inbound := table_after_conntrack(await self._conntrack.trace(reply_to(port, outbound)))
        ):
            await self._mark(name, port, entries, AclTables(outbound=outbound, inbound=inbound))

    async def _mark(self, name: str, port: LocalPort, entries: list[Entry], tables: AclTables) -> None:
        verdicts: dict[Probe, bool] = {}

        async def changes_mark(probe: Probe) -> bool:
            if probe not in verdicts:
                verdicts[probe] = probe.changes_mark(await self._conntrack.trace(probe.arguments(tables)))
            return verdicts[probe]

        changed, hairpins = [], hairpin_addresses(entries)
        for entry in entries:
            probes = probes_of(entry, port, hairpins)
            # One trace clears all connections of a client to a service. Only those that would change need their own.
            for probe in (*(each.from_any_client_port() for each in probes), *probes):
                if not await changes_mark(probe):
                    break
            else:
                changed += [entry] if probes else []
            await asyncio.sleep(0)
        if changed:
            await self._conntrack.send([set_blocked(each, is_blocked=not each.is_blocked) for each in changed])
            unblocked = sum(each.is_blocked for each in changed)
            _log.info(MARKED, extra={"port": name, "blocked": len(changed) - unblocked, "unblocked": unblocked})

    async def _bindings_of(self, ports: frozenset[str]) -> Replica:
        """Return a current replica of the ports' bindings. It is kept, because SB scans all ports to start one."""
        if self._bindings is None or ports != self._monitored:
            await self._replicas.aclose()
            where = {"Port_Binding": [("logical_port", "==", name) for name in sorted(ports)]}
            self._bindings = await self._replicas.enter_async_context(Replica(self._southbound, TABLES, where=where))
            self._monitored = ports
        await self._bindings.wait_until(lambda replica: replica.synced, timeout_s=COMMAND_S)
        return self._bindings
