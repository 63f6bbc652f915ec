"""Sequences a planned move so that no packet reaches a gateway that cannot forward it.

Each chassis applies a gateway change at its own pace. If the old gateway finishes first, it drops the traffic that
still arrives. If a sender (a host with workloads behind the router) finishes first, it sends to a gateway that is not
ready. The move therefore has these steps:

1. Pause ovn-controller on the old gateways and on the senders, then change NB.
2. When the new gateways confirm that they forward, resume the senders.
3. When the senders confirm the change, have the old gateways stop announcing the moved addresses.
4. When traffic to the old gateways has drained, resume them.

A host that cannot pause never blocks a move. Agents also resume automatically after a timeout.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import GATEWAY_HANDED_OVER, GATEWAY_NOT_HELD, Events
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.store.fence import begin_in_store
from ovenbird.controller.store.records import handover_uuid
from ovenbird.controller.store.store import Store
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.gateways.order.rebalance import Move

PAUSE_TIMEOUT_S = 0.4
"""How long a host may take to confirm its pause. After that, the move continues without it."""
CLAIM_TIMEOUT_S = 1.2
"""How long the new gateways may take to claim their ports and confirm their flows. Shorter than an agent's pause."""
SWITCH_TIMEOUT_S = 0.8
"""How long the senders may take to confirm that they send to the new gateways."""
SUPPRESS_TIMEOUT_S = 0.8
"""How long the old gateways may take to confirm that they stopped announcing the moved addresses."""
IN_FLIGHT_S = 0.2
"""Time for packets that are still in flight to pass through an old gateway."""
SETTLE_S, MAX_SETTLE_S = 0.15, 0.5
"""Senders that are not paused learn of the move when the new gateway does.

After its claim they get as much time as the claim took, within these bounds.
"""
RECOMPUTE_TIMEOUT_S = 3.0
"""How long after a move the next one may wait for the resumed hosts to install their flows."""
WRITE_S = 1.0


