"""Flushes this host's conntrack entries of removed NAT rules and of excluded UDP targets (ADR 0032)."""

from __future__ import annotations

import asyncio
import logging

from ovenbird.host.chassis.conntrack import COMMAND_S, SETTLE_S, Conntrack, sweep_when_due
from ovenbird.host.wire.conntrack_messages import flush
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.host.conntrack_entries import Entry
from ovenbird.plan.host.stale_translations import STAGES, Rule, Translations, may_leave_stale, with_companions

FLUSHED = "conntrack.flushed"
TABLES = {"Logical_Flow": ("logical_datapath", "match", "actions"), "Datapath_Binding": ("external_ids",)}
WHERE = {"Logical_Flow": [("external_ids", "includes", {"stage-name": stage}) for stage in STAGES]}
FIRST_REPEAT_S, MAX_REPEAT_S = 0.5, 30.0
LAST_PASS_S = 10.0
"""ovn-controller may install a change later than the agent sees it, and the old flows create entries until then."""

_log = logging.getLogger(__name__)


class NatSweep:
    """Makes passes over the conntrack table at the start, and after a translation has changed."""

    def __init__(self, conntrack: Conntrack, southbound: Client) -> None:
        self._conntrack = conntrack
        self._southbound = southbound
        self._replica = Replica(southbound, TABLES, where=WHERE)
        self._in_force = Translations()
        self._changed: list[tuple[Rule | None, Rule | None]] = []
        """The old and new rule of the flows that have changed since the last pass."""
        self._due = asyncio.Event()
        self._is_forced = True
        """Whether the next pass is needed even if no change concerns this host."""
        self._repeat: asyncio.TimerHandle | None = None
        self._repeat_s = FIRST_REPEAT_S

    async def run(self) -> None:
        """Run until cancelled."""
        async with self._replica, asyncio.TaskGroup() as group:
            group.create_task(sweep_when_due(self._due, self._sweep))
            async for changes in self._replica.changes():
                for table, uuid, _, row in changes.rows:
                    if table == "Datapath_Binding":
                        self._in_force.read_datapath(uuid, row)
                        continue
                    old, new = self._in_force.read_flow(uuid, row)
                    if old != new:
                        self._changed.append((old, new))
                if changes.initial or self._changed:
                    self._due.set()

    async def _sweep(self) -> None:
        zones = self._conntrack.zones()
        changed, self._changed = self._changed, []
        local = set(self._in_force.routers(zones).values())
        is_new = any(may_leave_stale(old, new, local) for old, new in changed)
        if not is_new and not self._is_forced:
            return
        self._is_forced = True  # until the pass has succeeded
        if is_new:
            self._repeat_s = FIRST_REPEAT_S
        entries = await self._conntrack.entries(self._in_force.swept_zones(zones))
        stale = await self._stale(list(filter(self._conntrack.can_flush, entries)), zones)
        if stale:
            # The entries may belong to a new rule that ovn-controller has received first.
            await asyncio.sleep(SETTLE_S)
            await self._southbound.transact(Transaction("conntrack: is the replica current?"))
            stale = await self._stale(stale, zones)
            await self._conntrack.send([flush(each) for each in with_companions(stale, self._in_force.routers(zones))])
            _log.info(FLUSHED, extra={"entries": len(stale)})
        self._is_forced = False
        self._repeat_after(self._repeat_s if stale else LAST_PASS_S if is_new else None)
        self._repeat_s = min(MAX_REPEAT_S, 2 * self._repeat_s)

    async def _stale(self, entries: list[Entry], zones: dict[str, int]) -> list[Entry]:
        await self._replica.wait_until(lambda replica: replica.synced, timeout_s=COMMAND_S)
        await asyncio.sleep(0)  # lets `run` read the changes
        return await asyncio.to_thread(list, self._in_force.stale(entries, zones))

    def _repeat_after(self, delay_s: float | None) -> None:
        def force() -> None:
            self._is_forced = True
            self._due.set()

        if self._repeat is not None:
            self._repeat.cancel()
        self._repeat = None if delay_s is None else asyncio.get_running_loop().call_later(delay_s, force)
