"""Decides from the gateways' IP probes which gateways to avoid, and when to try a standby (ADR 0055). Pure.

A failing path proves nothing alone, because the target may be down or may limit ICMP. A gateway is avoided only
while another one does clearly better on the same path. A standby can be measured only once it serves a router, so one
router goes first, by a planned move. Times are monotonic.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.reports.ip_paths import IpPath, describe_failure
from ovenbird.plan.gateways.comparison import CLEARLY, LASTING_S, MEMORY_S
from ovenbird.plan.gateways.hysteresis import HoldDown, held_since

SETTLE_S = 1.0
"""Gateways do not notice the end of a shared outage at the same moment. Paths that take turns add to this."""
TURN_S = 0.06
NEVER_ANSWERED_S = 10.0
"""The wait before a trial for a target that has not replied to any gateway, and so probably ignores ICMP."""
TRIAL_S = 30.0
LOSS_TRIAL_EVERY_S = 3600.0
"""After a futile trial, partial loss is no reason for another one for this long."""
USABLE_PERCENT = 50.0
"""With more loss than this, a rate limiter may be starving the silent gateway."""
PROVEN_S = 60.0
"""After this long with routers, a gateway's next failure is no relapse."""
RELAPSE_FACTOR, LONGEST_HOLD_DOWN_S = 4, 86_400.0
"""A standby's probes miss an inbound fault, so each relapse costs an outage. They must quickly become rare."""

Results = Mapping[str, IpPath]
"""The current results for one path, by gateway. A gateway that reports no result has an empty one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """One gateway in the comparison for one path."""

    why: str = ""
    """Why it is avoided; "" if it is not."""
    worse_since_s: float | None = None
    recovered_since_s: float | None = None
    working_since_s: float | None = None
    lossy_s: float = -math.inf
    """When it was last lossy, if that was recently."""
    failures: int = 0
    """How often it has been avoided since it last proved itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """The planned move of one router, which shows whether a standby does better than the active gateway."""

    port: str
    standby: str
    active: str
    result: IpPath
    """The active gateway's last result. It can measure no more if this was its only router."""
    began_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PathState:
    """What is kept for one path."""

    standings: Mapping[str, Standing] = field(default_factory=dict)
    failing_since_s: float | None = None
    trial: Trial | None = None
    tried: frozenset[str] = frozenset()
    """The gateways that have been tried during the current failure."""
    futile_s: tuple[float, ...] = ()
    """When the recent trials ended that have shown no better gateway."""

    @property
    def avoided(self) -> dict[str, str]:
        """Gateway -> why."""
        return {gateway: standing.why for gateway, standing in self.standings.items() if standing.why}

    @property
    def is_waiting(self) -> bool:
        """Whether a gateway is about to be avoided."""
        return any(standing.worse_since_s is not None for standing in self.standings.values())


NOTHING = PathState()
_CLEAN = Standing()

FindTrial = Callable[[str, Collection[str], bool], tuple[str, str] | None]
"""Takes a failing gateway, the standbys to choose from, and whether traffic has stopped; returns a port and standby."""


def evaluate(
    before: PathState,
    results: Results,
    find_trial: FindTrial,
    now_s: float,
    *,
    hold_down: HoldDown,
    path_count: int = 1,
) -> PathState:
    """Return the next state of one path. `path_count` counts all paths."""
    trial = before.trial
    compared = dict(results)
    if trial is not None and not results.get(trial.active, IpPath()).is_active:
        compared[trial.active] = trial.result

    standings = {}
    for gateway in {*before.standings, *compared}:
        standings[gateway] = _aged(before.standings.get(gateway, _CLEAN), compared.get(gateway), now_s, hold_down)
    for gateway in sorted(compared):
        # A new controller would otherwise fail back to a gateway that its predecessor has avoided.
        was_avoided = before == NOTHING and not compared[gateway].is_active
        settle_s = 0.0 if was_avoided else SETTLE_S + TURN_S * path_count
        standings |= _compared(gateway, compared, standings, now_s, settle_s)

    is_failing = any(result.is_active and result.is_failing for result in compared.values())
    has_ended = not is_failing and any(result.is_working for result in compared.values())
    state = PathState(
        standings={gateway: standing for gateway, standing in standings.items() if standing != _CLEAN},
        failing_since_s=held_since(before.failing_since_s, is_failing, now_s),
        trial=trial,
        tried=frozenset() if has_ended else before.tried,
        futile_s=tuple(at_s for at_s in before.futile_s if now_s - at_s < LOSS_TRIAL_EVERY_S),
    )
    if trial is not None:
        return _with_trial_result(state, trial, compared, now_s)
    return _with_new_trial(state, results, find_trial, now_s, hold_down)


