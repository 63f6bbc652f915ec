"""The acting controller's memory of which gateways must not be in one group (`plan.gateways.partition`).

What it knows is written to NB with the groups that follow from it, so that the next controller goes on from there. It
must never act by itself.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence

from ovenbird.controller.events import GATEWAYS_APART, GATEWAYS_TOGETHER, Events
from ovenbird.plan.gateways import partition
from ovenbird.plan.gateways.hold_down import HoldDown
from ovenbird.plan.gateways.partition import Host, Pair, PairFault, Partition, PartitionState

RECHECK_S = 0.05
CONFIRM_EVERY_S = 1.0


class PartitionWatch:
    """Pairs that are apart, kept from one look to the next. `ask` has every chassis confirm that it works."""

    def __init__(self, events: Events, ask: Callable[[], None], hold_down: HoldDown) -> None:
        self._events = events
        self._hold_down = hold_down
        self._request_confirmation = ask
        self._requested_s = -math.inf
        self._watch = PartitionState()

    @property
    def partitions(self) -> Mapping[Pair, Partition]:
        """Pairs that are apart now."""
        return self._watch.partitions

    @property
    def next_check_s(self) -> float:
        """Longest time until the next look."""
        return RECHECK_S if self._watch.is_waiting else math.inf

    def restore(self, partitions: Mapping[Pair, Partition]) -> None:
        """Start from what NB holds: another controller acted before."""
        self._watch = PartitionState(partitions=partitions)

    def update(self, hosts: Sequence[Host], now_s: float) -> None:
        """Take in what is known now; `now_s` is monotonic."""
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
        """Return what is wrong between two gateways, or may be."""
        pair = frozenset((one, other))
        known = self._watch.partitions.get(pair)
        if known is not None:
            return known.why
        return next((why for each, why in self._watch.suspect_since_s if each == pair), None)
