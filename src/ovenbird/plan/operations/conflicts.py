"""The conflict table: which commands may run while an operation is in progress. Pure.

Everything conflicts unless it is listed here. `db recover` is local to one host and never consults the table.
"""

from collections.abc import Iterable, Mapping, Sequence

from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import Cluster, Host, Key, Spec
from ovenbird.model.records.operations import Activity, Kind, Operation
from ovenbird.plan.operations.removal import is_removing
from ovenbird.plan.operations.replacement import is_central, replacement_by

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


DATABASE_SETTINGS = (
    *("databases", "election_timer_ms", "tls", "unencrypted"),
    *("address", "load_balancer", "witness", "accepted_risk"),
)


def changes_centrals(old: Spec, new: Spec) -> bool:
    """Whether a change of an object affects the central hosts' roles or addresses, or the database settings."""
    if isinstance(old, Host) and isinstance(new, Host):
        return is_central(old) != is_central(new) or (is_central(old) and old.address != new.address)
    return isinstance(old, Cluster) and any(getattr(old, name) != getattr(new, name) for name in DATABASE_SETTINGS)


def overtaking_change(request: Operation, checked: Mapping[Key, Spec], now: Mapping[Key, Spec]) -> Key | None:
    """Return a Host or Cluster object whose change since a request's preflight checks has invalidated them."""
    for key in sorted({*checked, *now} if checked else ()):
        old, new = checked.get(key), now.get(key)
        if old is not None and new is not None:
            is_changed = changes_centrals(old, new)
        else:
            is_changed = any(isinstance(each, Host) and is_central(each) for each in (old, new))
        is_own = key == Key("Host", request.host)
        if is_changed and (is_own or not are_compatible(request.activity, Activity.CHANGE_CENTRALS)):
            return key
    return None


def join_conflict(name: str, before: Host | None, after: Host, operations: Sequence[Operation]) -> Operation | None:
    """Return an operation that blocks a join. `before` is the Host object if the host joins again."""
    if removal := next((each for each in operations if is_removing(each) and each.host == name), None):
        return removal
    if before is not None and is_central(before) == is_central(after):
        return None  # another operation may be waiting for this host to return
    awaiting = replacement_by(name, operations)
    if awaiting is not None and is_removing(awaiting):
        return awaiting  # a dead member and one that is still joining could cost the quorum
    activity = Activity.CHANGE_CENTRALS if is_central(before) or is_central(after) else Activity.CHANGE_OTHER_HOST
    return conflicting(activity, "", (each for each in operations if each is not awaiting))


def undrain_conflict(name: str, operations: Iterable[Operation]) -> Operation | None:
    """Return an operation that needs a gateway to stay drained."""
    its = (each for each in operations if each.is_open and each.host == name)
    return next((each for each in its if each.kind is Kind.UPGRADE or is_removing(each)), None)
