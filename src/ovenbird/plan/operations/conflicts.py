"""The conflict table: which commands may run while an operation is in progress. Pure.

Everything conflicts unless it is listed here. `db recover` is local to one host and never consults the table.
"""

from __future__ import annotations

from collections.abc import Iterable

from ovenbird.model.errors import Refused
from ovenbird.model.records.operations import Activity, Kind, Operation

_COMPATIBLE = frozenset(
    frozenset(pair)
    for pair in (
        (Activity.CHANGE_OTHER_HOST, Activity.CHANGE_OTHER_HOST),
        (Activity.CHANGE_OTHER_HOST, Activity.CHANGE_CENTRALS),
        (Activity.CHANGE_OTHER_HOST, Activity.UPGRADE),
        (Activity.CHANGE_OTHER_HOST, Activity.RESTART),
        (Activity.CHANGE_OTHER_HOST, Activity.MOVE_LEADER),
        (Activity.MOVE_LEADER, Activity.ROTATE_CA),
        *((Activity.RESTORE, other) for other in Activity if other is not Activity.CONVERT),
        # A dead host may be the very thing that another operation is waiting for.
        *((Activity.REMOVE_DOWN_HOST, other) for other in Activity),
    )
)
_REMOVALS = (Kind.REMOVE_HOST, Kind.REPLACE_HOST)


def are_compatible(one: Activity, other: Activity) -> bool:
    """Whether two activities may run at the same time on different hosts."""
    return frozenset((one, other)) in _COMPATIBLE


def conflicting(activity: Activity, host: str, operations: Iterable[Operation]) -> Operation | None:
    """Return an open operation that blocks an activity on a host ("" for the whole cluster)."""
    return next((each for each in operations if each.is_open and _blocks(each, activity, host)), None)


def _blocks(running: Operation, activity: Activity, host: str) -> bool:
    if activity is Activity.REMOVE_DOWN_HOST:
        return False
    if running.activity is Activity.REMOVE_DOWN_HOST and running.needs_operator:
        return False  # a replacement whose old host is gone
    return not are_compatible(activity, running.activity) or (bool(host) and host == running.host)


def superseded(request: Operation, operations: Iterable[Operation]) -> tuple[Operation, ...]:
    """Return the open operations that lose their purpose because a request removes their host, which is down."""
    if request.activity is not Activity.REMOVE_DOWN_HOST:
        return ()
    return tuple(
        each for each in operations if each.is_open and each.host == request.host and each.kind not in _REMOVALS
    )


def conflict_error(running: Operation, *, code: str = "busy") -> Refused:
    """Return the error for a command that an operation blocks."""
    by = f" by {running.by}" if running.by else ""
    return Refused(
        f"the {running.title} is in progress; nothing was changed",
        code=code,
        subject=running.host or running.executor,
        evidence=f"operation {running.id}, started{by}" + (f"; {running.waiting}" if running.waiting else ""),
        hint=f"wait for it with `ovenbird operation wait {running.id}`, or run `ovenbird operation abort {running.id}`",
    )
