"""By which steps a cluster gets to where each host writes only what is its own. Pure.

One that `ovenbird init` makes is there at once. One of an older version gets there by itself: central hosts use ports
of their own once all of them reach these, and the others' ports are narrowed once no central host needs them. A host
that is not central notices nothing, whatever its version.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Access
from ovenbird.model.facts import AccessReport
from ovenbird.model.versions import as_numbers

ACCESS_MARK = ":access"
"""Mark in the row `Cluster`: the step that all hosts are to take."""
STAGES = (Access.SHARED, Access.APART, Access.BY_ROLE)


def access_stage(marks: Mapping[str, str]) -> Access:
    """Return the step that a cluster's marks tell."""
    return next((each for each in STAGES if each.value == marks.get(ACCESS_MARK)), Access.SHARED)


def later_stage(one: Access, other: Access) -> Access:
    """Return the later step of two: there is no way back."""
    return max(one, other, key=STAGES.index)


def next_access_stage(now: Access, centrals: Mapping[str, AccessReport | None]) -> Access:
    """Return the step that a cluster may take; `centrals`: what each central host tells, None if it was not heard."""
    if now is Access.BY_ROLE or any(access_blockers(now, centrals)):
        return now
    return STAGES[STAGES.index(now) + 1]


def access_blockers(now: Access, centrals: Mapping[str, AccessReport | None]) -> Iterator[str]:
    """Yield what keeps a cluster from the next step."""
    for name, told in sorted(centrals.items()):
        if told is None:
            yield f"{name} is off, or its Ovenbird is of an older version"
        elif now is Access.SHARED and told.unreached:
            yield f"{name} does not reach {', '.join(told.unreached)}"
        elif STAGES.index(told.access) < STAGES.index(now):
            yield f"{name} has not followed yet"


def may_convert_schema(there: str, own: str, read: Mapping[str, str]) -> bool:
    """Whether a database's schema may be replaced by this host's own.

    `read`: the newest that each central host can work with, "" if that is not known.
    """
    ours = as_numbers(own)
    return as_numbers(there) < ours and all(as_numbers(each) >= ours for each in read.values())
