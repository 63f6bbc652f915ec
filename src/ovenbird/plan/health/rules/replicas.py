"""What speaks against active-backup databases: one host must have the active one, and the others all of it.

Rules of `ovenbird.plan.health.assessment`, kept apart for length.
"""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.health.observation import DatabaseView, MemberState
from ovenbird.plan.health.reason import Reason, because, degraded, down

MAX_LAG_S = 8
"""Copies are usually milliseconds behind."""


def replica_rules(database: DatabaseView, observer: str) -> Iterator[Reason]:
    """Judge one database."""
    name, active = database.name, database.members_in(MemberState.LEADER)
    if not active:
        unknown = database.members_in(MemberState.UNKNOWN)
        asked = f"; {', '.join(one.host for one in unknown)} could not be asked" if unknown else ""
        why = database.promotion_blocker
        hint = f"{observer} must not take over: {why}" if why else "Pacemaker decides who takes over: `crm_mon -1`"
        yield down("database.no_active", name, f"no host has the active {name}{asked}", hint)
    elif len(active) > 1:
        hosts = " and ".join(one.host for one in active)
        hint = "end one of them: `systemctl stop pacemaker` on the host whose changes may be lost"
        yield down("database.two_active", name, f"{hosts} each have an active {name}", hint)
    for one in database.members_in(MemberState.DISCONNECTED, MemberState.ABSENT, MemberState.UNKNOWN):
        if active:
            message = f"{name}: the copy of {one.host} does not follow{because(one.why)}: it could not take over"
            yield degraded("database.copy_behind", name, message, f"`ovenbird status` on {one.host} says more")
    for one in database.members_in(MemberState.FOLLOWER):
        if one.behind_s is not None and one.behind_s >= MAX_LAG_S:
            message = (
                f"{name}: the copy of {one.host} is {one.behind_s} s behind: if the active host died now, that is lost"
            )
            hint = f"see the load of {one.host}, and the network between the two hosts"
            yield degraded("database.copy_late", name, message, hint)