def _aged(own: Standing, result: IpPath | None, now_s: float, hold_down: HoldDown) -> Standing:
    """Update a gateway's timers, and end its hold-down. `result` is None while it does not report."""
    if result is not None and result.is_lossy:
        own = replace(own, lossy_s=now_s)
    elif now_s - own.lossy_s >= MEMORY_S:
        own = replace(own, lossy_s=-math.inf)

    is_proving_itself = own.failures > 0 and result is not None and result.is_active and not result.is_failing
    working_since_s = held_since(own.working_since_s, is_proving_itself, now_s)
    own = replace(own, working_since_s=working_since_s)
    if working_since_s is not None and now_s - working_since_s >= PROVEN_S:
        own = replace(own, failures=0, working_since_s=None)

    has_recovered = bool(own.why) and result is not None and not result.is_failing
    recovered_since_s = held_since(own.recovered_since_s, has_recovered, now_s)
    hold_down_s = min(LONGEST_HOLD_DOWN_S, hold_down.first_s * RELAPSE_FACTOR ** max(0, own.failures - 1))
    if recovered_since_s is not None and now_s - recovered_since_s >= hold_down_s:
        return replace(own, why="", recovered_since_s=None)
    return replace(own, recovered_since_s=recovered_since_s)


def _compared(
    gateway: str, results: Results, standings: Mapping[str, Standing], now_s: float, settle_s: float
) -> dict[str, Standing]:
    """Return the standings that change by the comparison of one gateway with the others."""
    own, result = standings[gateway], results[gateway]
    waits_s = {}
    if result.is_failing:
        waits_s = {other: _wait_s(result, results[other], standings[other], settle_s) for other in results}
    better = [other for other, wait_s in waits_s.items() if wait_s < math.inf]
    # A gateway that is still avoided may have become the only one that works.
    is_news = bool(better) and (not own.why or all(standings[other].why for other in better))
    since_s = held_since(own.worse_since_s, is_news, now_s)
    if since_s is None or now_s - since_s < min(waits_s.values()):
        return {gateway: replace(own, worse_since_s=since_s)}

    changed = {other: replace(standings[other], why="", recovered_since_s=None) for other in better}
    why = describe_failure(result)
    return changed | {gateway: replace(own, why=why, worse_since_s=None, failures=own.failures + 1)}


def _wait_s(failing: IpPath, other: IpPath, standing: Standing, settle_s: float) -> float:
    """Return how long another gateway must have been better than a failing one; infinite if it is not better."""
    if not other.is_active or other.is_silent:
        return math.inf
    if failing.is_silent:
        if other.is_working:
            return settle_s
        is_usable = other.is_lossy and other.loss is not None and other.loss.percent < USABLE_PERCENT
        return MEMORY_S if is_usable else math.inf
    # Behind a new rate limiter, the other gateway has few samples, so that its earlier ones still hide the loss.
    if failing.loss is None or other.loss is None or not other.is_answered:
        return math.inf
    # Two gateways never notice the end of a shared loss together.
    has_just_recovered = standing.lossy_s > -math.inf and not other.is_lossy
    is_clear = failing.loss.least > other.loss.most and failing.loss.percent >= CLEARLY * other.loss.percent
    return LASTING_S if is_clear and not has_just_recovered else math.inf


def _with_trial_result(state: PathState, trial: Trial, results: Results, now_s: float) -> PathState:
    result = results[trial.active]
    if trial.active in state.avoided:
        return replace(state, trial=None)
    standby = results.get(trial.standby, IpPath())
    is_no_better = standby.is_active and standby.is_failing and not state.is_waiting
    if is_no_better or not result.is_failing or now_s - trial.began_s >= TRIAL_S:
        tried = state.tried | {trial.active, trial.standby}
        return replace(state, trial=None, tried=tried, futile_s=(*state.futile_s, now_s))
    return replace(state, trial=replace(trial, result=result))


def _with_new_trial(
    state: PathState, results: Results, find_trial: FindTrial, now_s: float, hold_down: HoldDown
) -> PathState:
    active = {gateway: result for gateway, result in results.items() if result.is_active}
    # A gateway that serves a router and is not failing is about to show whether it is better.
    if state.failing_since_s is None or not all(result.is_failing for result in active.values()):
        return state
    standbys = {gateway for gateway, result in results.items() if not (result.is_active or result.is_failing)}
    standbys -= state.tried
    if not standbys:
        return state

    has_answered = any(result.has_answered for result in results.values())
    for gateway, result in sorted(active.items()):
        if now_s - state.failing_since_s < _trial_wait_s(state, result, has_answered, now_s, hold_down):
            continue
        has_stopped = result.is_silent and has_answered
        if chosen := find_trial(gateway, standbys, has_stopped):
            port, standby = chosen
            return replace(state, trial=Trial(port=port, standby=standby, active=gateway, result=result, began_s=now_s))
    return state


def _trial_wait_s(state: PathState, result: IpPath, has_answered: bool, now_s: float, hold_down: HoldDown) -> float:
    """Return how long a failure must last before a standby is tried."""
    if not has_answered:
        return NEVER_ANSWERED_S
    if not result.is_silent:
        return math.inf if state.futile_s and not state.tried else 0.0
    # A target that keeps failing for all gateways must not keep a router moving.
    recent_s = [at_s for at_s in state.futile_s if now_s - at_s < hold_down.memory_s]
    return hold_down.duration_s(recent_s, now_s) if recent_s and not state.tried else 0.0
