"""Health rules for Pacemaker: faults that would prevent a failover of active-backup databases. Pure.

Only the observer's own Pacemaker is queried.
"""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.status.observation import MemberState, Snapshot
from ovenbird.plan.status.reason import Reason, degraded, down


def pacemaker_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check Pacemaker, if it was queried."""
    report, observer = snapshot.pacemaker, snapshot.observer
    if not snapshot.pacemaker_answers:
        message = (
            f"Pacemaker on {observer} is not responding: this host can neither take over nor hand over the databases"
        )
        yield degraded("pacemaker.silent", observer, message, "On that host, run `systemctl status pacemaker corosync`")
    if report is None:
        return
    if report.in_maintenance:
        message = "Pacemaker is in maintenance mode: database failover is disabled"
        yield degraded(
            "pacemaker.maintenance", observer, message, "Run `crm_attribute --name maintenance-mode --delete`"
        )
    if report.missing_votes > len(report.offline):
        message = "the witness is not voting: if a central host fails now, the databases stop"
        hint = (
            "On the witness, run `systemctl status corosync-qnetd`; to replace it, run `ovenbird host add NAME "
            "--witness`. If it serves several clusters, see `ovenbird docs two-hosts#share-a-witness`"
        )
        yield degraded("pacemaker.no_witness", observer, message, hint)
    serving = (MemberState.LEADER, MemberState.FOLLOWER)
    running = {one.host for database in snapshot.databases for one in database.members_in(*serving)}
    for host in sorted(running & set(report.offline)):  # the replica rules report a host that is down
        message = f"{host} runs its databases but is offline in Pacemaker, so it cannot take over"
        yield degraded("pacemaker.offline", host, message, f"On {host}, run `systemctl status pacemaker corosync`")
    for host in report.standby:
        hint = f"Run `crm_standby --node {host} --delete` to leave standby mode"
        yield degraded("pacemaker.standby", host, f"{host} is in Pacemaker standby mode, so it cannot take over", hint)
    host, _, why = report.failed_fencing.partition(" at ")
    if host in report.offline:
        message = f"fencing {host} failed ({why}): no host can take over from it"
        hint = (
            f"Make sure that {host} is powered off, then run `stonith_admin --confirm {host}` on {observer} to "
            "allow failover"
        )
        is_down = not set(report.promoted) & set(report.online)
        yield (down if is_down else degraded)("pacemaker.fence_failed", host, message, hint)
    elif report.is_fencing and report.idle_fences and not report.offline:
        message = (
            f"fencing is unavailable ({', '.join(report.idle_fences)}): if that host fails, no other can take "
            "over from it"
        )
        yield degraded(
            "pacemaker.no_fence", observer, message, "Check that its BMC responds; run `crm_mon -1` for details"
        )
