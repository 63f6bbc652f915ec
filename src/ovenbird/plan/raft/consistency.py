"""Members that could not apply a change of their log, and when a host may give such a one up. Pure.

ovsdb-server calls it "inconsistent data". It skips the change, refuses every write from then on, and still calls itself
a member in good order, or the leader.
"""

from __future__ import annotations

from ovenbird.model.facts import MEMBER
from ovenbird.model.raft_status import RaftStatus
from ovenbird.plan.raft.peer_reports import Reports
from ovenbird.plan.raft.quorum import majority

INCONSISTENT = "inconsistent data"
"""The server's words, in its storage status and in the error of a write."""


def may_rejoin(host: str, own: RaftStatus, said: Reports) -> bool:
    """Whether a host may give its inconsistent member up: the consistent ones are a majority, and one of them leads.

    Of several hosts the first by name goes first, and none while another one joins.
    """
    others = {name: one for name, one in said.items() if name != host}
    if any(one.status != MEMBER or (one.is_consistent is False and name < host) for name, one in others.items()):
        return False
    consistent = [one for one in others.values() if one.is_consistent and one.cid == own.cid]
    return len(consistent) >= majority(len(own.members)) and any(one.is_leader for one in consistent)
