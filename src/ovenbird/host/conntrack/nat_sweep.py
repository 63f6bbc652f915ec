"""Flushes this host's conntrack entries of removed NAT rules, ports and UDP targets (ADR 0032)."""

import asyncio
import json
import logging
import re
import time
from collections.abc import Iterable
from contextlib import aclosing, suppress
from pathlib import Path

from ovenbird.host.conntrack.table import BATCH, COMMAND_S, SETTLE_S, Conntrack, sweep_when_due
from ovenbird.ovsdb import Client, Replica, Row, Transaction
from ovenbird.ovsdb.schema import ZERO_UUID
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.capabilities import NAT_STAGES
from ovenbird.plan.chassis.assumptions import Feature
from ovenbird.plan.conntrack import addresses
from ovenbird.plan.conntrack.entries import Entry
from ovenbird.plan.conntrack.nat import (
    InForce,
    Rule,
    Translations,
    datapaths_with_zones,
    may_leave_stale,
    with_companions,
)
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.tasks import batches

FLUSHED = "conntrack.flushed"
TABLES = {"Logical_Flow": ("logical_datapath", "match", "actions"), "Datapath_Binding": ("external_ids",)}
MAX_DATAPATHS = 200
"""A host with more monitors all of them, because SB evaluates every condition for every row."""
FIRST_REPEAT_S, MAX_REPEAT_S = 0.5, 30.0
LAST_PASS_S = 10.0
"""ovn-controller may install a change later than the agent sees it, and the old flows create entries until then."""
GROUP = 10_000
"""Stale entries are flushed in groups of this size, which bounds the memory of a pass."""

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

_log = logging.getLogger(__name__)


def _where(zones: Iterable[str]) -> dict[str, list[Condition]]:
    """Return the monitor conditions for a host with these zones.

    A row matches any one condition, so flows can be selected by stage or by router, but not by both. The stages are far
    fewer rows, because a router has flows for each port behind it.
    """
    flows: list[Condition] = [("external_ids", "includes", {"stage-name": stage}) for stage in NAT_STAGES]
    local = sorted(datapaths_with_zones(zones))
    if len(local) > MAX_DATAPATHS:
        return {"Logical_Flow": flows}
    by_uuid: list[Condition] = [("_uuid", "==", each) for each in (ZERO_UUID, *filter(_UUID.fullmatch, local))]
    by_name: list[Condition] = [("external_ids", "includes", {"name": each}) for each in local]
    return {"Logical_Flow": flows, "Datapath_Binding": by_uuid + by_name}


WHERE = _where(())


