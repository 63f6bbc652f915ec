"""A BFD session that is still coming up is no evidence against its peer. One that has failed is."""

import pytest

from ovenbird.model.reports.facts import BfdReport, HostFacts
from ovenbird.plan.gateways.health.partition import PairFault, Partition, allowed_members
from ovenbird.plan.gateways.health.sessions import Sessions, observe
from ovenbird.plan.gateways.snapshot import Report


def is_up_after(*history):
    """Return what counts about n1's session with g2, after reports with these times and states of it."""
    state = Sessions()
    for now_s, reported in history:
        sessions = (
            BfdReport(chassis="g1", state="down"),
            *([BfdReport(chassis="g2", state=reported)] * bool(reported)),
        )
        report = Report(facts=HostFacts(bfd=sessions), boot_id="", physnets=frozenset(), age_s=0, heartbeat_age_s=0)
        state, reports = observe(state, {"n1": report}, now_s, 0.3)
        assert reports["n1"].facts.bfd_up["g1"] is False
    return reports["n1"].facts.bfd_up["g2"]


@pytest.mark.parametrize(
    ("history", "is_up"),
    [
        pytest.param([(0, ""), (10, "down"), (12.9, "init")], None, id="coming up"),
        pytest.param([(0, ""), (10, "down"), (11, "up")], True, id="up"),
        pytest.param([(0, ""), (10, "down"), (12, "down"), (13, "down")], False, id="never up"),
        pytest.param([(0, ""), (10, "down"), (11, "up"), (12, "down")], False, id="failed at once"),
        pytest.param([(10, "down")], False, id="down before this controller took over"),
    ],
)
def test_session_counts_as_down_only_after_it_could_have_come_up(history, is_up):
    assert is_up_after(*history) is is_up


@pytest.mark.parametrize(("senders", "kept"), [({"g1"}, "g1"), ({"g1", "n1"}, "g2")])
def test_partition_leaves_a_router_with_its_only_workloads_even_on_an_unhealthy_gateway(senders, kept):
    cut = {frozenset({"g1", "g2"}): Partition(why=PairFault.PARTITION)}
    assert allowed_members(("g2", "g1"), ("g2", "g1"), "g2", cut, avoided={"g1"}, senders=senders) == (kept,)


@pytest.mark.parametrize(("is_late", "after_s", "is_up"), [(False, 0.5, False), (True, 1.9, None), (True, 2.1, False)])
def test_session_in_a_delayed_report_counts_as_down_only_if_no_newer_report_follows(is_late, after_s, is_up):
    def report(state, **fields):
        sessions = (BfdReport(chassis="g2", state=state), BfdReport(chassis="n1", state="up"))
        facts = HostFacts(bfd=sessions)
        return {"g1": Report(facts=facts, boot_id="", physnets=frozenset(), age_s=0, heartbeat_age_s=0, **fields)}

    state, _ = observe(Sessions(), report("up"), 0, 0.2)
    failed = report("down", is_late=is_late)
    state, _ = observe(state, failed, 10, 0.2)
    assert observe(state, failed, 10 + after_s, 0.2)[1]["g1"].facts.bfd_up["g2"] is is_up


def test_partition_of_two_avoided_gateways_keeps_the_one_that_still_forwards():
    lossy = {frozenset({"g1", "g2"}): Partition(why=PairFault.PARTITION, is_cut=False)}
    both = ("g1", "g2")
    assert allowed_members(both, both, "g1", lossy, avoided=both, senders={"g1", "n1"}, stopped={"g1"}) == ("g2",)
