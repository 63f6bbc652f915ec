"""Records each change of a router's active gateway, with its time and cause, as observed in SB.

The history is a bounded log in the Ovenbird database, written by the active controller. A change is noted as soon as
the local SB replica changes, before any decision is based on it. A change that happened while no controller was active
is recorded when the next one starts. Failed writes are retried and never delay other work.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Protocol

from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import GATEWAY_CHANGE_UNTOLD, GATEWAY_CHANGED, Events
from ovenbird.controller.gateways.estimates import GatewayEstimates
from ovenbird.controller.gateways.view import GatewayView, latest_changes
from ovenbird.controller.store import event_log
from ovenbird.controller.store.fence import Trace, begin_in_store, commit_traced
from ovenbird.controller.store.records import EventRecord, GatewayChangeRecord, gateway_change_uuid
from ovenbird.controller.store.store import Store
from ovenbird.model.problems import first_few
from ovenbird.ovsdb import OvsdbError, WaitFailed
from ovenbird.plan.gateways.health.partition import PairFault
from ovenbird.plan.gateways.values import Cause
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.status.impact.outage_estimate import RESUMED
from ovenbird.process.waiting import wait_event

MAX_CHANGES = 1000
"""Size of the history; the oldest changes are deleted."""
BATCH_SIZE = 200
"""Changes written in one transaction."""
WRITE_TIMEOUT_S = 5.0
RETRY_S = 1.0
READY_POLL_S = 0.1
RESUMED_POLL_S = 1.0
WRITE_DELAY_S = 1.5
"""An unplanned change is written after this delay, because its cause, or that it was transient, may be known only then.
"""
FIRST = "placed"
"""Cause of a router's initial placement."""
PREEMPTED = "preempted"
"""Cause of an unplanned change in which OVN returned the router to its highest-priority gateway after that recovered.
"""
CAUSE_TEXT = {
    FIRST: "initial placement",
    PREEMPTED: "{after} recovered and has the highest priority",
    Cause.FAILOVER.value: "{before} became unreachable",
    Cause.UNPAIRED.value: "{before} became unreachable",
    Cause.UNFIT.value: "{before} became unhealthy",
    Cause.TRIAL.value: "IP probes had failed, so {after} was tried",
    Cause.FAILBACK.value: "its preferred gateway {after} is healthy again",
    Cause.DRAIN.value: "{before} was drained",
    Cause.MOVE.value: "requested by an operator",
    Cause.REBALANCE.value: "routers were rebalanced",
    RESUMED: "it had lost its last BFD peer",
    PairFault.PARTITION.value: "network partition between {before} and {after}",
}
"""Cause -> its description in the event log."""


class Planner(Protocol):
    """The source of information about planned changes."""

    @property
    def has_taken_over(self) -> bool:
        """Whether the previous placement has been loaded. Until then, the other methods know nothing."""

    def moved_to(self, router: str, gateway: str) -> Cause | None:
        """Return why a router was moved to a gateway, or None if it was not. Each cause is returned only once."""

    def first_gateway(self, router: str) -> str:
        """Return the router's highest-priority gateway."""

    def between(self, one: str, other: str) -> PairFault | None:
        """Return the fault that explains why a router went from one gateway to the other."""


