"""Watches the controller's requests in a planned move, and acknowledges those that have been carried out."""

import asyncio
import logging
from typing import TYPE_CHECKING

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.model.cluster import Host
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.gateway_host.forwarding.planned_move import Requests
from ovenbird.process.tasks import run_together

if TYPE_CHECKING:
    from ovenbird.host.gateways.announcing.announcer import Announcer

NOT_HELD = "handover.not_held"
WRITE_S = 1.0
TABLES = {"Handover": ("gateway", "request", "held", "silence", "silent")}

_log = logging.getLogger(__name__)


class MoveRequests:
    """The Handover rows that concern one host. Only gateways have an `announcer`."""

    def __init__(self, host: Host, chassis: Chassis, client: Client, announcer: Announcer | None = None) -> None:
        self._name = host.name
        self._forwarding, self._ports = chassis.forwarding, chassis.ports
        self._client = client
        self._announcer = announcer
        self._row = ""
        self._due: set[str] = set()
        """The columns of `_row` that the controller waits for."""
        self._is_silent = False
        """Whether the request to stop announcing came during the pause, which may have ended since."""
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Watch until cancelled."""
        await run_together(self._watch, self._acknowledge, self._report_ended_pauses)

    async def _watch(self) -> None:
        others, steps, senders = set[str](), set[tuple[str, str]](), 0
        held, renewals, served_before = set[str](), 0, self._forwarding.seen.served
        earlier: set[str] | None = None
        # Only a gateway acts on the pauses of other hosts.
        where = {"Handover": [("gateway", "==", self._name)]} if self._announcer is None else None
        async with Replica(self._client, TABLES, where=where) as replica:
            async for _ in replica.changes():
                rows = replica.table("Handover")
                earlier = set(rows) if earlier is None else earlier  # requests from before this agent started
                before, others = others, {uuid for uuid, row in rows.items() if row["gateway"] != self._name}
                # An old gateway with workloads may resume before its confirmation arrives, so the request counts too.
                known, silenced = steps, {one for one in others if rows[one]["silence"]}
                steps = {(one, step) for one in silenced for step in ("silence", "silent") if rows[one][step]}
                if self._announcer is not None and (before - others or steps - known):
                    senders = 0
                    self._announcer.repeat({address.mac for address in self._forwarding.seen.served - served_before})
                if others and not before:
                    served_before = self._forwarding.seen.served
                for uuid in others - before:  # a paused gateway may have workloads too
                    senders = rows[uuid]["request"]
                ours = ((rows[uuid]["request"], uuid) for uuid in rows.keys() - others - earlier)
                own, self._row = max(ours, default=(0, ""))
                silence = frozenset(rows[self._row]["silence"] if own else ())
                held_before, held = held, {uuid for uuid, row in rows.items() if row["held"]}
                renewals += any(uuid in rows for uuid in held_before - held)
                has_workloads = bool(silence and self._ports.workloads())
                asked = Requests(
                    own=own, silence=silence, senders=senders, renewals=renewals, has_workloads=has_workloads
                )
                decision = self._forwarding.observe(requests=asked)
                self._is_silent = bool(silence) and (self._is_silent or decision.has_answered_move)
                wanted = ("held", "silent") if silence else ("held",)
                self._due = {column for column in wanted if own and not rows[self._row][column]}
                self._changed.set()

    async def _acknowledge(self) -> None:
        while True:
            await self._changed.wait()
            await self._forwarding.until(lambda decision: decision.has_answered_move or self._is_silent)
            self._changed.clear()
            row, columns, self._due = self._row, self._due, set()
            if columns:
                await self._write(row, columns)

    async def _report_ended_pauses(self) -> None:
        """Set `silent` unasked if a gateway's pause ends early, so that the senders are not kept paused."""
        if self._announcer is None:
            return
        while True:
            await self._forwarding.until(lambda decision: decision.has_answered_move)
            row = self._row
            await self._forwarding.until(lambda decision: not decision.has_answered_move)
            if row == self._row and not self._forwarding.seen.requests.silence:
                await self._write(row, {"silent"})

    async def _write(self, row: str, columns: set[str]) -> None:
        if self._announcer is not None:
            await self._announcer.rules.apply()
        txn = Transaction(f"ovenbird agent: {' and '.join(sorted(columns))}")
        txn.update("Handover", dict.fromkeys(columns, True), uuid=row)
        try:
            await self._client.transact(txn, timeout_s=WRITE_S)
        except OvsdbError as error:
            _log.warning(NOT_HELD, extra={"error": str(error)})
