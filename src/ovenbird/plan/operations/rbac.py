"""The stages of the migration to per-host database permissions (RBAC). Pure.

A cluster created by `ovenbird init` starts at the last stage. Any other migrates automatically: the central
hosts switch to dedicated ports once all of them can reach those ports, and the other hosts' ports are restricted once
no central host uses them. Hosts that are not central are unaffected, whatever their version.
"""

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Access, Cluster
from ovenbird.model.records.marks import ACCESS_MARK, ACTIVE_BACKUP_ACCESS_MARK
from ovenbird.model.reports.facts import AccessReport
from ovenbird.model.versions import as_numbers

STAGES = (Access.SHARED, Access.APART, Access.BY_ROLE)


def access_mark(cluster: Cluster) -> str:
    """Return the mark with the stage. Version 0.2.0 kept that of Raft with active-backup, where it had no RBAC."""
    return ACTIVE_BACKUP_ACCESS_MARK if cluster.is_active_backup else ACCESS_MARK


def access_stage(cluster: Cluster, marks: Mapping[str, str]) -> Access:
    """Return the stage that is recorded in `Cluster.marks`."""
    return next((each for each in STAGES if each.value == marks.get(access_mark(cluster))), Access.SHARED)


def later_stage(one: Access, other: Access) -> Access:
    """Return the later of two stages. The migration never goes backward."""
    return max(one, other, key=STAGES.index)


def next_access_stage(now: Access, centrals: Mapping[str, AccessReport | None]) -> Access:
    """Return the stage that the cluster may enter. `centrals` has each central host's report, or None."""
    if now is Access.BY_ROLE or any(access_blockers(now, centrals)):
        return now
    return STAGES[STAGES.index(now) + 1]


def access_blockers(now: Access, centrals: Mapping[str, AccessReport | None]) -> Iterator[str]:
    """Yield the reasons why the cluster cannot enter the next stage."""
    for name, report in sorted(centrals.items()):
        if report is None:
            yield f"{name} is down or has not been upgraded"
        elif now is Access.SHARED and report.unreached:
            yield f"{name} cannot reach {', '.join(report.unreached)}"
        elif STAGES.index(report.access) < STAGES.index(now):
            yield f"{name} has not applied the current stage yet"


def may_convert_schema(there: str, own: str, read: Mapping[str, str]) -> bool:
    """Whether a database may be converted from schema version `there` to this host's version, `own`.

    `read` has the newest version that each central host supports, or "" if that is unknown.
    """
    ours = as_numbers(own)
    return as_numbers(there) < ours and all(as_numbers(each) >= ours for each in read.values())
