"""Decides which gateways a router avoids because another one would lose clearly less of its traffic. Pure.

Loss that follows a router from gateway to gateway has another cause, such as the router's own traffic. Moves for
partial loss then stop for a while. Times are monotonic.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.path_loss import PathLoss

CLEARLY = 2.0
"""The factor by which a gateway must be better, in addition to a confidence interval that does not overlap."""
LASTING_S = 3.0
MEMORY_S = 15.0
"""A gateway is compared by its worst loss in this time, because two never notice the end of a shared loss together."""
FOLLOWS_S = 45.0
"""A move has not helped if the next gateway turns lossy within this time."""
FUTILE_MOVES = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """One gateway in the comparison for one gateway port."""

    why: str = ""
    """Why it is avoided; "" if it is not."""
    worse_since_s: float | None = None
    recovered_since_s: float | None = None
    failures_s: tuple[float, ...] = ()
    worst_percent: float = 0.0
    worst_s: float = -math.inf


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """The state that is kept for one gateway port."""

    standings: Mapping[str, Standing] = field(default_factory=dict)
    moves: int = 0
    """Moves for partial loss that have quickly followed each other."""
    moved_s: float = -math.inf
    moved_percent: float = 0.0
    moved_from: str = ""
    is_futile: bool = False

    @property
    def avoided(self) -> dict[str, str]:
        """Gateway -> why."""
        return {name: one.why for name, one in self.standings.items() if one.why}


NOTHING = Comparison()
_CLEAN = Standing()


def compare(
    before: Comparison | None, losses: Mapping[str, PathLoss], usable: Collection[str], now_s: float, hold: HoldDown
) -> Comparison:
    """Return the next state. `losses` omits gateways without a report, and `usable` those known to be out of service.

    Without an earlier state, a difference counts at once. A new controller would otherwise fail back first.
    """
    state = before or NOTHING
    if now_s - state.moved_s >= (hold.memory_s if state.is_futile else FOLLOWS_S):
        state = Comparison(standings=state.standings)
    standings = {
        name: _aged(state.standings.get(name, _CLEAN), losses.get(name), now_s, hold)
        for name in sorted({*state.standings, *losses})
    }
    if state.is_futile and any(loss.why for loss in losses.values()):  # a failback would be one more move
        standings |= {name: one for name, one in state.standings.items() if one.why and not standings[name].why}
    for name, loss in sorted(losses.items()):
        own = standings[name]
        better = [one for one in losses if one in usable and _is_better(losses[one], standings[one], loss)]
        since_s = (now_s if own.worse_since_s is None else own.worse_since_s) if better and not own.why else None
        standings[name] = replace(own, worse_since_s=since_s)
        if since_s is None or not (loss.cut_percent or before is None or now_s - since_s >= LASTING_S):
            continue
        if not loss.cut_percent and name != state.moved_from:  # a relapse is for the hold-down to limit
            # The estimate from a few probes can double by chance, so its lower bound must have risen too.
            has_doubled = loss.percent >= CLEARLY * state.moved_percent and loss.loss.least > state.moved_percent
            if state.moves >= FUTILE_MOVES and not has_doubled:
                state = replace(state, is_futile=True)
                continue
            most_percent = max(state.moved_percent, loss.percent)
            state = replace(state, moves=state.moves + 1, moved_s=now_s, moved_percent=most_percent, moved_from=name)
        failures_s = hold.add_failure(own.failures_s, now_s)
        standings[name] = replace(own, why=loss.why, worse_since_s=None, failures_s=failures_s)
        if all(standings[one].why for one in better):
            standings[better[0]] = replace(standings[better[0]], why="", recovered_since_s=None)
    return replace(state, standings={name: one for name, one in standings.items() if one != _CLEAN})


def _aged(own: Standing, loss: PathLoss | None, now_s: float, hold: HoldDown) -> Standing:
    """Update the memory of a gateway's loss, and end its hold-down."""
    own = replace(own, failures_s=tuple(at_s for at_s in own.failures_s if now_s - at_s < hold.memory_s))
    if now_s - own.worst_s >= MEMORY_S:
        own = replace(own, worst_percent=0.0, worst_s=-math.inf)
    if loss is not None and loss.loss.least:
        own = replace(own, worst_percent=loss.loss.most, worst_s=now_s)
    if not own.why or loss is None or loss.why:
        return replace(own, recovered_since_s=None)
    since_s = now_s if own.recovered_since_s is None else own.recovered_since_s
    if now_s - since_s >= hold.duration_s(own.failures_s, now_s):
        return replace(own, why="", recovered_since_s=None)
    return replace(own, recovered_since_s=since_s)


def _is_better(other: PathLoss, standing: Standing, than: PathLoss) -> bool:
    if not than.why or than.percent < CLEARLY * other.percent:
        return False
    if than.cut_percent > other.percent:
        return True
    most_percent = other.cut_percent + max(other.loss.most, standing.worst_percent)
    return other.is_measured and than.cut_percent + than.loss.least > most_percent


def to_avoid(failing: frozenset[str], lossy: Collection[str], usable: frozenset[str]) -> frozenset[str]:
    """Combine the gateways that failed a check with the lossy ones, so that a usable one remains."""
    if usable - failing - set(lossy):
        return failing.union(lossy)
    # One that is only in hold-down is better than a lossy one, and that is better than none.
    return (failing - usable).union(lossy) if usable.difference(lossy) else failing