class PlannedMove:
    """Runs planned moves for the active controller, and tracks the paused hosts."""

    def __init__(
        self,
        store: Store,
        leadership: Leadership,
        view: GatewayView,
        events: Events,
        bump_nb_cfg: Callable[[float], Awaitable[int]],
    ) -> None:
        """`bump_nb_cfg` takes a timeout, increments nb_cfg for all chassis to confirm, and returns the new value."""
        self._store = store
        self._leadership = leadership
        self._view = view
        self._events = events
        self._bump_nb_cfg = bump_nb_cfg
        self._held: dict[str, int] = {}
        """Paused host -> request number."""
        self._resume_task: asyncio.Task[None] | None = None
        self._resumed: frozenset[str] = frozenset()
        """The hosts that the previous move paused."""
        self._resumed_s = -math.inf

    @contextlib.asynccontextmanager
    async def during(self, moves: Collection[Move]) -> AsyncIterator[None]:
        """Wrap the NB change: pause the old gateways and senders before it, and resume them in order afterwards."""
        if not moves:
            yield
            return
        await self.wait_finished()
        senders = await self._pause_hosts(moves)
        began_s = time.monotonic()
        try:
            yield
        finally:
            self._resume_task = asyncio.create_task(self._resume_in_order(moves, senders, began_s), name="handover")

    async def wait_finished(self) -> None:
        """Wait until all hosts of the previous move have been resumed and have installed its flows."""
        if self._resume_task is not None:
            await asyncio.wait((self._resume_task,))
        await self._wait_for_recomputes()

    async def _wait_for_recomputes(self) -> None:
        """Wait for the hosts that have just been resumed. Paused again, they would keep the previous move's routers."""
        left_s = self._resumed_s + RECOMPUTE_TIMEOUT_S - time.monotonic()
        hosts, self._resumed = self._resumed, frozenset()
        if not hosts or left_s <= 0:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(left_s):
                # The first confirmation may fall between the agent's commands to resume and to recompute.
                for _ in range(2):
                    await self._view.wait_confirmed(hosts, await self._bump_nb_cfg(left_s), timeout_s=left_s)

    async def _pause_hosts(self, moves: Collection[Move]) -> frozenset[str]:
        """Pause the old gateways and the senders, wait for confirmation or a timeout, and return the senders."""
        request = time.time_ns() // 1_000_000
        # A gateway that takes over a port must not be paused.
        taking = {move.after for move in moves}
        losing = {name for name in {move.before for move in moves} - taking if self._view.readiness(name).healthy}
        senders = self._view.senders({move.router for move in moves}) - taking - losing
        new = dict.fromkeys((*losing, *senders), request)
        if not await self._write(new, ()):
            return frozenset()
        self._held = new
        known = self._store.state.handovers

        def is_held(request: tuple[str, int]) -> bool:
            return request in known and known[request].held

        try:
            await self._store.wait_for(lambda: all(map(is_held, new.items())), timeout_s=PAUSE_TIMEOUT_S)
        except TimeoutError:
            self._events.emit(
                GATEWAY_NOT_HELD, gateways=sorted(name for name, number in new.items() if not is_held((name, number)))
            )
        return frozenset(senders)

    async def _resume_in_order(self, moves: Collection[Move], senders: frozenset[str], began_s: float) -> None:
        paused = frozenset(self._held)
        number = await self._wait_for_new_gateways(moves)
        late = [] if number is not None else ["new gateways"]
        # Workloads on a new gateway already use it, so waiting would only keep their replies on the old one.
        has_switched = self._view.senders({move.router for move in moves}) & {move.after for move in moves}
        if not (senders or has_switched) or number is None:
            await asyncio.sleep(max(SETTLE_S, min(time.monotonic() - began_s, MAX_SETTLE_S)))
        if senders:
            await self._release(senders)
            if number is not None and not await self._wait_for_senders(senders, number):
                late.append("hosts that send")
        if number is not None and not await self._suppress_announcements(moves):
            late.append("old gateways")
        await self._release(self._held.keys())
        self._resumed, self._resumed_s = paused, time.monotonic()
        took_ms = round(1000 * (time.monotonic() - began_s))
        self._events.emit(GATEWAY_HANDED_OVER, legs=len(moves), took_ms=took_ms, not_waited_for=late)

    async def _wait_for_new_gateways(self, moves: Collection[Move]) -> int | None:
        """Return the nb_cfg that all new gateways confirmed after claiming their ports, or None on timeout.

        A claim alone is not enough, because the router's flows are installed after it.
        """
        try:
            async with asyncio.timeout(CLAIM_TIMEOUT_S):
                await self._view.wait_active({move.router: move.after for move in moves}, timeout_s=CLAIM_TIMEOUT_S)
                number = await self._bump_nb_cfg(CLAIM_TIMEOUT_S)
                await self._view.wait_confirmed({move.after for move in moves}, number, timeout_s=CLAIM_TIMEOUT_S)
        except TimeoutError:
            return None
        return number

    async def _wait_for_senders(self, senders: Collection[str], number: int) -> bool:
        """Wait until the senders use the new gateways; return False on timeout."""
        try:
            await self._view.wait_confirmed(senders, number, timeout_s=SWITCH_TIMEOUT_S)
        except TimeoutError:
            return False
        return True

    async def _suppress_announcements(self, moves: Collection[Move]) -> bool:
        """Have the old gateways stop announcing the moved addresses, and wait until their traffic has drained.

        Returns whether they confirmed. Returns True if they cannot be asked.
        """
        macs = self._view.macs()
        lost = {
            name: {macs[move.router] for move in moves if move.before == name and macs.get(move.router)}
            for name in self._held
        }
        requests = {(name, self._held[name]): lost[name] for name in lost if lost[name]}
        if not requests or not self._store.asks_for_silence:
            return True
        txn = begin_in_store(self._leadership.epoch, "suppress announcements of old gateways")
        for each, names in requests.items():
            txn.update("Handover", {"silence": names}, uuid=handover_uuid(*each))
        known = self._store.state.handovers
        try:
            await self._store.client.transact(txn, timeout_s=WRITE_S)
            await self._store.wait_for(
                lambda: all(each not in known or known[each].silent for each in requests), timeout_s=SUPPRESS_TIMEOUT_S
            )
        except (OvsdbError, TimeoutError):
            return False
        finally:
            await asyncio.sleep(IN_FLIGHT_S)
        return True

    async def _release(self, names: Collection[str]) -> None:
        gone = {name: self._held.pop(name) for name in tuple(names) if name in self._held}
        await self._write({}, gone.items())

    async def _write(self, new: dict[str, int], gone: Iterable[tuple[str, int]]) -> bool:
        """Add and remove pause requests, and delete those that a previous controller left behind."""
        ours = self._held.items()
        stale = {each for each in self._store.state.handovers if each not in ours} | set(gone)
        if not new and not stale:
            return False
        txn = begin_in_store(self._leadership.epoch, "pause hosts for a planned move")
        for each in stale:
            txn.delete("Handover", uuid=handover_uuid(*each))
        for name, number in new.items():
            row = {"gateway": name, "request": number, "held": False}
            txn.insert("Handover", row, uuid=handover_uuid(name, number))
        try:
            await self._store.client.transact(txn, timeout_s=WRITE_S)
        except OvsdbError as error:
            self._events.emit(GATEWAY_NOT_HELD, gateways=sorted(new), error=str(error))
            return False
        return bool(new)
