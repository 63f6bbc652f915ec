"""Which gateway carried which router when, and why it changed: written down by the acting controller as SB tells it.

A bounded log in the Ovenbird database. A change is noticed in the moment in which SB's copy here changes, before
anything is decided upon it. A change that nobody saw, because no controller acted then, is told by the next one when it
first looks. It must never hold up anything: what cannot be written is tried again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Protocol

from ovenbird.controller.declared import event_log
from ovenbird.controller.declared.committing import Trace, commit_traced
from ovenbird.controller.declared.fence import begin_in_store
from ovenbird.controller.declared.records import EventRecord, GatewayChangeRecord, gateway_change_uuid
from ovenbird.controller.declared.store import Store
from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import GATEWAY_CHANGE_UNTOLD, GATEWAY_CHANGED, Events
from ovenbird.controller.gateways.estimates import GatewayEstimates
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import OvsdbError, WaitFailed
from ovenbird.plan.declared.gateway_ports import router_of
from ovenbird.plan.gateways.failback import Cause
from ovenbird.plan.gateways.partition import PairFault

MAX_CHANGES = 1000
"""Changes that are kept; the oldest go."""
BATCH_SIZE = 200
"""Changes written in one transaction."""
WRITE_TIMEOUT_S = 5.0
RETRY_S = 1.0
READY_POLL_S = 0.1
WRITE_DELAY_S = 1.5
"""A change that nobody meant is written down so much later: why it happened may be known only by then, and that it did
not last."""
FIRST = "placed"
"""Cause of a router's first gateway."""
PREEMPTED = "preempted"
"""Cause of a change that nobody planned: OVN gave the router to the gateway that comes first, which was back."""
_CAUSE_TEXT = {
    FIRST: "its first gateway",
    PREEMPTED: "{after} was back, and comes first",
    Cause.FAILOVER.value: "{before} was lost",
    Cause.UNPAIRED.value: "{before} was lost",
    Cause.UNFIT.value: "{before} could not carry it any more",
    Cause.FAILBACK.value: "{after} is its home, and good again",
    Cause.DRAIN.value: "{before} is drained",
    Cause.MOVE.value: "it was moved",
    Cause.REBALANCE.value: "routers were spread over the gateways",
    PairFault.PARTITION.value: "{before} and {after} did not see each other",
}
"""Cause -> how people are told of it."""


class Planner(Protocol):
    """Who knows what was meant."""

    @property
    def knows(self) -> bool:
        """Whether it has taken over what was meant before; until then it says nothing of any router."""

    def moved_to(self, router: str, gateway: str) -> Cause | None:
        """Return why a router was moved to a gateway, once; None when it was not."""

    def first_gateway(self, router: str) -> str:
        """Return the gateway that should carry a router."""

    def between(self, one: str, other: str) -> PairFault | None:
        """Return what is wrong between two gateways, or may be."""


