"""The progress of a change on each chassis: done, lagging or dead. Dead needs evidence."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.status.realised import ChassisFacts, Realised, SouthboundFacts, evaluate_realised

LONG_THERE = SouthboundFacts(sb_cfg=42, waiting_s=60.0)


def facts(**known) -> ChassisFacts:
    return ChassisFacts(**{"name": "n1", "registered": True, "nb_cfg": 41} | known)


@pytest.mark.parametrize(
    ("known", "state", "evidence"),
    [
        ({"nb_cfg": 42}, Realised.DONE, "has realised nb_cfg 42"),
        ({"nb_cfg": 50}, Realised.DONE, "has realised nb_cfg 50"),
        ({"nb_cfg": 42, "registered": False}, Realised.LAGGING, "not registered"),
        ({}, Realised.LAGGING, "the state of its agent is unknown"),
        ({"nb_cfg": None}, Realised.LAGGING, "is not known to have realised nb_cfg 42"),
        ({"heartbeat_age_s": 2.0, "controller_running": True}, Realised.LAGGING, "ovn-controller is running"),
        ({"heartbeat_age_s": 2.0}, Realised.LAGGING, "did not respond to the agent"),
        ({"heartbeat_age_s": 2.0, "controller_running": False}, Realised.DEAD, "ovn-controller is not running"),
        ({"heartbeat_age_s": 90.0}, Realised.DEAD, "its agent has not reported for 90 s"),
        ({"heartbeat_age_s": 90.0, "registered": False}, Realised.DEAD, "is not registered in SB"),
        ({"heartbeat_age_s": 90.0, "registered": None, "nb_cfg": None}, Realised.LAGGING, "not reported for 90 s"),
    ],
)
def test_one_chassis(known, state, evidence):
    progress = evaluate_realised(42, LONG_THERE, [facts(**known)])
    assert progress.chassis[0].state is state
    assert evidence in progress.chassis[0].detail
    assert progress.state is state


def test_stale_agent_report_is_not_evidence():
    stale = facts(heartbeat_age_s=90.0, controller_running=False)
    assert evaluate_realised(42, SouthboundFacts(sb_cfg=42, waiting_s=1.0), [stale]).state is Realised.LAGGING


def test_missing_heartbeats_count_only_once_the_change_has_been_in_sb_as_long():
    silent = facts(heartbeat_age_s=90.0)
    assert evaluate_realised(42, SouthboundFacts(sb_cfg=42, waiting_s=1.0), [silent]).state is Realised.LAGGING
    assert evaluate_realised(42, SouthboundFacts(sb_cfg=41), [silent]).state is Realised.LAGGING


def test_lagging_northd_is_named():
    progress = evaluate_realised(42, SouthboundFacts(sb_cfg=41), [facts(heartbeat_age_s=1.0, controller_running=True)])
    assert progress.state is Realised.LAGGING
    assert progress.detail == "northd has written nb_cfg 41 to SB, not yet 42"
    assert "unknown" in evaluate_realised(42, SouthboundFacts(), [facts()]).detail


def test_lagging_takes_precedence_over_dead_and_chassis_are_named():
    dead = facts(name="n2", heartbeat_age_s=1.0, controller_running=False)
    lagging = facts(name="n3", heartbeat_age_s=1.0, controller_running=True)
    done = facts(name="n1", nb_cfg=42)
    assert evaluate_realised(42, LONG_THERE, [dead, lagging, done]).detail == "1 of 3 chassis lagging: n3"
    both = evaluate_realised(42, LONG_THERE, [dead, done])
    assert (both.state, both.detail) == (Realised.DEAD, "1 of 2 chassis dead: n2")


def test_no_chassis():
    assert evaluate_realised(42, SouthboundFacts(sb_cfg=42), []).state is Realised.DONE
    assert "no chassis" in evaluate_realised(42, SouthboundFacts(sb_cfg=42), []).detail
    assert evaluate_realised(42, SouthboundFacts(sb_cfg=41), []).state is Realised.LAGGING


@given(
    st.builds(
        ChassisFacts,
        name=st.just("n1"),
        registered=st.sampled_from([None, True, False]),
        nb_cfg=st.none() | st.integers(0, 84),
        nb_cfg_age_s=st.none() | st.floats(0, 1000),
        heartbeat_age_s=st.none(),
        controller_running=st.sampled_from([None, True, False]),
    ),
    st.builds(SouthboundFacts, sb_cfg=st.none() | st.integers(0, 84), waiting_s=st.none() | st.floats(0, 1000)),
)
def test_chassis_is_never_dead_without_any_agent_report(chassis, southbound):
    assert evaluate_realised(42, southbound, [chassis]).state is not Realised.DEAD
