"""Sequences a planned move so that no packet reaches a gateway that cannot forward it.

Each chassis applies a gateway change at its own pace. If the old gateway finishes first, it drops the traffic that
still arrives. If a sender (a host with workloads behind the router) finishes first, it sends to a gateway that is not
ready. The move therefore has these steps:

1. Pause ovn-controller on the old gateways and on the senders, then change NB.
2. When the new gateways confirm that they forward, resume the senders.
3. When the senders confirm the change, have the old gateways stop announcing the moved addresses.
4. When traffic to the old gateways has drained, resume them.

Each step waits for its hosts, so a slow host makes the move longer instead of losing packets. An agent resumes
automatically after a few seconds. The controller therefore keeps withdrawing the agents' acknowledgments, and each
withdrawal renews the pause. If the old gateways resume nevertheless during step 2, the senders follow. A host that
cannot pause never blocks a move.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Iterable

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import GATEWAY_HANDED_OVER, GATEWAY_NOT_HELD, Events
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.store.fence import begin_in_store
from ovenbird.controller.store.records import handover_uuid
from ovenbird.controller.store.store import Store
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.gateways.health.checks import has_failed_check
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.process.tasks import first_of

PAUSE_TIMEOUT_S = 3.0
"""How long a host may take to confirm its pause. After that, the move continues without it."""
CLAIM_TIMEOUT_S = 10.0
"""How long the new gateways may take to claim their ports."""
INSTALL_TIMEOUT_S = 20.0
"""How long they may then take to confirm their flows. They often compute the whole site again first."""
SWITCH_TIMEOUT_S = 10.0
"""How long the senders may take to confirm that they send to the new gateways."""
SUPPRESS_TIMEOUT_S = 3.0
"""How long the old gateways may take to confirm that they stopped announcing the moved addresses."""
IN_FLIGHT_S = 0.2
"""Time for packets that are still in flight to pass through an old gateway."""
SETTLE_S, MAX_SETTLE_S = 0.15, 0.5
"""Senders that are not paused learn of the move when the new gateway does.

