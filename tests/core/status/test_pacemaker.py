"""The status reports Pacemaker faults that would prevent a failover, before a host fails."""

from dataclasses import replace

import pytest
from tests.core.status.pacemaker_support import FINE

from ovenbird.plan.pacemaker.report import FailedFencing, PacemakerReport, read_witness_votes
from ovenbird.plan.status.observation import DatabaseView, Member, MemberState, Snapshot
from ovenbird.plan.status.rules.active_backup import pacemaker_rules


def rules(report: PacemakerReport | None, *, answers: bool) -> list[str]:
    seen = Snapshot(cluster="pair", observer="h1", at_s=0, pacemaker=report, pacemaker_answers=answers)
    return [reason.rule for reason in pacemaker_rules(seen)]


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (FINE, []),
        (None, ["pacemaker.silent"]),
        (replace(FINE, missing_votes=1), ["pacemaker.no_witness"]),
        (replace(FINE, missing_votes=1, online=("h1",), offline=("h2",)), []),
        (replace(FINE, in_maintenance=True, standby=("h2",)), ["pacemaker.maintenance", "pacemaker.standby"]),
        (
            replace(
                FINE, failed_fencing=FailedFencing(host="h2", completed="noon", reason="no route"), offline=("h2",)
            ),
            ["pacemaker.fence_failed"],
        ),
        (
            replace(FINE, failed_fencing=FailedFencing(host="h2", completed="noon", reason="no route")),
            [],
        ),  # h2 is online again
        (replace(FINE, is_fencing=True, idle_fences=("fence-h2",)), ["pacemaker.no_fence"]),
        (
            replace(FINE, is_fencing=True, idle_fences=("fence-h1",), offline=("h2",)),
            [],
        ),  # the device would run on the offline host
    ],
)
def test_each_failover_blocker_is_reported(report: PacemakerReport | None, expected: list[str]) -> None:
    assert rules(report, answers=report is not None) == expected


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("A,V,NMW", "A,V,NMW", []),
        ("A,V,NMW", "NR", ["the witness is not voting for h2"]),
        ("A,V,NMW", "NA,V,NMW", ["the witness is not voting for h2"]),
        ("A,NV,NMW", "A,V,NMW", ["the witness is not voting for h1"]),
        ("", "", ["the witness is not voting"]),
    ],
)
def test_each_host_needs_the_vote_of_the_witness(first, second, expected) -> None:
    members = f"     30201          1 {first:>10} h1 (local)\n     11107          1 {second:>10} h2\n"
    report = replace(FINE, with_witness_vote=read_witness_votes(members))
    seen = Snapshot(cluster="pair", observer="h1", at_s=0, pacemaker=report, uses_witness=True)
    assert [reason.message.partition(":")[0] for reason in pacemaker_rules(seen)] == expected


def test_raft_cluster_has_no_pacemaker_reasons() -> None:
    assert rules(None, answers=True) == []


@pytest.mark.parametrize(("state", "is_named"), [(MemberState.FOLLOWER, True), (MemberState.UNKNOWN, False)])
def test_host_offline_in_pacemaker_is_reported_unless_it_is_down(state: MemberState, is_named: bool) -> None:
    nb = DatabaseView(name="nb", members=(Member(host="h2", remote="tcp:192.0.2.2:6641", state=state),))
    report = replace(FINE, online=("h1",), offline=("h2",))
    seen = Snapshot(cluster="pair", observer="h1", at_s=0, pacemaker=report, databases=(nb,))
    assert [reason.rule for reason in pacemaker_rules(seen)] == ["pacemaker.offline"] * is_named
