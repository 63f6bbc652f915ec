"""Pauses ovn-controller during a planned move, so that the old gateway keeps forwarding and senders keep using it.

The pause (`host.switch.pause`) lasts a few seconds at most, even if the controller that requested it fails.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Collection
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.pause import paused, resume_if_paused
from ovenbird.model.cluster import Host
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction

if TYPE_CHECKING:
    from ovenbird.host.gateways.announcer import Announcer

HELD = "handover.held"
RESUMED = "handover.let_go"
NOT_HELD = "handover.not_held"
MAX_PAUSE_S = 3.5
EARLY_S = 1.8
"""Senders are resumed within this time. If not, the new gateway stops waiting for them."""
WRITE_S = 1.0
TABLES = {"Handover": ("gateway", "request", "held", "silence", "silent")}

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Request:
    """A pause request for this host: one Handover row."""

    uuid: str
    silence: frozenset[str]
    """The router MAC addresses that this host must stop announcing."""


class MovePause:
    """Watches for pause requests to one host, and executes them."""

    def __init__(
        self,
        host: Host,
        chassis: Chassis,
        client: Client,
        *,
        gateways: Collection[str] = (),
    ) -> None:
        """`gateways` names the gateway hosts; any other paused host is a sender."""
        self._name = host.name
        self._gateways = frozenset(gateways)
        self._announcer: Announcer | None = None
        self._chassis = chassis
        self._client = client
        self._wanted: dict[int, _Request] = {}
        """The requests by number."""
        self._changed = asyncio.Event()
        self.holding = False
        """Whether this host is paused, so that another gateway may already answer for its routers."""
        self._early_until_s = -math.inf

    @property
    def senders_wait(self) -> bool:
        """Whether senders are still paused, and therefore still send to the old gateways."""
        return time.monotonic() < self._early_until_s

    async def run(self, announcer: Announcer | None = None) -> None:
        """Handle requests until cancelled. Only gateways pass an `announcer`."""
        self._announcer = announcer
        await self._chassis.settled.wait()
        await resume_if_paused(self._chassis.controller_spec)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch())
            group.create_task(self._handle_requests())

    async def _watch(self) -> None:
        others: set[str] = set()
        suppressed: set[str] = set()
        # Only a gateway acts on the pauses of other hosts.
        where = {"Handover": [("gateway", "==", self._name)]} if self._announcer is None else None
        async with Replica(self._client, TABLES, where=where) as replica:
            async for _ in replica.changes():
                rows = replica.table("Handover")
                # The database of an older version lacks these columns.
                knows = replica.has("Handover", "silent")
                self._wanted = {
                    int(row["request"]): _Request(uuid, frozenset(row["silence"] if knows else ()))
                    for uuid, row in rows.items()
                    if row["gateway"] == self._name
                }
                self._changed.set()
                before, others = others, {uuid for uuid, row in rows.items() if row["gateway"] != self._name}
                announcing, suppressed = (
                    others - suppressed,
                    {uuid for uuid in others if knows and rows[uuid]["silent"]},
                )
                if before - others or announcing & suppressed:
                    self._early_until_s = -math.inf
                    if self._announcer is not None:
                        self._announcer.repeat()
                if any(rows[uuid]["gateway"] not in self._gateways for uuid in others - before):
                    self._early_until_s = time.monotonic() + EARLY_S

    async def _handle_requests(self) -> None:
        """Pause once for each request, ignoring requests from before this agent started."""
        await self._changed.wait()
        done = self._wanted.keys()
        while True:
            self._changed.clear()
            new = self._wanted.keys() - done
            done = self._wanted.keys()
            if new:
                await self._pause(max(new))
            else:
                await self._changed.wait()

    async def _pause(self, request: int) -> None:
        began_s = time.monotonic()
        try:
            async with paused(self._chassis.controller_spec) as is_paused:
                if is_paused:
                    self.holding = True
                    _log.info(HELD, extra={"request": request})
                    await self._wait(request)
        finally:
            self.holding = False
        _log.info(RESUMED, extra={"request": request, "took_ms": round(1000 * (time.monotonic() - began_s))})

    async def _wait(self, request: int) -> None:
        """Acknowledge the pause, and wait until the request is withdrawn or the time is up."""
        try:
            async with asyncio.timeout(MAX_PAUSE_S) as limit:
                if self._announcer is not None:
                    await self._announcer.steer_inbound()
                if request in self._wanted:
                    await self._acknowledge(request, "held")
                await self._until_released(request)
        except (OvsdbError, OSError) as error:
            if not limit.expired():
                _log.warning(NOT_HELD, extra={"request": request, "error": str(error)})

    async def _until_released(self, request: int) -> None:
        is_suppressed = False
        while (wanted := self._wanted.get(request)) is not None:
            self._changed.clear()
            if wanted.silence and not is_suppressed:
                is_suppressed = True
                if self._announcer is not None:
                    await self._announcer.suppress(wanted.silence)
                if request in self._wanted:
                    await self._acknowledge(request, "silent")
            await self._changed.wait()

    async def _acknowledge(self, request: int, what: str) -> None:
        txn = Transaction(f"ovenbird agent: {what}")
        txn.update("Handover", {what: True}, uuid=self._wanted[request].uuid)
        await self._client.transact(txn, timeout_s=WRITE_S)
