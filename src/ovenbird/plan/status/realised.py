"""Determines whether a change has reached every chassis. Each chassis is done, lagging or dead.

NB's `hv_cfg` is not usable for this. It is the minimum over all chassis, so one dead chassis holds it back forever, and
with no chassis it is reached at once (ovn-nb(5), NB_Global). Each chassis is therefore evaluated by its own
`Chassis_Private.nb_cfg`.

Unknown is not down: a chassis counts as dead only on evidence, which its detail text states. Either its agent reports
that ovn-controller is not running, or two independent signals agree: its agent sends no heartbeat, and it has made no
progress on a change that has been in SB for as long. Anything less is lagging.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

DEAD_AFTER_S = 20.0
"""Four missed agent heartbeats."""
MAX_WORKLOADS_SHOWN = 5


class Realised(Enum):
    """The progress of a change."""

    DONE = "done"
    LAGGING = "lagging"
    DEAD = "dead"


@dataclass(frozen=True, slots=True, kw_only=True)
class SouthboundFacts:
    """The state of the change in NB and SB; None where the query failed."""

    sb_cfg: int | None = None
    """`NB_Global.sb_cfg`: the latest nb_cfg that northd has written to SB."""
    waiting_s: float | None = None
    """How long SB has had the target: the time since sb_cfg was first seen to reach it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChassisFacts:
    """The known state of one chassis; None where the query failed."""

    name: str
    registered: bool | None = None
    """Whether SB has both its Chassis and its Chassis_Private row; one without the other is not registered."""
    nb_cfg: int | None = None
    """`Chassis_Private.nb_cfg`."""
    nb_cfg_age_s: float | None = None
    """Age of `Chassis_Private.nb_cfg_timestamp`."""
    heartbeat_age_s: float | None = None
    """Time since the host's agent last wrote its row."""
    controller_running: bool | None = None
    """Whether the agent last reported ovn-controller as running; used only while the heartbeat is recent."""
    workloads_behind: tuple[str, ...] = ()
    """One sentence for each workload on the host that does not have its port's declared settings yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChassisProgress:
    """The progress of a change on one chassis."""

    name: str
    state: Realised
    nb_cfg: int | None
    detail: str
    """A sentence that states the evidence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterProgress:
    """The progress on all chassis. DEAD: every chassis that can respond is done, so waiting longer is pointless."""

    state: Realised
    nb_cfg: int
    detail: str
    chassis: tuple[ChassisProgress, ...]


def evaluate_realised(
    target: int, southbound: SouthboundFacts, chassis: Sequence[ChassisFacts], *, dead_after_s: float = DEAD_AFTER_S
) -> ClusterProgress:
    """Evaluate whether nb_cfg `target` is realised on the given chassis: those in SB and those that should be."""
    results = tuple(
        _evaluate_chassis(target, southbound, facts, dead_after_s) for facts in sorted(chassis, key=lambda c: c.name)
    )
    state, detail = _evaluate_all(target, southbound, results)
    return ClusterProgress(state=state, nb_cfg=target, detail=detail, chassis=results)


def _evaluate_all(target: int, southbound: SouthboundFacts, results: Sequence[ChassisProgress]) -> tuple[Realised, str]:
    reached = southbound.sb_cfg is not None and southbound.sb_cfg >= target
    if (not reached and any(result.state is not Realised.DONE for result in results)) or not (reached or results):
        return Realised.LAGGING, _northd_detail(target, southbound)
    for state, words in ((Realised.LAGGING, "lagging"), (Realised.DEAD, "dead")):
        names = [result.name for result in results if result.state is state]
        if names:
            return state, f"{len(names)} of {len(results)} chassis {words}: {', '.join(names)}"
    if not results:
        return Realised.DONE, f"nb_cfg {target} is in SB; there is no chassis to realise it"
    return Realised.DONE, f"nb_cfg {target} is realised on all {len(results)} chassis"


def _northd_detail(target: int, southbound: SouthboundFacts) -> str:
    if southbound.sb_cfg is None:
        return f"it is unknown whether northd has written nb_cfg {target} to SB"
    return f"northd has written nb_cfg {southbound.sb_cfg} to SB, not yet {target}"


def _evaluate_chassis(
    target: int, southbound: SouthboundFacts, facts: ChassisFacts, dead_after_s: float
) -> ChassisProgress:
    state, detail = _state_of(target, southbound, facts, dead_after_s)
    return ChassisProgress(name=facts.name, state=state, nb_cfg=facts.nb_cfg, detail=detail)


def _state_of(
    target: int, southbound: SouthboundFacts, facts: ChassisFacts, dead_after_s: float
) -> tuple[Realised, str]:
    if facts.nb_cfg is not None and facts.nb_cfg >= target and facts.registered is not False:
        if facts.workloads_behind:
            return _state_of_workloads(facts, dead_after_s)
        return Realised.DONE, f"has realised nb_cfg {facts.nb_cfg}"
    place = _describe_progress(target, facts)
    beat = facts.heartbeat_age_s
    fresh = beat is not None and beat <= dead_after_s
    if fresh and facts.controller_running is False:
        return Realised.DEAD, f"{place}; its agent reported {_age(beat)} ago that ovn-controller is not running"
    if beat is None:
        return Realised.LAGGING, f"{place}; the state of its agent is unknown"
    if fresh:
        running = "is running" if facts.controller_running else "did not respond to the agent"
        return Realised.LAGGING, f"{place}; its agent reported {_age(beat)} ago; ovn-controller {running}"
    waiting = southbound.waiting_s
    if waiting is not None and waiting > dead_after_s and facts.registered is not None:
        return Realised.DEAD, f"{place} for {_age(waiting)}, and its agent has not reported for {_age(beat)}"
    return Realised.LAGGING, f"{place}; its agent has not reported for {_age(beat)}"


def _state_of_workloads(facts: ChassisFacts, dead_after_s: float) -> tuple[Realised, str]:
    """Evaluate a chassis that has the change while its workloads, which the agent configures, do not."""
    shown, more = facts.workloads_behind[:MAX_WORKLOADS_SHOWN], len(facts.workloads_behind) - MAX_WORKLOADS_SHOWN
    detail = "; ".join(shown) + (f"; and {more} more" if more > 0 else "")
    beat = facts.heartbeat_age_s
    if beat is not None and beat > dead_after_s:
        return Realised.DEAD, f"{detail}; its agent has not reported for {_age(beat)}"
    return Realised.LAGGING, detail


def _describe_progress(target: int, facts: ChassisFacts) -> str:
    if facts.registered is False:
        return "is not registered in SB"
    if facts.nb_cfg is None:
        return f"is not known to have realised nb_cfg {target}"
    age = f" ({_age(facts.nb_cfg_age_s)} ago)" if facts.nb_cfg_age_s is not None else ""
    return f"has realised nb_cfg {facts.nb_cfg}{age}, not yet {target}"


def _age(seconds: float | None) -> str:
    return "an unknown time" if seconds is None else f"{seconds:.0f} s"