After its claim they get as much time as the claim took, within these bounds.
"""
RECOMPUTE_TIMEOUT_S = 15.0
"""How long after a move the next one may wait for the hosts to install their flows."""
RENEW_S = 1.0
STEPS = NEW_GATEWAYS, SENDERS, OLD_GATEWAYS = "new gateways", "hosts that send", "old gateways"
"""Whom a move waits for, as named in its event."""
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
        on_finished: Callable[[], None],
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
        self._on_finished = on_finished
        self._is_urgent = asyncio.Event()
        self._computing: frozenset[str] = frozenset()
        """The hosts that may still lack the flows of the previous move or failover."""
        self._moved_s = self._renewed_s = -math.inf
        self._cleaned_epoch: int | None = None
        """The epoch in which no request is left over from another controller, or from a failed write."""

    def can_begin(self) -> bool:
        """Return whether the hosts of the previous move or failover run, and have installed its flows.

        If not, `on_finished` is called when it is worth asking again.
        """
        if self._resume_task is not None and not self._resume_task.done():
            return False
        hosts, self._computing = self._computing, frozenset()
        left_s = self._moved_s + RECOMPUTE_TIMEOUT_S - time.monotonic()
        if hosts and left_s > 0:
            self._start(self._wait_for_recomputes(hosts, left_s))
            return False
        return True

    async def delete_leftovers(self) -> None:
        """Delete the requests of a move that was interrupted. Their hosts would count as still handing over."""
        if self._cleaned_epoch != self._leadership.epoch:
            self._cleaned_epoch = self._leadership.epoch
            await self._write({}, ())

    def cut_short(self) -> None:
        """Resume the paused hosts now, because they have to follow a router that leaves a broken gateway."""
        self._is_urgent.set()

    def note_computing(self, hosts: Iterable[str]) -> None:
        """Make the next move wait until these hosts have installed the flows of routers that have just moved."""
        self._computing, self._moved_s = self._computing.union(hosts), time.monotonic()

    @contextlib.asynccontextmanager
    async def during(self, moves: Collection[Move]) -> AsyncIterator[None]:
        """Wrap the NB change: pause the old gateways and senders before it, and resume them in order afterwards."""
        if not moves:
            yield
            return
        self._is_urgent.clear()
        self._renewed_s = time.monotonic()
        renewing = asyncio.create_task(self._renew_pauses(), name="renew-pauses")
        senders, began_s = frozenset[str](), time.monotonic()
        try:
            senders, began_s = await self._pause_hosts(moves), time.monotonic()
            yield
        finally:
            renewing.cancel()
            self._start(self._finish(moves, senders, began_s))

    def _start(self, work: Coroutine[None, None, None]) -> None:
        self._resume_task = asyncio.create_task(work, name="handover")
        self._resume_task.add_done_callback(lambda _: self._on_finished())

    async def _finish(self, moves: Collection[Move], senders: frozenset[str], began_s: float) -> None:
        paused, pending = frozenset(self._held), list(STEPS)
        steps = self._resume_in_order(moves, senders, began_s, pending)
        await first_of(steps, self._renew_pauses(), self._is_urgent.wait())
        await self._release(self._held.keys())
        self.note_computing((*paused, *(move.after for move in moves)))
        took_ms = round(1000 * (time.monotonic() - began_s))
        self._events.emit(GATEWAY_HANDED_OVER, legs=len(moves), took_ms=took_ms, not_waited_for=pending)

    async def _renew_pauses(self) -> None:
        """Ask the paused hosts to confirm their pause again, until cancelled."""
        while True:
            await asyncio.sleep(self._renewed_s + RENEW_S - time.monotonic())
            self._renewed_s = time.monotonic()
            confirmed = [request for request in self._held.items() if self._is_confirmed(request)]
            if confirmed and self._leadership.is_leader:
                txn = begin_in_store(self._leadership.epoch, "renew the pauses of a planned move")
                for request in confirmed:
                    txn.update("Handover", {"held": False}, uuid=handover_uuid(*request))
                with contextlib.suppress(OvsdbError):
                    await self._store.client.transact(txn, timeout_s=WRITE_S)

    def _is_confirmed(self, request: tuple[str, int]) -> bool:
        known = self._store.state.handovers
        return request in known and known[request].held

    def _failed_gateways(self) -> set[str]:
        return {name for name, facts in self._view.reports().items() if has_failed_check(facts.fitness)}

    async def _wait_for_recomputes(self, hosts: Collection[str], left_s: float) -> None:
        """Wait for hosts that have routers to add or remove. Paused now, they would keep their earlier flows."""
        hosts = set(hosts) - self._view.unable_to_follow()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(left_s):
                # The first confirmation may fall between the agent's commands to resume and to recompute.
                for _ in range(2):
                    await self._view.wait_confirmed(hosts, await self._bump_nb_cfg(left_s), timeout_s=left_s)

    async def _pause_hosts(self, moves: Collection[Move]) -> frozenset[str]:
        """Pause the old gateways and the senders, wait for confirmation or a timeout, and return the senders."""
        request = time.time_ns() // 1_000_000
        # A gateway that takes over a port must not be paused.
        exempt = {move.after for move in moves} | self._view.unable_to_follow()
        losing = {move.before for move in moves} - exempt
        senders = self._view.senders({move.router for move in moves}) - exempt - losing
        new = dict.fromkeys((*losing, *senders), request)
        if not await self._write(new, ()):
            return frozenset()
        self._held = new
        late, failed = set(new), self._failed_gateways()

        def is_over() -> bool:
            late.difference_update(name for name in new if self._is_confirmed((name, new[name])))
            return not (late and self._failed_gateways() <= failed)  # nothing is decided during this wait

        with contextlib.suppress(TimeoutError):
            await self._store.wait_for(is_over, timeout_s=PAUSE_TIMEOUT_S)
        if late:
            self._events.emit(GATEWAY_NOT_HELD, gateways=sorted(late))
        return frozenset(senders)

    async def _resume_in_order(
        self, moves: Collection[Move], senders: frozenset[str], began_s: float, pending: list[str]
    ) -> None:
        """Take the steps up to the release of the old gateways, and remove those that succeed from `pending`."""
        number = await first_of(self._wait_for_new_gateways(moves), self._wait_for_ended_pause(moves))
        if number is not None:
            pending.remove(NEW_GATEWAYS)
        # Workloads on a new gateway already use it, so waiting would only keep their replies on the old one.
        has_switched = self._view.senders({move.router for move in moves}) & {move.after for move in moves}
        if not (senders or has_switched) or number is None:
            await asyncio.sleep(max(SETTLE_S, min(time.monotonic() - began_s, MAX_SETTLE_S)))
        if senders:
            await self._release(senders)
        if number is None or await self._wait_for_senders(senders, number):
            pending.remove(SENDERS)
        if number is None or await self._suppress_announcements(moves):
            pending.remove(OLD_GATEWAYS)

    async def _wait_for_new_gateways(self, moves: Collection[Move]) -> int | None:
        """Return the nb_cfg that all new gateways confirmed after claiming their ports, or None on timeout.

        A claim alone is not enough, because the router's flows are installed after it.
        """
        try:
            await self._view.wait_active({move.router: move.after for move in moves}, timeout_s=CLAIM_TIMEOUT_S)
            async with asyncio.timeout(INSTALL_TIMEOUT_S):
                number = await self._bump_nb_cfg(INSTALL_TIMEOUT_S)
                await self._view.wait_confirmed({move.after for move in moves}, number, timeout_s=INSTALL_TIMEOUT_S)
        except TimeoutError:
            return None
        return number

    async def _wait_for_ended_pause(self, moves: Collection[Move]) -> None:
        """Return when all old gateways report that they have resumed, and will drop what the senders send."""
        old = {(move.before, self._held[move.before]) for move in moves if move.before in self._held}
        known = self._store.state.handovers

        def have_resumed() -> bool:
            return bool(old) and all(each in known and known[each].silent for each in old)

        await self._store.wait_for(have_resumed, timeout_s=math.inf)

    async def _wait_for_senders(self, senders: Collection[str], number: int) -> bool:
        """Wait until the senders use the new gateways; return False on timeout."""
        try:
            await self._view.wait_confirmed(senders, number, timeout_s=SWITCH_TIMEOUT_S)
        except TimeoutError:
            return False
        return True

    async def _suppress_announcements(self, moves: Collection[Move]) -> bool:
        """Have the old gateways stop announcing the moved addresses, and wait until their traffic has drained.

        Returns whether they confirmed.
        """
        macs = self._view.macs()
        lost = {
            name: {macs[move.router] for move in moves if move.before == name and macs.get(move.router)}
            for name in self._held
        }
        requests = {(name, self._held[name]): lost[name] for name in lost if lost[name]}
        if not requests:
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
        except OvsdbError, TimeoutError:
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
            self._cleaned_epoch = None
            return False
        return bool(new)
