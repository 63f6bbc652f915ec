"""Tracks gateway partitions in the active controller (`plan.gateways.partition`).

The state is written to NB together with the resulting HA chassis groups, so the next controller can resume from it.
This module never moves a router.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence

from ovenbird.controller.events import GATEWAYS_APART, GATEWAYS_TOGETHER, Events
from ovenbird.plan.gateways import partition
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.partition import Host, Pair, PairFault, Partition, PartitionState

RECHECK_S = 0.05
CONFIRM_EVERY_S = 1.0


class PartitionWatch:
    """Keeps the partitioned pairs between evaluations. `request_confirmation` asks all chassis to confirm nb_cfg."""

    def __init__(self, events: Events, request_confirmation: Callable[[], None], hold_down: HoldDown) -> None:
        self._events = events
        self._hold_down = hold_down
        self._request_confirmation = request_confirmation
        self._requested_s = -math.inf
        self._watch = PartitionState()

    @property
    def partitions(self) -> Mapping[Pair, Partition]:
        """The pairs that are currently partitioned."""
        return self._watch.partitions

    @property
    def next_check_s(self) -> float:
        """The maximum time until the next evaluation."""
        return RECHECK_S if self._watch.is_waiting else math.inf

    def restore(self, partitions: Mapping[Pair, Partition]) -> None:
        """Resume from the partitions that the previous controller recorded in NB."""
        self._watch = PartitionState(partitions=partitions)

    def update(self, hosts: Sequence[Host], now_s: float) -> None:
        """Evaluate the current state of the hosts. `now_s` is monotonic."""
        before = self._watch.partitions
        self._watch = partition.evaluate(hosts, self._watch, now_s, self._hold_down)
        if now_s - self._requested_s >= CONFIRM_EVERY_S and partition.needs_confirmation(hosts):
            self._requested_s = now_s
            self._request_confirmation()
        for pair in sorted(before.keys() | self._watch.partitions.keys(), key=sorted):
            was, now = before.get(pair), self._watch.partitions.get(pair)
            if now is not None and (was is None or (was.why, was.lost) != (now.why, now.lost)):
                self._events.emit(GATEWAYS_APART, gateways=sorted(pair), why=now.why.value, lost=now.lost)
            elif was is not None and now is None:
                self._events.emit(GATEWAYS_TOGETHER, gateways=sorted(pair), why=was.why.value)

    def between(self, one: str, other: str) -> PairFault | None:
        """Return the confirmed or suspected fault between two gateways."""
        pair = frozenset((one, other))
        known = self._watch.partitions.get(pair)
        if known is not None:
            return known.why
        return next((why for each, why in self._watch.suspect_since_s if each == pair), None)
