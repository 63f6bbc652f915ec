"""Decides from the gateways' IP probes which gateways to avoid, and when to try one with a router (ADR 0055). Pure.

A silent path proves nothing alone, because the target may be down, or the upstream may block an address. A gateway is
avoided only if another one gets the replies that it misses. A gateway can probe only while it serves a router. One
router therefore goes first, by a planned move: to a standby, and later back to the avoided gateway.

Times are monotonic.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Protocol

from ovenbird.model.reports.ip_paths import IpPath, describe_failure
from ovenbird.plan.gateways.hysteresis import HoldDown, held_since

SETTLE_S = 1.0
"""Gateways do not notice the end of a shared outage at the same moment. Paths that take turns add to this."""
TURN_S = 0.06
WITH_TRAFFIC_S = 15.0
"""The wait if other packets still arrive. No rate limiter starves one gateway for this long while it serves another."""
LEAST_TRIAL_S, TRIAL_S = 3.0, 15.0
"""A silence that is reported sooner is that of the routers which the gateway had before."""
TRIAL_PORTS = 2
"""The first router's address may be one that the upstream blocks."""
PROVEN_S = 60.0
"""After this long with routers, a gateway's next failure is no relapse."""
RELAPSE_FACTOR, LEAST_HOLD_DOWN_S = 4, 30.0
"""Only a router can show that a gateway works again, and a relapse costs that router an outage."""

Results = Mapping[str, IpPath]
"""The current results for one path, by gateway. A gateway that reports no result has an empty one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """One gateway in the comparison for one path."""

    why: str = ""
    """Why it is avoided; "" if it is not."""
    avoided_s: float = -math.inf
    """When its hold-down began."""
    blocked_since_s: float | None = None
    worse_since_s: float | None = None
    working_since_s: float | None = None
    failures: int = 0
    """How often it has been avoided since it last proved itself."""
    tried_ports: frozenset[str] = frozenset()
    """Its ports whose trial has shown no better gateway during its current silence."""


class Purpose(Enum):
    """Why the router of a trial moves."""

    STANDBY = "to show whether another gateway does better"
    UNDO = "because no other gateway did better"
    RETURN = "to show whether an avoided gateway works again"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """The planned move of one router."""

    purpose: Purpose
    port: str
    origin: str
    gateway: str
    began_s: float
    failed: frozenset[str] = frozenset()
    """The standbys that have done no better in this trial."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathState:
    """What is kept for one path."""

    standings: Mapping[str, Standing] = field(default_factory=dict)
    trial: Trial | None = None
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


class Routers(Protocol):
    """The gateway ports on one path whose planned move keeps their connections."""

    def active(self, port: str) -> str | None:
        """Return a port's active gateway."""

    def moves_from(self, gateway: str) -> Sequence[tuple[str, str]]:
        """Return each port of a gateway with each standby that could take it now, the cheapest move first."""

    def returning_to(self, gateway: str) -> Mapping[str, float]:
        """Return the ports that would fail back to a gateway, each with its delay in seconds."""


def evaluate(
    before: PathState,
    results: Results,
    routers: Routers,
    now_s: float,
    *,
    hold_down: HoldDown,
    path_count: int = 1,
    inherits: bool = False,
) -> PathState:
    """Return the next state of one path. `path_count` counts all paths.

    A new controller `inherits` the last results of standbys. It would otherwise fail back to an avoided gateway.
    """
    standings = {}
    for gateway in {*before.standings, *results}:
        standing = _aged(before.standings.get(gateway, _CLEAN), results.get(gateway), now_s)
        wait_s = _wait_s(gateway, standing, results, before.trial, SETTLE_S + TURN_S * path_count, inherits=inherits)
        since_s = held_since(standing.worse_since_s, wait_s < math.inf, now_s)
        standing = replace(standing, worse_since_s=since_s)
        if since_s is not None and now_s - since_s >= wait_s:
            standing = _avoided(standing, describe_failure(results[gateway]), now_s)
        standings[gateway] = standing

    state = PathState(
        standings=standings,
        trial=before.trial,
        futile_s=tuple(at_s for at_s in before.futile_s if now_s - at_s < hold_down.memory_s),
    )
    if state.trial is not None:
        state = _with_trial_result(state, state.trial, results, routers, now_s)
    else:
        state = _with_standby_trial(state, results, routers, now_s, hold_down)
        state = state if state.trial else _with_return(state, results, routers, now_s, hold_down)
    return replace(
        state, standings={name: standing for name, standing in state.standings.items() if standing != _CLEAN}
    )


def _aged(own: Standing, result: IpPath | None, now_s: float) -> Standing:
    """Update a gateway's timers. `result` is None while it does not report."""
    is_working = result is not None and result.is_working
    working_since_s = held_since(own.working_since_s, is_working and own.failures > 0, now_s)
    if working_since_s is not None and now_s - working_since_s >= PROVEN_S:
        return _CLEAN
    is_blocked = result is not None and result.is_blocked and (result.is_active or own.blocked_since_s is not None)
    own = replace(
        own, working_since_s=working_since_s, blocked_since_s=held_since(own.blocked_since_s, is_blocked, now_s)
    )
    if result is not None and (is_working or not (result.is_active or result.is_silent)):
        own = replace(own, tried_ports=frozenset())
    return replace(own, why="") if is_working else own


