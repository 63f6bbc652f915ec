"""Decides when one router tries a gateway, so that its IP probes can be compared (ADR 0055). Pure.

A gateway can probe only while it serves a router. One router therefore goes first, by a planned move: to a standby, and
later back to the gateway that has failed. Times are monotonic.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.gateways.health.trial_routers import TrialRouters
from ovenbird.plan.gateways.hysteresis import HoldDown, held_since

SETTLE_S = 1.0
"""Gateways do not notice the end of a shared outage at the same moment."""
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
class Verdicts:
    """What `avoidance` has concluded from the probes of one path."""

    failed: frozenset[str] = frozenset()
    is_pending: bool = False
    """Whether another gateway is about to count as failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayTrials:
    """What is kept about the trials of one gateway on one path."""

    failed_s: float | None = None
    """When it failed, or last failed a trial; None if it does not count as failed."""
    failures: int = 0
    """How often it has failed since it last proved itself."""
    is_excused: bool = False
    """Whether its failure is dropped without a trial, because no router would return to it."""
    blocked_since_s: float | None = None
    working_since_s: float | None = None
    tried_ports: frozenset[str] = frozenset()
    """Its ports whose trial has shown no better gateway during its current silence."""

    @property
    def has_failed(self) -> bool:
        """Whether it is waiting for a trial that shows its repair."""
        return self.failed_s is not None


_UNTRIED = GatewayTrials()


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
    arrived_s: float | None = None
    """When the router became active on the gateway. That can take long, if the gateway has to rejoin its group."""
    has_probed: bool = False
    is_disturbed: bool = False
    """Whether the agent of either gateway has lost its results meanwhile, as in a restart."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathTrials:
    """What is kept about the trials on one path."""

    gateways: Mapping[str, GatewayTrials] = field(default_factory=dict)
    trial: Trial | None = None
    futile_s: tuple[float, ...] = ()
    """When the recent trials ended that have shown no better gateway."""

    def of(self, gateway: str) -> GatewayTrials:
        """Return what is kept about a gateway."""
        return self.gateways.get(gateway, _UNTRIED)

    def with_gateway(self, gateway: str, trials: GatewayTrials) -> PathTrials:
        """Return a copy with this about a gateway."""
        return replace(self, gateways={**self.gateways, gateway: trials})


NONE = PathTrials()


def advance(
    before: PathTrials, results: Results, verdicts: Verdicts, routers: TrialRouters, now_s: float, hold_down: HoldDown
) -> PathTrials:
    """Return the next state of one path, with the trial that should be running."""
    gateways = {
        gateway: _aged(before.of(gateway), results.get(gateway), now_s, has_failed=gateway in verdicts.failed)
        for gateway in {*before.gateways, *results}
    }
    state = PathTrials(gateways=gateways, trial=before.trial, futile_s=hold_down.recent(before.futile_s, now_s))
    if state.trial is not None:
        state = _with_trial_result(state, state.trial, results, verdicts, routers, now_s)
    else:
        trial = None if verdicts.is_pending else _standby_trial(state, results, verdicts, routers, now_s, hold_down)
        state = replace(state, trial=trial) if trial else _with_return(state, results, routers, now_s, hold_down)
    return replace(state, gateways={name: own for name, own in state.gateways.items() if own != _UNTRIED})


def _aged(own: GatewayTrials, result: IpPath | None, now_s: float, *, has_failed: bool) -> GatewayTrials:
    """Update a gateway's timers. `result` is None while it does not report."""
    if not has_failed:
        own = replace(own, failed_s=None, is_excused=False)
    elif not own.has_failed:
        own = _failed_again(own, now_s)
    is_working = result is not None and result.is_working
    working_since_s = held_since(own.working_since_s, is_working and own.failures > 0, now_s)
    if working_since_s is not None and now_s - working_since_s >= PROVEN_S:
        return _UNTRIED
    is_blocked = result is not None and result.is_blocked and (result.is_active or own.blocked_since_s is not None)
    blocked_since_s = held_since(own.blocked_since_s, is_blocked, now_s)
    if result is not None and (is_working or not (result.is_active or result.is_silent)):
        own = replace(own, tried_ports=frozenset())
    return replace(own, working_since_s=working_since_s, blocked_since_s=blocked_since_s)


def _failed_again(own: GatewayTrials, now_s: float) -> GatewayTrials:
    return replace(own, failed_s=now_s, failures=own.failures + 1)


