"""What the page says is wrong: one matter for a host that is off, whatever else that makes, and no reason lost."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.core.health.test_health import DEAD_G1, A, D, F, L, U, chassis, database, healthy, router, told
from tests.core.health.test_health_pacemaker import FINE

from ovenbird.plan.health.advice import MAX_SIMILAR, Diagnosis, advise
from ovenbird.plan.health.assessment import evaluate_health
from ovenbird.plan.health.observation import Contact, Northd, Reach, Snapshot
from ovenbird.plan.health.reason import HealthStatus

ADDRESSES = {"g1": "10.0.0.11", "c3": "10.0.0.3"}


def matters(snapshot: Snapshot) -> tuple[Diagnosis, ...]:
    return advise(snapshot, evaluate_health(snapshot), ADDRESSES)


def test_a_healthy_cluster_has_none():
    assert matters(healthy()) == ()


def test_a_dead_gateway_is_one_matter_with_what_it_means_and_what_to_type():
    (matter,) = matters(told(**DEAD_G1))
    assert matter.title == "g1 is off or cut off"
    assert "`ping 10.0.0.11`" in matter.steps[0]
    assert "`ovenbird host remove g1`" in matter.steps[-1]
    assert any("r1" in effect for effect in matter.effects), matter
    assert matter.signs


def test_a_central_host_that_is_off_says_how_many_more_may_fail():
    views = tuple(database(name, (L, F, U)) for name in ("nb", "sb", "ovenbird"))
    northds = (*healthy().northds[:2], Northd(host="c3", why="silent"))
    (matter,) = matters(healthy(databases=views, northds=northds))
    assert matter.title == "c3 is off or cut off"
    assert matter.effects == ("2 of 3 central hosts keep the databases; if another one fails, nothing can be changed",)
    assert "`ovenbird host replace c3 NEW`" in matter.steps[-1]


def test_a_central_host_whose_agent_still_writes_is_busy_and_not_off():
    views = tuple(database(name, (L, F, U)) for name in ("nb", "sb", "ovenbird"))
    northds = (*healthy().northds[:2], replace(healthy().northds[2], age_s=2.0))
    assert not any("is off" in matter.title for matter in matters(healthy(databases=views, northds=northds)))


def test_that_a_lost_host_may_have_a_later_copy_is_said():
    """Who overlooks it loses what only that copy has."""
    views = tuple(
        replace(database(name, (A, U)), is_active_backup=True, promotion_blocker="c2 may have a later copy")
        for name in ("nb", "sb", "ovenbird")
    )
    northds = (healthy().northds[0], Northd(host="c2", why="silent"))
    (matter, *_) = matters(healthy(databases=views, northds=northds))
    assert matter.title == "c2 is off or cut off"
    assert "c1 must not take over: c2 may have a later copy" in matter.effects


def test_without_a_majority_there_is_one_matter_that_says_whom_to_bring_back():
    views = tuple(database(name, (D, U, U)) for name in ("nb", "sb", "ovenbird"))
    chassis = tuple(replace(one, heartbeat_age_s=99.0) for one in healthy().chassis)
    (matter,) = matters(healthy(databases=views, chassis=chassis, routers=None))
    assert (matter.verdict, matter.title) == (HealthStatus.DOWN, "nb, sb, ovenbird have no majority")
    assert matter.steps[0].startswith("Bring one of them back: c2, c3")
    assert "`ping 10.0.0.3` tells whether c3 answers at all" in matter.steps
    assert matter.steps[-1] == "Only if they are gone for good: `ovenbird recover` on c1"
    assert any("g1" in sign for sign in matter.signs)


def test_a_drained_standby_says_which_command_ends_it():
    (matter,) = matters(healthy(drained=frozenset({"g2"})))
    assert matter.steps == ("`ovenbird gateway undrain g2` when the work on it is done",)


def test_a_thousand_routers_with_the_same_trouble_are_one_matter():
    lonely = tuple(router(f"r{number}", active="", gateways=()) for number in range(1000))
    (matter,) = matters(healthy(routers=lonely))
    assert (matter.verdict, len(matter.effects)) == (HealthStatus.DOWN, MAX_SIMILAR + 1)
    assert matter.effects[-1] == f"and {999 - MAX_SIMILAR} more like it"


@given(st.sets(st.sampled_from(["g1", "g2", "n1", "n2"])), st.sets(st.sampled_from(["g1", "g2"])))
def test_no_reason_is_lost(silent: set[str], drained: set[str]) -> None:
    chassis = tuple(replace(one, heartbeat_age_s=99.0) if one.name in silent else one for one in healthy().chassis)
    snapshot = healthy(chassis=chassis, drained=frozenset(drained))
    text = " ".join(text for each in matters(snapshot) for text in (each.title, *each.effects, *each.signs))
    assert [reason.message for reason in evaluate_health(snapshot).reasons if reason.message not in text] == []


def test_a_fence_that_failed_is_told_before_all_that_follows_from_it():
    well = healthy()
    states = {"c1": A, "c2": U}
    views = tuple(
        replace(
            view, is_active_backup=True, members=tuple(replace(one, state=states[one.host]) for one in view.members[:2])
        )
        for view in well.databases
    )
    report = replace(FINE, online=("c1",), offline=("c2",), failed_fencing="c2 at noon: no route")
    northds = tuple(replace(one, age_s=99.0) for one in well.northds[:2])
    found = matters(replace(well, databases=views, pacemaker=report, northds=northds))
    matter = next(each for each in found if each.title == "c2 is off or cut off")
    assert "c2 could not be switched off" in matter.effects[1]


@pytest.mark.parametrize(
    ("reach", "title"),
    [
        (Reach.NO_ANSWER, "n2 is off or cut off"),
        (Reach.REACHABLE, "the agent of n2 is silent"),
        (Reach.REJECTED, "n2 is reachable, but its certificate is rejected"),
    ],
)
def test_a_silent_host_is_diagnosed_by_what_a_connection_to_it_shows(reach: Reach, title: str) -> None:
    seen = replace(chassis("n2", heartbeat_age_s=60.0), contacts={"n2": Contact(reach=reach)})
    assert [one.title for one in matters(seen)] == [title]


def test_a_silent_host_that_others_see_by_bfd_is_not_called_off() -> None:
    seen = replace(chassis("n1", heartbeat_age_s=60.0), contacts={"n1": Contact(reach=Reach.NO_ANSWER)})
    assert [one.title for one in matters(seen)] == ["the agent of n1 is silent"]