def _wait_s(
    gateway: str, standing: Standing, results: Results, trial: Trial | None, settle_s: float, *, inherits: bool
) -> float:
    """Return how long a gateway must have been worse than another one; infinite if it is not worse."""
    result = results.get(gateway)
    if result is None or standing.why or not result.is_silent:
        return math.inf
    if not result.is_active and not (trial and trial.origin == gateway):
        was_avoided = inherits and result.is_blocked and any(other.is_working for other in results.values())
        return 0.0 if was_avoided else math.inf
    # After a failback, the gateway that worked may have no router left with which to probe.
    is_shared = any(other.is_active and not other.is_working for name, other in results.items() if name != gateway)
    is_relapse = standing.failures > 0 and result.is_blocked and not is_shared
    if is_relapse or any(result.speaks_against(other) for other in results.values()):
        return settle_s if result.is_blocked else WITH_TRAFFIC_S
    return math.inf


def _avoided(standing: Standing, why: str, now_s: float) -> Standing:
    return replace(standing, why=why, avoided_s=now_s, worse_since_s=None, failures=standing.failures + 1)


def _with_trial_result(state: PathState, trial: Trial, results: Results, routers: Routers, now_s: float) -> PathState:
    result = results.get(trial.gateway, IpPath())
    lasted_s = now_s - trial.began_s
    has_failed = (result.is_active and result.is_silent and lasted_s >= LEAST_TRIAL_S) or lasted_s >= TRIAL_S
    if trial.purpose is Purpose.UNDO:
        is_back = routers.active(trial.port) == trial.gateway and result.is_active
        return replace(state, trial=None) if is_back or lasted_s >= TRIAL_S else state
    if trial.purpose is Purpose.RETURN:
        standing = state.standings[trial.gateway]
        if standing.why and has_failed:
            standing = _avoided(standing, standing.why, now_s)
        elif standing.why:
            return state
        return replace(state, trial=None, standings={**state.standings, trial.gateway: standing})

    if trial.origin in state.avoided:
        return replace(state, trial=None)
    has_recovered = results.get(trial.origin, IpPath()).is_working
    if not has_recovered and (state.is_waiting or not has_failed):
        return state
    failed = trial.failed | {trial.gateway}
    moves = () if has_recovered else routers.moves_from(trial.gateway)
    untried = (standby for port, standby in moves if port == trial.port and standby not in {trial.origin, *failed})
    if standby := next(untried, ""):
        return replace(state, trial=replace(trial, gateway=standby, began_s=now_s, failed=failed))
    origin = state.standings.get(trial.origin, _CLEAN)
    return replace(
        state,
        standings={**state.standings, trial.origin: replace(origin, tried_ports=origin.tried_ports | {trial.port})},
        trial=Trial(purpose=Purpose.UNDO, port=trial.port, origin=trial.gateway, gateway=trial.origin, began_s=now_s),
        futile_s=(*state.futile_s, now_s),
    )


def _with_standby_trial(
    state: PathState, results: Results, routers: Routers, now_s: float, hold_down: HoldDown
) -> PathState:
    """Try a standby if exactly one gateway has routers that get no packets, and no other one can show why."""
    # A gateway whose trials are used up says nothing about the others: its only address may be blocked.
    serving = [
        gateway
        for gateway, result in results.items()
        if result.is_active and len(state.standings[gateway].tried_ports) < min(TRIAL_PORTS, result.source_count)
    ]
    silent = [gateway for gateway in serving if results[gateway].is_silent]
    if len(silent) != 1 or state.is_waiting:
        return state
    origin, result = silent[0], results[silent[0]]
    since_s = state.standings[origin].blocked_since_s
    has_answered = any(other.has_answered and other.target == result.target for other in results.values())
    serves_alone = len(serving) == 1
    # With several addresses and another active gateway, the comparison needs no trial.
    if since_s is None or not has_answered or not (serves_alone or result.source_count == 1):
        return state
    are_all_avoided = results.keys() <= state.avoided.keys()
    if origin in state.avoided and not (serves_alone and are_all_avoided):
        return state  # its routers are leaving

    wait_s = 0.0 if serves_alone else SETTLE_S  # the other gateways may be about to notice the same outage
    if state.futile_s:  # a target that keeps failing must not keep a router moving
        wait_s = hold_down.duration_s(state.futile_s, now_s)
    tried = state.standings[origin].tried_ports
    moves = [move for move in routers.moves_from(origin) if move[0] not in tried and move[1] in results]
    if now_s - since_s < wait_s or not moves:
        return state
    port, standby = min(moves, key=lambda move: results[move[1]].is_silent)
    return replace(
        state, trial=Trial(purpose=Purpose.STANDBY, port=port, origin=origin, gateway=standby, began_s=now_s)
    )


def _with_return(state: PathState, results: Results, routers: Routers, now_s: float, hold_down: HoldDown) -> PathState:
    """End the hold-downs that are over, with a trial if a router can make one."""
    for gateway in sorted(state.avoided.keys() & results.keys()):
        standing = state.standings[gateway]
        waited_s = now_s - standing.avoided_s
        # A gateway forgets its silence when its agent restarts, or when the next gateway has had the same.
        if waited_s < (_hold_down_s(standing.failures, hold_down) if results[gateway].is_silent else hold_down.first_s):
            continue
        delays_s = routers.returning_to(gateway)
        if not delays_s:
            state = replace(state, standings={**state.standings, gateway: replace(standing, why="")})
        elif due := sorted(port for port, delay_s in delays_s.items() if delay_s <= waited_s):
            port = due[(standing.failures - 1) % len(due)]  # in turn, because the upstream may block one address
            origin = routers.active(port) or ""
            trial = Trial(purpose=Purpose.RETURN, port=port, origin=origin, gateway=gateway, began_s=now_s)
            return replace(state, trial=trial)
    return state


def _hold_down_s(failures: int, hold_down: HoldDown) -> float:
    growing_s = max(hold_down.first_s, LEAST_HOLD_DOWN_S) * float(RELAPSE_FACTOR ** min(20, failures - 1))
    return max(LEAST_HOLD_DOWN_S, min(hold_down.longest_s, growing_s))
