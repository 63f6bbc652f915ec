"""When a host gives up a member that lacks a change."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ovenbird.model.facts import MEMBER, MemberReport
from ovenbird.model.raft_status import Member, RaftStatus
from ovenbird.plan.raft.consistency import may_rejoin

GOOD = MemberReport(status=MEMBER, role="follower", cid="c", is_consistent=True)
LEADS = replace(GOOD, role="leader")
BAD = replace(GOOD, is_consistent=False)


@pytest.mark.parametrize(
    ("told", "going"),
    [
        pytest.param((LEADS, GOOD, BAD), ["c3"], id="one of three"),
        pytest.param((LEADS, BAD, BAD), [], id="two of three"),
        pytest.param((LEADS, None, BAD), [], id="another host is silent"),
        pytest.param((LEADS, replace(GOOD, is_consistent=None), BAD), [], id="an older agent does not tell"),
        pytest.param((LEADS, replace(GOOD, cid="other"), BAD), [], id="one is of another cluster"),
        pytest.param((GOOD, GOOD, replace(BAD, role="leader")), [], id="it leads"),
        pytest.param((LEADS, GOOD, GOOD, BAD, BAD), ["c4"], id="two of five take turns"),
        pytest.param((LEADS, GOOD, GOOD, replace(GOOD, status="joining cluster"), BAD), [], id="another one joins"),
    ],
)
def test_one_goes_at_a_time_and_only_beside_a_consistent_majority(told, going):
    own = RaftStatus(cid="c", members=(Member(nickname="", address=""),) * len(told))
    said = {f"c{number}": one for number, one in enumerate(told, 1) if one}
    assert [host for host, one in said.items() if one.is_consistent is False and may_rejoin(host, own, said)] == going
