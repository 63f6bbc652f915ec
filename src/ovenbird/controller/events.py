"""The controller's events: one per state change, never one per loop iteration.

The same record feeds the log, `status` and the metrics. Event names are constants, and details are key=value fields. An
event must never contain a secret, nor be the only place where a failure is visible.
"""

import logging
import time
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

LEADERSHIP_WON = "leadership.won"
LEADERSHIP_LOST = "leadership.lost"
LEADERSHIP_TAKEN = "leadership.taken"
LEADERSHIP_CLAIM_FAILED = "leadership.claim_failed"
STORE_READY = "store.ready"
STORE_WRONG_CLUSTER = "store.wrong_cluster"
STORE_OBJECT_UNREADABLE = "store.object_unreadable"
CHANGE_MADE = "change.made"
APPLY_OUTCOME_RESOLVED = "apply.outcome_resolved"
BATCH_UNPACKED = "batch.unpacked"
NB_COMMITTED = "nb.committed"
NB_UNREACHABLE = "nb.unreachable"
DRIFT_REPAIRED = "drift.repaired"
PROBLEM_RAISED = "problem.raised"
PROBLEM_CLEARED = "problem.cleared"
PLACEMENT_CHANGED = "placement.changed"
GATEWAY_UNFIT = "gateway.unfit"
GATEWAY_FIT = "gateway.fit"
GATEWAYS_APART = "gateways.apart"
GATEWAYS_TOGETHER = "gateways.together"
GATEWAY_NOT_HELD = "gateway.not_held"
GATEWAY_HANDED_OVER = "gateway.handed_over"
CONNECTIONS_NOT_COPIED = "gateway.connections_not_copied"
GATEWAY_CHANGED = "gateway.changed"
GATEWAY_OUTAGE = "gateway.outage_estimated"
GATEWAY_CHANGE_UNTOLD = "gateway.change_untold"
ROUTE_OUT = "route.out"
ROUTE_BACK = "route.back"
TARGETS_LOST = "load_balancer.targets_lost"
TARGETS_RESTORED = "load_balancer.targets_restored"
HOST_FORGOTTEN = "host.forgotten"
HOST_UPGRADED = "host.upgraded"
DATABASE_CONVERTED = "database.converted"
ACCESS_CHANGED = "access.changed"
TASK_FAILED = "task.failed"

_LOG = logging.getLogger("ovenbird.controller")
_WARNINGS = frozenset(
    {
        LEADERSHIP_CLAIM_FAILED,
        LEADERSHIP_TAKEN,
        STORE_WRONG_CLUSTER,
        STORE_OBJECT_UNREADABLE,
        NB_UNREACHABLE,
        DRIFT_REPAIRED,
    }
    | {PROBLEM_RAISED, TASK_FAILED, GATEWAY_UNFIT, GATEWAYS_APART, ROUTE_OUT, CONNECTIONS_NOT_COPIED}
)


@dataclass(frozen=True, slots=True)
class Event:
    """A state change."""

    at_s: float
    """Unix seconds."""
    name: str
    fields: dict[str, Any] = field(default_factory=dict)


class Events:
    """The latest events, and a count per event name."""

    def __init__(self, node: str, *, kept: int = 500, clock: Callable[[], float] = time.time) -> None:
        self.node = node
        self._clock = clock
        self.latest: deque[Event] = deque(maxlen=kept)
        self.counts: Counter[str] = Counter()
        self._listeners: list[Callable[[Event], None]] = []

    def subscribe(self, listener: Callable[[Event], None]) -> None:
        """Register a function to call for each event. It must not block."""
        self._listeners.append(listener)

    def emit(self, name: str, **fields: Any) -> None:
        """Record an event."""
        event = Event(self._clock(), name, fields)
        self.latest.append(event)
        self.counts[name] += 1
        for listener in self._listeners:
            listener(event)
        level = logging.WARNING if name in _WARNINGS else logging.INFO
        if _LOG.isEnabledFor(level):
            text = " ".join(f"{key}={value!r}" for key, value in fields.items())
            _LOG.log(level, "%s node=%s %s", name, self.node, text, extra={"structured": (name, fields)})

    def named(self, name: str) -> list[Event]:
        """Return the latest events with this name, oldest first."""
        return [event for event in self.latest if event.name == name]
