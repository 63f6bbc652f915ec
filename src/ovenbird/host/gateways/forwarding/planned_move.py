"""Watches the controller's requests in a planned move, and acknowledges those that have been carried out."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.model.cluster import Host
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.gateway_host.forwarding.planned_move import Requests
from ovenbird.process.tasks import first_of, run_together

if TYPE_CHECKING:
    from ovenbird.host.gateways.announcing.announcer import Announcer

NOT_HELD = "handover.not_held"
WRITE_S = 1.0
TABLES = {"Handover": ("gateway", "request", "held", "silence", "silent")}

_log = logging.getLogger(__name__)


class MoveRequests:
    """The Handover rows that concern one host. Only gateways have an `announcer`."""

    def __init__(self, host: Host, forwarding: Forwarding, client: Client, announcer: Announcer | None = None) -> None:
        self._name = host.name
        self._forwarding = forwarding
        self._client = client
        self._announcer = announcer
        self._row = ""
        self._silenced = asyncio.Event()

    async def run(self) -> None:
        """Watch until cancelled."""
        await run_together(self._watch, self._acknowledge)

    async def _watch(self) -> None:
        others, suppressed, senders = set[str](), set[str](), 0
        earlier: set[str] | None = None
        # Only a gateway acts on the pauses of other hosts.
        where = {"Handover": [("gateway", "==", self._name)]} if self._announcer is None else None
        async with Replica(self._client, TABLES, where=where) as replica:
            async for _ in replica.changes():
                rows = replica.table("Handover")
                knows = replica.has("Handover", "silent")  # the database of an older version lacks these columns
                earlier = set(rows) if earlier is None else earlier  # requests from before this agent started
                before, others = others, {uuid for uuid, row in rows.items() if row["gateway"] != self._name}
                announcing, suppressed = others - suppressed, {one for one in others if knows and rows[one]["silent"]}
                if self._announcer is not None and (before - others or announcing & suppressed):
                    senders = 0
                    self._announcer.repeat()
                for uuid in others - before:  # a paused gateway may have workloads too
                    senders = rows[uuid]["request"]
                ours = ((rows[uuid]["request"], uuid) for uuid in rows.keys() - others - earlier)
                own, self._row = max(ours, default=(0, ""))
                silence = frozenset(rows[self._row]["silence"] if own and knows else ())
                self._forwarding.observe(requests=Requests(own=own, silence=silence, senders=senders))
                (self._silenced.set if silence else self._silenced.clear)()

    async def _acknowledge(self) -> None:
        while True:
            await self._forwarding.until(lambda decision: decision.is_handing_over)
            await self._acknowledge_row(self._row)

    async def _acknowledge_row(self, row: str) -> None:
        async def ended() -> None:
            await self._forwarding.until(lambda decision: not decision.is_handing_over or self._row != row)

        await self._write(row, "held")
        await first_of(self._silenced.wait(), ended())
        if self._forwarding.decision.is_handing_over and self._row == row:
            await self._write(row, "silent")
        await ended()

    async def _write(self, row: str, column: str) -> None:
        if self._announcer is not None:
            await self._announcer.rules.apply()
        txn = Transaction(f"ovenbird agent: {column}")
        txn.update("Handover", {column: True}, uuid=row)
        try:
            await self._client.transact(txn, timeout_s=WRITE_S)
        except OvsdbError as error:
            _log.warning(NOT_HELD, extra={"error": str(error)})