class GatewayHistory:
    """Writes the history while this controller is active. Call `observe` on every SB change."""

    def __init__(
        self,
        store: Store,
        leadership: Leadership,
        view: GatewayView,
        planner: Planner,
        estimates: GatewayEstimates,
        events: Events,
        *,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self._store = store
        self._leadership = leadership
        self._view = view
        self._planner = planner
        self._estimates = estimates
        self._events = events
        self._wall_clock = wall_clock
        self._last: dict[str, str] = {}
        self._foreign: object = None
        self._epoch: int | None = None
        self._unwritten: list[GatewayChangeRecord] = []
        self._woken = asyncio.Event()
        leadership.on_change(self._woken.set)

    def observe(self) -> None:
        """Queue a record for each router whose active gateway changed."""
        if not self._leadership.is_leader:
            self._epoch = None
            return
        if not self._is_ready:
            self._woken.set()
            return
        if self._epoch != self._leadership.epoch:
            self._epoch = self._leadership.epoch
            self._unwritten.clear()
            known = latest_changes(self._store.state.gateway_changes)
            self._last = {router: change.after for router, change in known.items()}
        at_ms = int(1000 * self._wall_clock())
        active_gateways = self._view.active_gateways()
        for router, active in active_gateways.items():
            before = self._last.get(router, "")
            if active is not None and active != before:
                self._last[router] = active
                change = GatewayChangeRecord(
                    at_ms=at_ms,
                    router=router,
                    before=before,
                    after=active,
                    cause=self._cause(router, before, active),
                )
                self._unwritten.append(change)
                self._estimates.note(change)
        self._foreign = self._view.foreign.tracked()
        if self._view.foreign.is_known:
            self._last = {router: last for router, last in self._last.items() if router in active_gateways}
        if self._unwritten:
            self._woken.set()

    @property
    def _is_ready(self) -> bool:
        """Whether both the stored history and the planned moves are known.

        State is kept while the connection is down; otherwise a planned change would later look unplanned.
        """
        return self._store.synced and self._planner.has_taken_over

    def _cause(self, router: str, before: str, active: str) -> str:
        planned = self._planner.moved_to(router, active)
        if planned is not None:
            return str(planned.value)
        if not before:
            return FIRST
        # Only the highest-priority gateway takes a router from a gateway that is still up.
        took_it_back = self._planner.first_gateway(router) == active
        return PREEMPTED if took_it_back else Cause.FAILOVER.value

    async def run(self) -> None:
        """Write queued changes until cancelled."""
        while True:
            await wait_event(self._woken, RESUMED_POLL_S)
            # Foreign routers may appear without a change in SB.
            if self._woken.is_set() or self._foreign is not self._view.foreign.tracked():
                self._woken.clear()
                while self._leadership.is_leader and not self._is_ready:
                    await asyncio.sleep(READY_POLL_S)
                self.observe()
            if self._leadership.is_leader and self._is_ready and not self._unwritten:
                self._unwritten += self._estimates.resumed_routers(self._store.state.gateway_changes.values())
            while self._unwritten and self._leadership.is_leader:
                changes = await self._with_causes(self._unwritten[:BATCH_SIZE])
                if changes:
                    await self._write(changes)

    async def _with_causes(self, changes: list[GatewayChangeRecord]) -> list[GatewayChangeRecord]:
        """Wait until the causes of unplanned changes are known, and fill them in."""
        unplanned = [change for change in changes if change.cause in (Cause.FAILOVER.value, Cause.FAILBACK.value)]
        if unplanned:
            youngest_s = self._wall_clock() - max(change.at_ms for change in unplanned) / 1000
            await asyncio.sleep(min(WRITE_DELAY_S, max(0.0, WRITE_DELAY_S - youngest_s)))
        if self._unwritten[: len(changes)] != changes:
            return []  # another controller is active, or was in the meantime
        transient = transient_changes(self._unwritten, self._has_stayed_active)
        found, latest = [], {change.router: change.after for change in self._unwritten}
        for change in (change for change in changes if change not in transient):
            fault = self._planner.between(change.before, change.after) if change in unplanned else None
            # A gateway that has taken its router back is not dead, whatever its late reports suggest.
            is_disproved = fault is PairFault.UNPAIRED and latest[change.router] == change.before
            found.append(change if fault is None or is_disproved else replace(change, cause=fault.value))
        self._unwritten = [*found, *(change for change in self._unwritten[len(changes) :] if change not in transient)]
        return found

    def _has_stayed_active(self, change: GatewayChangeRecord) -> bool:
        """Return whether the former gateway of a change has been healthy since, and is not partitioned from the new."""
        is_connected = self._planner.between(change.before, change.after) is None
        return is_connected and self._was_healthy(change.before, change.at_ms)

    def _was_healthy(self, gateway: str, since_ms: int) -> bool:
        """Return whether a gateway has been healthy since before `since_ms`."""
        gateways, now_s = self._view.observe()
        healthy_since_s = gateways.healthy_since_s.get(gateway)
        return healthy_since_s is not None and now_s - healthy_since_s > self._wall_clock() - since_ms / 1000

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
        if new:
            event_log.append(txn, change_events(new, self._events.node), self._store.state.events)
        for _, oldest in sorted(known.items())[: max(0, len(known) + len(new) - MAX_CHANGES)]:
            txn.delete("GatewayChange", uuid=gateway_change_uuid(oldest))
        try:
            if new:
                trace = Trace("GatewayChange", gateway_change_uuid(new[0]))
                await commit_traced(self._store.client, txn, trace, timeout_s=WRITE_TIMEOUT_S)
        except WaitFailed:
            self._unwritten.clear()  # another controller is active, and observes the same changes
        except OvsdbError as error:
            self._events.emit(GATEWAY_CHANGE_UNTOLD, error=str(error))
            await asyncio.sleep(RETRY_S)
        else:
            self._unwritten = [change for change in self._unwritten if change not in changes]
            pinned = self._view.pinned
            for change in new:
                self._events.emit(GATEWAY_CHANGED, **change.to_json(pinned=change.router in pinned))


def transient_changes(
    changes: Sequence[GatewayChangeRecord], has_stayed_active: Callable[[GatewayChangeRecord], bool]
) -> list[GatewayChangeRecord]:
    """Return short-lived claims, each with the change back to the gateway that stayed active throughout.

    When a gateway is isolated or recovers, its BFD sessions change one at a time, so it briefly claims the routers of
    peers that it cannot see.
    """
    last: dict[str, GatewayChangeRecord] = {}
    found = []
    for change in changes:
        before = last.pop(change.router, None)
        if (
            before is not None
            and before.cause == Cause.FAILOVER.value
            and change.cause in (Cause.FAILOVER.value, PREEMPTED)
            and (before.before, before.after) == (change.after, change.before)
            and change.at_ms - before.at_ms <= 1000 * WRITE_DELAY_S
            and has_stayed_active(before)
        ):
            found += [before, change]
        else:
            last[change.router] = change
    return found


def change_events(changes: Sequence[GatewayChangeRecord], host: str) -> list[EventRecord]:
    """Return event log entries: one for each set of routers with the same source, destination and cause."""
    alike: dict[tuple[str, str, str], list[GatewayChangeRecord]] = {}
    for change in changes:
        alike.setdefault((change.before, change.after, change.cause), []).append(change)
    found = []
    for (before, after, cause), same in alike.items():
        routers = [change.router for change in same]
        direction = f"from {before} to {after}" if before else f"to {after}"
        why = CAUSE_TEXT.get(cause, cause).format(before=before, after=after)
        what = f"resumed on {after} after an outage" if cause == RESUMED else f"moved {direction}"
        text = f"{first_few(routers)} {what}: {why} ({cause})"
        subject = f"Router/{router_of(routers[0])}" if len(routers) == 1 else ""
        found.append(event_log.system_event(GATEWAY_CHANGED, subject, text, host, max(change.at_ms for change in same)))
    return found