class NatSweep:
    """Makes passes over the conntrack table at the start, and after a translation has changed."""

    def __init__(self, conntrack: Conntrack, southbound: Client, owners_file: Path | None = None) -> None:
        """With `owners_file`, which a gateway needs, it also follows which port has each address."""
        self._conntrack = conntrack
        self._southbound = southbound
        ports = {"Port_Binding": addresses.COLUMNS} if owners_file else {}
        self._replica = Replica(southbound, {**TABLES, **ports}, where=WHERE)
        self._owners_file = owners_file
        self._owners: addresses.Owners = json.loads((owners_file and read_or_empty(owners_file)) or "{}")
        self._have_ports_changed = False
        self._former_ports: list[Row] = []
        """The bindings that were deleted or given other addresses since the last pass. No pass may have seen them."""
        self._vacant: dict[tuple[str, str], float] = {}
        """When each address lost its port, as long as the workload may still be sending."""
        self._translations = Translations()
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
                for table, uuid, before, row in changes.rows:
                    if table == "Port_Binding":
                        if before is None or row is None or before["mac"] != row["mac"]:
                            self._have_ports_changed = True
                            self._former_ports += filter(None, [before])
                        continue
                    if table == "Datapath_Binding":
                        self._translations.read_datapath(uuid, row)
                        continue
                    old, new = self._translations.read_flow(uuid, row)
                    if old != new:
                        self._changed.append((old, new))
                unknown = (
                    f"cannot read the logical flow {each[:80]}" for each in self._translations.unreadable.values()
                )
                self._conntrack.assumptions.record(Feature.NAT_SWEEP, next(unknown, ""))
                if changes.initial or self._changed or self._have_ports_changed:
                    self._due.set()

    async def _sweep(self) -> None:
        zones = self._conntrack.zones()
        self._replica.set_where(where := _where(zones))
        await self._replica.wait_until(lambda replica: replica.where == where, timeout_s=COMMAND_S)
        await asyncio.sleep(0)  # lets `run` read the routers
        changed, self._changed = self._changed, []
        local = set(self._translations.routers(zones).values())
        names = self._translations.router_names(zones)
        owners, lost = self._lost_addresses(names.values())
        is_new = bool(lost) or any(may_leave_stale(old, new, local) for old, new in changed)
        if not is_new and not self._is_forced:
            self._note_owners(owners, lost)
            return
        self._is_forced = True  # until the pass has succeeded
        if is_new:
            self._repeat_s = FIRST_REPEAT_S
        table, in_force, stale, flushed = self._conntrack.table, await self._in_force(zones), list[Entry](), 0
        released = addresses.Released(lost | self._vacant.keys(), names)
        async with aclosing(table.entries(self._translations.swept_zones(zones))) as parts:
            async for part in parts:
                found = (each for each in part if in_force.is_stale(each) or released.is_stale(each))
                stale += filter(table.can_delete, found)
                if len(stale) >= GROUP:
                    flushed, stale = flushed + await self._flush(stale, zones, released), []
        flushed += await self._flush(stale, zones, released) if stale else 0
        self._note_owners(owners, lost)
        if flushed:
            _log.info(FLUSHED, extra={"entries": flushed})
        self._is_forced = False
        self._repeat_after(self._repeat_s if flushed else LAST_PASS_S if is_new else None)
        self._repeat_s = min(MAX_REPEAT_S, 2 * self._repeat_s)

    def _lost_addresses(self, routers: Iterable[str]) -> tuple[addresses.Owners, set[tuple[str, str]]]:
        """Return the owners of all addresses, and the addresses behind these routers that have lost their port."""
        if not (self._owners_file and (self._have_ports_changed or self._is_forced)):
            return self._owners, set()
        self._have_ports_changed = False
        former, self._former_ports = self._former_ports, []
        bindings, local = self._replica.table("Port_Binding").values(), set(map(router_of, routers))
        owners = addresses.owners_of(bindings)
        lost = {(router, address) for router, address in self._vacant if address in owners.get(router, ())}
        if former:
            lost |= addresses.released(addresses.owners_of((*bindings, *former)), owners, local)
        return owners, lost | addresses.released(self._owners, owners, local)

    def _note_owners(self, owners: addresses.Owners, lost: Iterable[tuple[str, str]]) -> None:
        now_s = time.monotonic()
        self._vacant = {
            (router, address): since_s
            for (router, address), since_s in (self._vacant | dict.fromkeys(lost, now_s)).items()
            if address not in owners.get(router, ()) and now_s - since_s < LAST_PASS_S
        }
        if self._owners_file and owners != self._owners:
            with suppress(OSError):  # the file is only for a restart of the agent
                write_atomically(self._owners_file, json.dumps(owners))
        self._owners = owners

    async def _flush(self, entries: list[Entry], zones: dict[str, int], released: addresses.Released) -> int:
        """Flush those that are still stale: they may belong to a new rule that ovn-controller has received first."""
        await asyncio.sleep(SETTLE_S)
        await self._southbound.transact(Transaction("conntrack: is the replica current?"))
        in_force, routers, flushed = await self._in_force(zones), self._translations.routers(zones), 0
        if self._translations.unreadable:
            return 0
        async for batch in batches(entries, BATCH):
            stale = [each for each in batch if in_force.is_stale(each) or released.is_stale(each)]
            await self._conntrack.table.delete(list(with_companions(stale, routers)))
            flushed += len(stale)
        return flushed

    async def _in_force(self, zones: dict[str, int]) -> InForce:
        await self._replica.wait_until(lambda replica: replica.synced, timeout_s=COMMAND_S)
        await asyncio.sleep(0)  # lets `run` read the changes
        return await asyncio.to_thread(self._translations.copy().in_force, zones)

    def _repeat_after(self, delay_s: float | None) -> None:
        def force() -> None:
            self._is_forced = True
            self._due.set()

        if self._repeat is not None:
            self._repeat.cancel()
        self._repeat = None if delay_s is None else asyncio.get_running_loop().call_later(delay_s, force)