def _with_trial_result(
    state: PathTrials, trial: Trial, results: Results, verdicts: Verdicts, routers: TrialRouters, now_s: float
) -> PathTrials:
    result, at_origin = results.get(trial.gateway, IpPath()), results.get(trial.origin, IpPath())
    lasted_s = now_s - trial.began_s
    if trial.arrived_s is None and routers.active(trial.port) == trial.gateway:
        trial = replace(trial, arrived_s=now_s)
        state = replace(state, trial=trial)
    is_late = now_s - (trial.began_s if trial.arrived_s is None else trial.arrived_s) >= TRIAL_S
    has_failed = (result.is_active and result.is_silent and lasted_s >= LEAST_TRIAL_S) or is_late
    over = replace(state, trial=None)
    if trial.purpose is Purpose.UNDO:
        is_back = routers.active(trial.port) == trial.gateway and result.is_active
        return over if is_back or lasted_s >= TRIAL_S else state
    if trial.purpose is Purpose.RETURN:
        if trial.gateway not in verdicts.failed:
            return over
        return over.with_gateway(trial.gateway, _failed_again(state.of(trial.gateway), now_s)) if has_failed else state

    if trial.origin in verdicts.failed:
        return over
    is_disturbed = trial.is_disturbed or (trial.has_probed and not result.is_active)
    is_disturbed |= result.is_working and not (at_origin.is_silent or at_origin.is_working)
    if not at_origin.is_working and (verdicts.is_pending or not has_failed):
        return replace(state, trial=replace(trial, has_probed=result.is_active, is_disturbed=is_disturbed))
    failed = trial.failed | {trial.gateway}
    moves = () if at_origin.is_working or result.is_working else routers.moves_from(trial.gateway)
    untried = (standby for port, standby in moves if port == trial.port and standby not in {trial.origin, *failed})
    if standby := next(untried, ""):
        trial = replace(trial, gateway=standby, began_s=now_s, arrived_s=None, failed=failed, has_probed=False)
        return replace(state, trial=trial)
    undo = Trial(purpose=Purpose.UNDO, port=trial.port, origin=trial.gateway, gateway=trial.origin, began_s=now_s)
    if is_disturbed or trial.arrived_s is None:  # the same port may try again, and at once if the standby has worked
        return replace(state, trial=undo, futile_s=state.futile_s if result.is_working else (*state.futile_s, now_s))
    state = replace(state, trial=undo, futile_s=(*state.futile_s, now_s))
    origin = state.of(trial.origin)
    return state.with_gateway(trial.origin, replace(origin, tried_ports=origin.tried_ports | {trial.port}))


def _standby_trial(
    state: PathTrials, results: Results, verdicts: Verdicts, routers: TrialRouters, now_s: float, hold_down: HoldDown
) -> Trial | None:
    """Try a standby if exactly one gateway has routers that get no packets, and no other one can show why."""
    # A gateway whose trials are used up says nothing about the others: its only address may be blocked.
    serving = [
        gateway
        for gateway, result in results.items()
        if result.is_active and len(state.of(gateway).tried_ports) < min(TRIAL_PORTS, result.source_count)
    ]
    silent = [gateway for gateway in serving if results[gateway].is_silent]
    if len(silent) != 1:
        return None
    origin, result = silent[0], results[silent[0]]
    since_s = state.of(origin).blocked_since_s
    has_answered = any(other.has_answered and other.target == result.target for other in results.values())
    serves_alone = len(serving) == 1
    # With several addresses and another active gateway, the comparison needs no trial.
    if since_s is None or not has_answered or not (serves_alone or result.source_count == 1):
        return None
    if origin in verdicts.failed and not (serves_alone and verdicts.failed.issuperset(results)):
        return None  # its routers are leaving

    wait_s = 0.0 if serves_alone else SETTLE_S  # the other gateways may be about to notice the same outage
    if state.futile_s:  # a target that keeps failing must not keep a router moving
        wait_s = hold_down.duration_s(state.futile_s, now_s)
    tried = state.of(origin).tried_ports
    # An agent that is starting could not tell the tried router from its others, and might probe from the wrong one.
    probing = {gateway for gateway, its in results.items() if its.is_active or not routers.has_router(gateway)}
    moves = [move for move in routers.moves_from(origin) if move[0] not in tried and move[1] in probing]
    if now_s - since_s < wait_s or not moves:
        return None
    port, standby = min(moves, key=lambda move: results[move[1]].is_silent)
    return Trial(purpose=Purpose.STANDBY, port=port, origin=origin, gateway=standby, began_s=now_s)


def _with_return(
    state: PathTrials, results: Results, routers: TrialRouters, now_s: float, hold_down: HoldDown
) -> PathTrials:
    """Try a failed gateway whose hold-down is over, or excuse it if no router can make the trial."""
    for gateway, result in sorted(results.items()):
        own = state.of(gateway)
        if own.failed_s is None:
            continue
        waited_s = now_s - own.failed_s
        # A gateway forgets its silence when its agent restarts, or when the next gateway has had the same.
        if waited_s < (_before_a_trial(hold_down).after_s(own.failures) if result.is_silent else hold_down.first_s):
            continue
        delays_s = routers.returning_to(gateway)
        if not delays_s:
            state = state.with_gateway(gateway, replace(own, is_excused=True))
        elif due := sorted(port for port, delay_s in delays_s.items() if delay_s <= waited_s):
            port = due[(own.failures - 1) % len(due)]  # in turn, because the upstream may block one address
            origin = routers.active(port) or ""
            trial = Trial(purpose=Purpose.RETURN, port=port, origin=origin, gateway=gateway, began_s=now_s)
            return replace(state, trial=trial)
    return state


def _before_a_trial(hold_down: HoldDown) -> HoldDown:
    first_s, longest_s = max(hold_down.first_s, LEAST_HOLD_DOWN_S), max(hold_down.longest_s, LEAST_HOLD_DOWN_S)
    return replace(hold_down, first_s=first_s, longest_s=longest_s, factor=RELAPSE_FACTOR)