class GatewayHistory:
    """Writes the history while this process leads; `look` at every change of SB, `run` until cancelled."""

    def __init__(
        self,
        store: Store,
        leadership: Leadership,
        sight: GatewayView,
        planner: Planner,
        estimates: GatewayEstimates,
        events: Events,
        *,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._store = store
        self._leadership = leadership
        self._view = sight
        self._planner = planner
        self._estimates = estimates
        self._events = events
        self._wall_clock = wall_clock
        self._last: dict[str, str] = {}
        self._epoch: int | None = None
        self._unwritten: list[GatewayChangeRecord] = []
        self._woken = asyncio.Event()
        leadership.on_change(self._woken.set)

    def observe(self) -> None:
        """Note what has changed."""
        if not self._leadership.is_leader:
            self._epoch = None
            return
        if not self._is_ready:
            self._woken.set()
            return
        if self._epoch != self._leadership.epoch:
            self._epoch = self._leadership.epoch
            self._unwritten.clear()
            known = sorted(self._store.state.gateway_changes.values(), key=lambda change: change.at_ms)
            self._last = {change.router: change.after for change in known}
        at_ms = int(1000 * self._wall_clock())
        carriers = self._view.active_gateways()
        for router, carrier in carriers.items():
            before = self._last.get(router, "")
            if carrier is not None and carrier != before:
                self._last[router] = carrier
                change = GatewayChangeRecord(
                    at_ms=at_ms,
                    router=router,
                    before=before,
                    after=carrier,
                    cause=self._cause(router, before, carrier),
                )
                self._unwritten.append(change)
                self._estimates.note(change)
        for gone in self._last.keys() - carriers.keys():
            del self._last[gone]
        if self._unwritten:
            self._woken.set()

    @property
    def _is_ready(self) -> bool:
        """Whether it is known what has been told, and what was meant.

        While the connection is lost nothing is forgotten: seen anew, a planned change would look like nobody's.
        """
        return self._store.synced and self._planner.knows

    def _cause(self, router: str, before: str, carrier: str) -> str:
        planned = self._planner.moved_to(router, carrier)
        if planned is not None:
            return str(planned.value)
        if not before:
            return FIRST
        # Nobody but the first gateway takes a router from one that lives.
        took_it_back = self._planner.first_gateway(router) == carrier
        return PREEMPTED if took_it_back else Cause.FAILOVER.value

    async def run(self) -> None:
        """Write for ever."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            while self._leadership.is_leader and not self._is_ready:
                await asyncio.sleep(READY_POLL_S)
            self.observe()
            while self._unwritten and self._leadership.is_leader:
                changes = await self._with_causes(self._unwritten[:BATCH_SIZE])
                if changes:
                    await self._write(changes)

    async def _with_causes(self, changes: list[GatewayChangeRecord]) -> list[GatewayChangeRecord]:
        """Wait until causes are known, and put them in."""
        unmeant = [change for change in changes if change.cause in (Cause.FAILOVER.value, Cause.FAILBACK.value)]
        if unmeant:
            youngest_s = self._wall_clock() - max(change.at_ms for change in unmeant) / 1000
            await asyncio.sleep(min(WRITE_DELAY_S, max(0.0, WRITE_DELAY_S - youngest_s)))
        if self._unwritten[: len(changes)] != changes:
            return []  # another leads, or led meanwhile
        brief = self._transient_changes()
        found = []
        for change in (change for change in changes if change not in brief):
            wrong = self._planner.between(change.before, change.after) if change in unmeant else None
            found.append(replace(change, cause=wrong.value) if wrong is not None else change)
        self._unwritten = [*found, *(change for change in self._unwritten[len(changes) :] if change not in brief)]
        return found

    def _transient_changes(self) -> list[GatewayChangeRecord]:
        """Return claims that did not last, with the return to who carries the router all the time.

        A gateway that is lost to all others, or comes back, sees them one by one, and claims what those carry that it
        does not see. One that was found wanting meanwhile has not carried it all the time, and two that do not see each
        other are another matter: these are told.
        """
        last: dict[str, GatewayChangeRecord] = {}
        found = []
        for change in self._unwritten:
            before = last.get(change.router)
            if (
                before is not None
                and before.cause == Cause.FAILOVER.value
                and change.cause in (Cause.FAILOVER.value, PREEMPTED)
                and (before.before, before.after) == (change.after, change.before)
                and change.at_ms - before.at_ms <= 1000 * WRITE_DELAY_S
                and self._planner.between(before.before, before.after) is None
                and self._was_healthy(before.before, before.at_ms)
            ):
                found += [before, change]
            last[change.router] = change
        return found

    def _was_healthy(self, gateway: str, since_ms: int) -> bool:
        """Whether a gateway has been known to be good since before then."""
        gateways, now_s = self._view.observe()
        good_since_s = gateways.healthy_since_s.get(gateway)
        return good_since_s is not None and now_s - good_since_s > self._wall_clock() - since_ms / 1000

    async def _write(self, changes: list[GatewayChangeRecord]) -> None:
        txn = begin_in_store(self._leadership.epoch, "changes of active gateways")
        known = self._store.state.gateway_changes
        new = [change for change in changes if (change.at_ms, change.router) not in known]
        for change in new:
            row = {
                "at_ms": change.at_ms,
                "router": change.router,
                "before": change.before,
                "after": change.after,
                "cause": change.cause,
            }
            txn.insert("GatewayChange", row, uuid=gateway_change_uuid(change))
        if new and self._store.keeps_access:
            event_log.append(txn, change_events(new, self._events.node), self._store.state.events)
        for _, oldest in sorted(known.items())[: max(0, len(known) + len(new) - MAX_CHANGES)]:
            txn.delete("GatewayChange", uuid=gateway_change_uuid(oldest))
        try:
            if new:
                trace = Trace("GatewayChange", gateway_change_uuid(new[0]))
                await commit_traced(self._store.client, txn, trace, timeout_s=WRITE_TIMEOUT_S)
        except WaitFailed:
            self._unwritten.clear()  # another leads; it sees the same
        except OvsdbError as error:
            self._events.emit(GATEWAY_CHANGE_UNTOLD, error=str(error))
            await asyncio.sleep(RETRY_S)
        else:
            self._unwritten = [change for change in self._unwritten if change not in changes]
            pinned = self._view.pinned
            for change in new:
                self._events.emit(GATEWAY_CHANGED, **change.to_json(pinned=change.router in pinned))


def change_events(changes: Sequence[GatewayChangeRecord], host: str) -> list[EventRecord]:
    """Return changes as a host tells of them in the journal: one line for all routers that went the same way."""
    alike: dict[tuple[str, str, str], list[GatewayChangeRecord]] = {}
    for change in changes:
        alike.setdefault((change.before, change.after, change.cause), []).append(change)
    found = []
    for (before, after, cause), same in alike.items():
        routers = [change.router for change in same]
        way = f"from {before} to {after}" if before else f"to {after}"
        why = _CAUSE_TEXT.get(cause, cause).format(before=before, after=after)
        text = f"{first_few(routers)} went {way}: {why} ({cause})"
        subject = f"Router/{router_of(routers[0])}" if len(routers) == 1 else ""
        found.append(event_log.system_event(GATEWAY_CHANGED, subject, text, host, max(change.at_ms for change in same)))
    return found
