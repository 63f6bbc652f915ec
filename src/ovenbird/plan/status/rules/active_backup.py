"""Health rules for active-backup databases and for Pacemaker. Pure."""

from collections.abc import Iterator

from ovenbird.plan.pacemaker.promotion import PromotionBlocker
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.status.observation import DatabaseView, MemberState, Snapshot
from ovenbird.plan.status.reason import Reason, Remedy, because, degraded, down
from ovenbird.plan.status.rule import Rule


def pacemaker_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check Pacemaker, if it was queried.

    Only the observer's own Pacemaker is queried.
    """
    report, observer = snapshot.pacemaker, snapshot.observer
    if not snapshot.pacemaker_answers:
        message = (
            f"Pacemaker on {observer} is not responding: this host can neither take over nor hand over the databases"
        )
        yield degraded(
            Rule.PACEMAKER_SILENT, observer, message, Remedy("On that host, run `systemctl status pacemaker corosync`")
        )
    if report is None:
        return
    if report.in_maintenance:
        message = "Pacemaker is in maintenance mode: database failover is disabled"
        remedy = Remedy.ending_in("Run", "crm_attribute --name maintenance-mode --delete")
        yield degraded(Rule.PACEMAKER_MAINTENANCE, observer, message, remedy)
    yield from _witness_rules(snapshot, report)
    serving = (MemberState.LEADER, MemberState.FOLLOWER)
    running = {one.host for database in snapshot.databases for one in database.members_in(*serving)}
    for host in sorted(running & set(report.offline)):  # the replica rules report a host that is down
        message = f"{host} runs its databases but is offline in Pacemaker, so it cannot take over"
        yield degraded(
            Rule.PACEMAKER_OFFLINE, host, message, Remedy(f"On {host}, run `systemctl status pacemaker corosync`")
        )
    for host in report.standby:
        command = f"crm_standby --node {host} --delete"
        message = f"{host} is in Pacemaker standby mode, so it cannot take over"
        yield degraded(Rule.PACEMAKER_STANDBY, host, message, Remedy(f"Run `{command}` to leave standby mode", command))
    if (fencing := report.failed_fencing) and fencing.host in report.offline:
        host = fencing.host
        message = f"fencing {host} failed ({fencing.completed}: {fencing.reason}): no host can take over from it"
        hint = (
            f"Make sure that {host} is powered off, then run `stonith_admin --confirm {host}` on {observer} to "
            "allow failover"
        )
        is_down = not set(report.promoted) & set(report.online)
        yield (down if is_down else degraded)(Rule.PACEMAKER_FENCE_FAILED, host, message, Remedy(hint))
    elif report.is_fencing and report.idle_fences and not report.offline:
        message = (
            f"fencing is unavailable ({', '.join(report.idle_fences)}): if that host fails, no other can take "
            "over from it"
        )
        yield degraded(
            Rule.PACEMAKER_NO_FENCE,
            observer,
            message,
            Remedy("Check that its BMC responds; run `crm_mon -1` for details"),
        )


def _witness_rules(snapshot: Snapshot, report: PacemakerReport) -> Iterator[Reason]:
    without_vote = set(report.online) - set(report.with_witness_vote) if snapshot.uses_witness else set()
    if without_vote and report.with_witness_vote:
        for host in sorted(without_vote):
            message = f"the witness is not voting for {host}: if the other central host fails now, the databases stop"
            hint = f"On {host}, run `systemctl status corosync-qdevice`, and check that it can reach the witness"
            yield degraded(Rule.PACEMAKER_NO_WITNESS, host, message, Remedy(hint))
    elif without_vote or report.missing_votes > len(report.offline):
        message = "the witness is not voting: if a central host fails now, the databases stop"
        hint = (
            "On the witness, run `systemctl status corosync-qnetd`; to replace it, run `ovenbird host add NAME "
            "--witness`. If it serves several clusters, see `ovenbird docs two-hosts#share-a-witness`"
        )
        yield degraded(Rule.PACEMAKER_NO_WITNESS, snapshot.observer, message, Remedy(hint))


MAX_LAG_S = 8
"""Replication lag is normally a few milliseconds."""


def replica_rules(database: DatabaseView, observer: str) -> Iterator[Reason]:
    """Check one active-backup database."""
    name, active = database.name, database.members_in(MemberState.LEADER)
    if not active:
        unknown = database.members_in(MemberState.UNKNOWN)
        asked = f"; no response from {', '.join(one.host for one in unknown)}" if unknown else ""
        hint = _promotion_hint(observer, database.promotion_blocker)
        yield down(Rule.DATABASE_NO_ACTIVE, name, f"{name} is not active on any host{asked}", Remedy(hint)).on(
            *(one.host for one in unknown)
        )
    elif len(active) > 1:
        hosts = " and ".join(one.host for one in active)
        hint = "Run `systemctl stop pacemaker` on the host whose changes you can afford to lose"
        yield down(Rule.DATABASE_TWO_ACTIVE, name, f"split brain: {name} is active on {hosts}", Remedy(hint)).on(
            *(one.host for one in active)
        )
    for one in database.members_in(MemberState.DISCONNECTED, MemberState.ABSENT, MemberState.UNKNOWN):
        if active:
            message = f"{name}: the standby on {one.host} is not replicating{because(one.why)} and cannot take over"
            yield degraded(
                Rule.DATABASE_COPY_BEHIND, name, message, Remedy(f"Run `ovenbird status` on {one.host} for details")
            ).on(one.host)
    for one in database.members_in(MemberState.FOLLOWER):
        if one.behind_s is not None and one.behind_s >= MAX_LAG_S:
            message = (
                f"{name}: the standby on {one.host} is {one.behind_s} s behind; a failover now would lose those changes"
            )
            hint = f"check the load on {one.host} and the network between the two hosts"
            yield degraded(Rule.DATABASE_COPY_LATE, name, message, Remedy(hint)).on(one.host)


def _promotion_hint(observer: str, blocker: PromotionBlocker | None) -> str:
    if blocker is None:
        return "Run `crm_mon -1` to see why Pacemaker has not promoted a host"
    why = blocker.why
    if blocker.is_active_undeclared:
        return f"On {observer}, run `ovenbird host reset --force` and `ovenbird join TOKEN` if this persists: {why}"
    if blocker.is_damaged:
        return (
            f"{observer} cannot be promoted: {why}. Start a standby that was in sync. Without one, run `ovenbird db "
            f"recover` on the host with the best copy: see `ovenbird docs database-ha#damaged-files`"
        )
    if blocker.newer_hosts:
        without = " ".join(f"--without {host}" for host in blocker.newer_hosts)
        return (
            f"{observer} cannot be promoted: {why}, and must start first. Only if that data is permanently lost: "
            f"run `ovenbird db recover {without}` on {observer}"
        )
    return f"{observer} cannot be promoted: {why}"
