"""When a host may replace its inconsistent member."""

from dataclasses import replace

import pytest

from ovenbird.model.reports.facts import MEMBER, MemberReport
from ovenbird.model.reports.raft_status import Member, RaftStatus
from ovenbird.plan.raft.peer_reports import may_rejoin

GOOD = MemberReport(status=MEMBER, role="follower", cid="c", is_consistent=True)
LEADS = replace(GOOD, role="leader")
BAD = replace(GOOD, is_consistent=False)


@pytest.mark.parametrize(
    ("members", "rejoining"),
    [
        pytest.param((LEADS, GOOD, BAD), ["c3"], id="one of three"),
        pytest.param((LEADS, BAD, BAD), [], id="two of three"),
        pytest.param((LEADS, None, BAD), [], id="another host does not report"),
        pytest.param((LEADS, replace(GOOD, is_consistent=None), BAD), [], id="an older agent omits the field"),
        pytest.param((LEADS, replace(GOOD, cid="other"), BAD), [], id="one belongs to another cluster"),
        pytest.param((GOOD, GOOD, replace(BAD, role="leader")), [], id="it is the leader"),
        pytest.param((LEADS, GOOD, GOOD, BAD, BAD), ["c4"], id="two of five take turns"),
        pytest.param(
            (LEADS, GOOD, GOOD, replace(GOOD, status="joining cluster"), BAD), [], id="another member is joining"
        ),
    ],
)
def test_members_rejoin_one_at_a_time_and_only_with_a_consistent_majority(members, rejoining):
    own = RaftStatus(cid="c", members=(Member(nickname="", address=""),) * len(members))
    reports = {f"c{number}": one for number, one in enumerate(members, 1) if one}
    assert [
        host for host, one in reports.items() if one.is_consistent is False and may_rejoin(host, own, reports)
    ] == rejoining
