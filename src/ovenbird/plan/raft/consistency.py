"""Decides when a host may replace an inconsistent member, one that failed to apply a log entry. Pure.

ovsdb-server calls this "inconsistent data". It skips the change and rejects all further writes, but still reports
itself as a healthy member, or as the leader.
"""

from __future__ import annotations

from ovenbird.model.reports.facts import MEMBER
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.plan.raft.peer_reports import Reports
from ovenbird.plan.raft.quorum import majority

INCONSISTENT = "inconsistent data"
"""The text that the server uses in its storage status and in write errors."""


def may_rejoin(host: str, own: RaftStatus, reports: Reports) -> bool:
    """Whether a host may replace its inconsistent member: a consistent majority must exist and include the leader.

    Several such hosts take turns in name order, and none starts while another member is joining.
    """
    others = {name: one for name, one in reports.items() if name != host}
    if any(one.status != MEMBER or (one.is_consistent is False and name < host) for name, one in others.items()):
        return False
    consistent = [one for one in others.values() if one.is_consistent and one.cid == own.cid]
    return len(consistent) >= majority(len(own.members)) and any(one.is_leader for one in consistent)
