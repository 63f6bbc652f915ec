"""What keeps another host from taking over active-backup databases, though all is well as long as nothing dies.

Rules of `ovenbird.plan.health.assessment`, kept apart for length. Only the observer's own Pacemaker is asked.
"""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.plan.health.observation import MemberState, Snapshot
from ovenbird.plan.health.reason import Reason, degraded, down


def pacemaker_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Judge Pacemaker, where it was asked."""
    report, observer = snapshot.pacemaker, snapshot.observer
    if not snapshot.pacemaker_answers:
        message = f"Pacemaker of {observer} does not answer: it neither takes over, nor does it hand over"
        yield degraded("pacemaker.silent", observer, message, "`systemctl status pacemaker corosync` there")
    if report is None:
        return
    if report.in_maintenance:
        message = "Pacemaker is in maintenance mode: no host takes over"
        yield degraded("pacemaker.maintenance", observer, message, "`crm_attribute --name maintenance-mode --delete`")
    if report.missing_votes > len(report.offline):
        message = "the witness does not vote: if a central host dies now, the databases stop"
        hint = "`systemctl status corosync-qnetd` there; `ovenbird host add NAME --witness` puts another in its place"
        yield degraded("pacemaker.no_witness", observer, message, hint)
    serving = (MemberState.LEADER, MemberState.FOLLOWER)
    running = {one.host for database in snapshot.databases for one in database.members_in(*serving)}
    for host in sorted(running & set(report.offline)):  # of one that is off, its copies tell
        message = f"{host} has its copies, but its Pacemaker is not heard: it does not take over"
        yield degraded("pacemaker.offline", host, message, f"`systemctl status pacemaker corosync` on {host}")
    for host in report.standby:
        hint = f"`crm_standby --node {host} --delete` ends that"
        yield degraded("pacemaker.standby", host, f"{host} is in standby: it does not take over", hint)
    host, _, why = report.failed_fencing.partition(" at ")
    if host in report.offline:
        message = f"{host} could not be switched off ({why}): nobody takes over from it"
        hint = f"see that it is off; then `stonith_admin --confirm {host}` on {observer} has another host take over"
        is_down = not set(report.promoted) & set(report.online)
        yield (down if is_down else degraded)("pacemaker.fence_failed", host, message, hint)
    elif report.is_fencing and report.idle_fences and not report.offline:
        message = f"{', '.join(report.idle_fences)} cannot be used: if such a host dies, nobody takes over from it"
        yield degraded(
            "pacemaker.no_fence", observer, message, "its management card must answer; `crm_mon -1` says more"
        )
