"""Findings that only the active controller has. The other central hosts read them from its host report."""

from collections.abc import Mapping

from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.objects.kinds import Key
from ovenbird.model.reports.facts import ActiveControllerReport, UnrealisedReport
from ovenbird.model.reports.heartbeat import is_silent
from ovenbird.plan.gateways.health.assessment import Assessment

MAX_PROBLEMS = 20
"""Limits the size of the host report, which is written with every heartbeat."""


def report_of(
    epoch: int, problems: Mapping[Key, tuple[ObjectProblem, ...]], assessment: Assessment
) -> ActiveControllerReport:
    """Build the active controller's report."""
    found = [
        UnrealisedReport(object=str(key), code=problem.code, detail=problem.detail)
        for key, object_problems in problems.items()
        for problem in object_problems
    ]
    by_gateway: dict[str, dict[str, str]] = {}
    for (gateway, physnet), why in assessment.reasons.items():
        by_gateway.setdefault(gateway, {})[physnet] = why
    return ActiveControllerReport(
        epoch=epoch, problems=tuple(found[:MAX_PROBLEMS]), unfit=by_gateway, lossy=tuple(sorted(assessment.lossy))
    )


def read_active_report(state: DeclaredState, now_s: float) -> ActiveControllerReport | None:
    """Return the active controller's report, or None if there is no current one. `now_s` is Unix time."""
    cluster = state.cluster
    node = state.nodes.get(cluster.holder) if cluster is not None else None
    if cluster is None or node is None or is_silent(node.age_s(now_s)):
        return None
    report = node.facts.acting
    return report if report is not None and report.epoch == cluster.epoch else None


def problems_in(report: ActiveControllerReport | None) -> dict[Key, tuple[ObjectProblem, ...]]:
    """Return the problems by object."""
    found: dict[Key, tuple[ObjectProblem, ...]] = {}
    for each in report.problems if report else ():
        kind, _, name = each.object.partition("/")
        found[Key(kind, name)] = (*found.get(Key(kind, name), ()), ObjectProblem(each.code, each.detail))
    return found
