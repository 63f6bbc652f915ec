"""Health rules for active-backup databases: exactly one host must be active, and the standbys must be in sync. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.pacemaker.promotion import MAY_BE_NEWER, NOT_DECLARED
from ovenbird.plan.status.observation import DatabaseView, MemberState
from ovenbird.plan.status.reason import Reason, because, degraded, down

MAX_LAG_S = 8
"""Replication lag is normally a few milliseconds."""


def replica_rules(database: DatabaseView, observer: str) -> Iterator[Reason]:
    """Check one active-backup database."""
    name, active = database.name, database.members_in(MemberState.LEADER)
    if not active:
        unknown = database.members_in(MemberState.UNKNOWN)
        asked = f"; no response from {', '.join(one.host for one in unknown)}" if unknown else ""
        hint = _promotion_hint(observer, database.promotion_blocker)
        yield down("database.no_active", name, f"{name} is not active on any host{asked}", hint).on(
            *(one.host for one in unknown)
        )
    elif len(active) > 1:
        hosts = " and ".join(one.host for one in active)
        hint = "Run `systemctl stop pacemaker` on the host whose changes you can afford to lose"
        yield down("database.two_active", name, f"split brain: {name} is active on {hosts}", hint).on(
            *(one.host for one in active)
        )
    for one in database.members_in(MemberState.DISCONNECTED, MemberState.ABSENT, MemberState.UNKNOWN):
        if active:
            message = f"{name}: the standby on {one.host} is not replicating{because(one.why)} and cannot take over"
            yield degraded(
                "database.copy_behind", name, message, f"Run `ovenbird status` on {one.host} for details"
            ).on(one.host)
    for one in database.members_in(MemberState.FOLLOWER):
        if one.behind_s is not None and one.behind_s >= MAX_LAG_S:
            message = (
                f"{name}: the standby on {one.host} is {one.behind_s} s behind; a failover now would lose those changes"
            )
            hint = f"check the load on {one.host} and the network between the two hosts"
            yield degraded("database.copy_late", name, message, hint).on(one.host)


def _promotion_hint(observer: str, blocker: str) -> str:
    if blocker.endswith(NOT_DECLARED):
        return f"On {observer}, run `ovenbird host reset --force` and `ovenbird join TOKEN` if this persists: {blocker}"
    if blocker.endswith(MAY_BE_NEWER):
        without = " ".join(f"--without {host}" for host in blocker.removesuffix(MAY_BE_NEWER).split(", "))
        return (
            f"{observer} cannot be promoted: {blocker}, and must start first. Only if that data is permanently lost: "
            f"run `ovenbird db recover {without}` on {observer}"
        )
    if blocker:
        return f"{observer} cannot be promoted: {blocker}"
    return "Run `crm_mon -1` to see why Pacemaker has not promoted a host"
