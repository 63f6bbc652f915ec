"""What the acting controller alone finds out, as the other central hosts read it in its host's facts."""

from __future__ import annotations

from collections.abc import Mapping

from ovenbird.controller.declared.problems import ObjectProblem
from ovenbird.controller.declared.state import DeclaredState
from ovenbird.model.facts import ActiveControllerReport, UnrealisedReport
from ovenbird.model.objects import Key

MAX_PROBLEMS = 20
"""Problems: the facts are written with every heartbeat."""
STALE_S = 15.0
"""Three times the heartbeat's period."""


def report_of(
    epoch: int, problems: Mapping[Key, tuple[ObjectProblem, ...]], unfit: Mapping[tuple[str, str], str]
) -> ActiveControllerReport:
    """Return what the acting controller's host tells; `unfit`: by gateway and physical network."""
    found = [
        UnrealisedReport(object=str(key), code=trouble.code, detail=trouble.detail)
        for key, troubles in problems.items()
        for trouble in troubles
    ]
    by_gateway: dict[str, dict[str, str]] = {}
    for (gateway, physnet), why in unfit.items():
        by_gateway.setdefault(gateway, {})[physnet] = why
    return ActiveControllerReport(epoch=epoch, problems=tuple(found[:MAX_PROBLEMS]), unfit=by_gateway)


def read_active_report(state: DeclaredState, now_s: float) -> ActiveControllerReport | None:
    """Return what the acting controller's host tells, None if that is nothing. `now_s` is unix time."""
    cluster = state.cluster
    node = state.nodes.get(cluster.holder) if cluster is not None else None
    if cluster is None or node is None or node.age_s(now_s) > STALE_S:
        return None
    told = node.facts.acting
    return told if told is not None and told.epoch == cluster.epoch else None


def problems_in(told: ActiveControllerReport | None) -> dict[Key, tuple[ObjectProblem, ...]]:
    """Return the problems by object."""
    found: dict[Key, tuple[ObjectProblem, ...]] = {}
    for each in told.problems if told else ():
        kind, _, name = each.object.partition("/")
        found[Key(kind, name)] = (*found.get(Key(kind, name), ()), ObjectProblem(each.code, each.detail))
    return found
