"""Diagnoses: all reasons caused by one failed host become one diagnosis, and no reason is dropped."""

import re
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.cache import CHECKOUT
from tests.core.status.health_support import (
    DEAD_G1,
    TRIGGERS,
    A,
    D,
    F,
    L,
    U,
    chassis,
    database,
    healthy,
    router,
    with_bfd,
)
from tests.core.status.pacemaker_support import FINE

from ovenbird.model.cluster import Host, Role
from ovenbird.model.reports.facts import HostFacts, Withheld
from ovenbird.model.reports.sections import TunnelsReport
from ovenbird.plan.pacemaker.promotion import PromotionBlocker
from ovenbird.plan.pacemaker.report import FailedFencing
from ovenbird.plan.status.assessment import evaluate_health
from ovenbird.plan.status.observation import Contact, Northd, Reach, Report, Snapshot
from ovenbird.plan.status.reason import HealthStatus, degraded
from ovenbird.plan.status.rules.networks import without_management
from ovenbird.plan.status.views.advice import MAX_SIMILAR, Diagnosis, advise
from ovenbird.plan.status.views.conditions import Conditions

ADDRESSES = {"g1": "10.0.0.11", "c3": "10.0.0.3"}


def diagnoses(snapshot: Snapshot) -> tuple[Diagnosis, ...]:
    return advise(snapshot, evaluate_health(snapshot), ADDRESSES)


def test_healthy_cluster_has_no_diagnosis():
    assert diagnoses(healthy()) == ()


def test_two_active_gateways_come_before_the_failure_that_has_caused_them():
    snapshot = with_bfd(**DEAD_G1)
    twice = degraded("address.duplicate_gateway", "r1", "a second gateway is active").explained_by("g2", "g1")
    health = evaluate_health(snapshot)
    found = advise(snapshot, replace(health, reasons=(*health.reasons, twice)), ADDRESSES)
    assert [one.title for one in found] == [twice.message, "g1 is down or unreachable"]


def test_failed_gateway_is_one_diagnosis_with_impact_and_commands():
    (diagnosis,) = diagnoses(with_bfd(**DEAD_G1))
    assert diagnosis.title == "g1 is down or unreachable"
    assert "`ping 10.0.0.11`" in diagnosis.steps[0]
    assert "`ovenbird host remove g1`" in diagnosis.steps[-1]
    assert any("r1" in effect for effect in diagnosis.effects), diagnosis
    assert diagnosis.signs


def test_failed_central_host_reports_remaining_failure_tolerance():
    views = tuple(database(name, (L, F, U)) for name in ("nb", "sb", "ovenbird"))
    northds = (*healthy().northds[:2], Northd(host="c3", why="silent"))
    (diagnosis,) = diagnoses(healthy(databases=views, northds=northds))
    assert diagnosis.title == "c3 is down or unreachable"
    assert diagnosis.effects == ("2 of 3 central hosts are serving the databases; one more failure blocks all changes",)
    assert "`ovenbird host replace c3 NEW`" in diagnosis.steps[-1]


def test_central_host_whose_agent_still_reports_is_not_called_down():
    views = tuple(database(name, (L, F, U)) for name in ("nb", "sb", "ovenbird"))
    northds = (*healthy().northds[:2], replace(healthy().northds[2], age_s=2.0))
    assert not any("is down" in diagnosis.title for diagnosis in diagnoses(healthy(databases=views, northds=northds)))


def test_diagnosis_warns_that_a_failed_host_may_have_newer_data():
    """An operator who misses this warning loses the changes that only that host has."""
    views = tuple(
        replace(database(name, (A, U)), is_active_backup=True, promotion_blocker=PromotionBlocker.waiting_for(["c2"]))
        for name in ("nb", "sb", "ovenbird")
    )
    northds = (healthy().northds[0], Northd(host="c2", why="silent"))
    (diagnosis, *_) = diagnoses(healthy(databases=views, northds=northds))
    assert diagnosis.title == "c2 is down or unreachable"
    assert diagnosis.steps[-1].startswith("c1 cannot be promoted: c2 may have newer data")


def test_standby_whose_peer_was_reinstalled_suggests_recovery():
    views = tuple(
        replace(database(name, (D, A)), is_active_backup=True, promotion_blocker=PromotionBlocker.waiting_for(["c2"]))
        for name in ("nb", "sb", "ovenbird")
    )
    (diagnosis, *_) = diagnoses(healthy(databases=views))
    assert diagnosis.steps[0].endswith("permanently lost: run `ovenbird db recover --without c2` on c1")


@pytest.mark.parametrize(
    ("states", "rejected", "is_pair", "blamed"),
    [
        ((A, U), ["c2"], True, "c1"),
        ((D, U, U), ["c2", "c3"], False, "c1"),
        ((D, U, U), ["c2"], False, "c2"),
        ((L, F, U), ["c3"], False, "c3"),
    ],
)
def test_the_host_with_the_old_ca_is_told_to_rejoin(states, rejected, is_pair, blamed):
    views = tuple(replace(database(name, states), is_active_backup=is_pair) for name in ("nb", "sb", "ovenbird"))
    names = [f"c{number + 1}" for number in range(len(states))]
    hosts = tuple(Host(name=name, address="", roles=frozenset({Role.CENTRAL})) for name in names)
    contacts = dict.fromkeys(rejected, Contact(reach=Reach.REJECTED, has_other_ca=True))
    found = diagnoses(healthy(databases=views, hosts=hosts, contacts=contacts))
    assert [step[-2:] for one in found for step in one.steps if "--replace-ca" in step] == [blamed]


def test_quorum_loss_is_one_diagnosis_that_names_the_hosts_to_restore():
    views = tuple(database(name, (D, U, U)) for name in ("nb", "sb", "ovenbird"))
    chassis = tuple(replace(one, heartbeat_age_s=99.0) for one in healthy().chassis)
    (diagnosis,) = diagnoses(healthy(databases=views, chassis=chassis, routers=None))
    assert (diagnosis.verdict, diagnosis.title) == (HealthStatus.DOWN, "nb, sb, ovenbird have no quorum")
    assert diagnosis.steps[0].startswith("Bring back one of these hosts: c2, c3")
    assert "Run `ping 10.0.0.3` to check whether c3 is reachable" in diagnosis.steps
    assert diagnosis.steps[-1] == "Only if they are permanently lost: run `ovenbird db recover` on c1"
    assert any("g1" in sign for sign in diagnosis.signs)


@pytest.mark.parametrize("lost", ["nb", "sb"])
def test_quorum_loss_refers_to_what_stops_and_warns_of_restarts_only_without_sb(lost):
    views = tuple(database(name, (D, U, U)) if name == lost else database(name) for name in ("nb", "sb", "ovenbird"))
    effects = " ".join(diagnoses(healthy(databases=views))[0].effects)
    assert "databases-down" in effects
    assert ("a compute host that reboots" in effects) == (lost == "sb")


@pytest.mark.parametrize(("states", "may_recover"), [((D, U, U), True), ((D, A, U), False), ((A, A, A), False)])
def test_recovery_is_suggested_only_if_the_hosts_that_answer_are_no_quorum(states, may_recover):
    databases = tuple(database(name, states) for name in ("nb", "sb", "ovenbird"))
    first = diagnoses(healthy(databases=databases))[0]
    assert ("db recover" in " ".join(first.steps)) == may_recover


def test_drained_standby_suggests_undrain():
    (diagnosis,) = diagnoses(healthy(drained=frozenset({"g2"})))
    assert diagnosis.steps == ("Run `ovenbird gateway undrain g2` when the maintenance is finished",)


def test_thousand_routers_with_the_same_fault_are_one_diagnosis():
    lonely = tuple(router(f"r{number}", active="", gateways=()) for number in range(1000))
    (diagnosis,) = diagnoses(healthy(routers=lonely))
    assert (diagnosis.verdict, len(diagnosis.effects)) == (HealthStatus.DOWN, MAX_SIMILAR + 1)
    assert diagnosis.effects[-1] == f"and {999 - MAX_SIMILAR} more of the same kind"


@given(st.sets(st.sampled_from(["g1", "g2", "n1", "n2"])), st.sets(st.sampled_from(["g1", "g2"])))
def test_no_reason_is_dropped(silent: set[str], drained: set[str]) -> None:
    chassis = tuple(replace(one, heartbeat_age_s=99.0) if one.name in silent else one for one in healthy().chassis)
    snapshot = healthy(chassis=chassis, drained=frozenset(drained))
    text = " ".join(text for each in diagnoses(snapshot) for text in (each.title, *each.effects, *each.signs))
    assert [reason.message for reason in evaluate_health(snapshot).reasons if reason.message not in text] == []


def test_fencing_failure_is_listed_before_its_consequences():
    base = healthy()
    states = {"c1": A, "c2": U}
    views = tuple(
        replace(
            view, is_active_backup=True, members=tuple(replace(one, state=states[one.host]) for one in view.members[:2])
        )
        for view in base.databases
    )
    report = replace(
        FINE,
        online=("c1",),
        offline=("c2",),
        failed_fencing=FailedFencing(host="c2", completed="noon", reason="no route"),
    )
    northds = tuple(replace(one, age_s=99.0) for one in base.northds[:2])
    found = diagnoses(replace(base, databases=views, pacemaker=report, northds=northds))
    diagnosis = next(each for each in found if each.title == "c2 is down or unreachable")
    assert "fencing c2 failed" in diagnosis.effects[1]


@pytest.mark.parametrize(
    ("reach", "title"),
    [
        (Reach.NO_ANSWER, "n2 is down or unreachable"),
        (Reach.REACHABLE, "the agent on n2 is not reporting"),
        (Reach.REJECTED, "n2 is reachable, but its certificate is rejected"),
    ],
)
def test_unresponsive_host_is_diagnosed_by_a_connection_attempt(reach: Reach, title: str) -> None:
    seen = replace(chassis("n2", heartbeat_age_s=60.0), contacts={"n2": Contact(reach=reach)})
    assert [one.title for one in diagnoses(seen)] == [title]


def test_unresponsive_host_with_bfd_up_is_not_called_down() -> None:
    seen = replace(chassis("n1", heartbeat_age_s=60.0), contacts={"n1": Contact(reach=Reach.NO_ANSWER)})
    assert [one.title for one in diagnoses(seen)] == ["the agent on n1 is not reporting"]
    assert diagnoses(seen)[0].repair is None, "a restart of the agent does not help against dropped packets"


def test_silent_agent_of_a_dedicated_central_host_is_named_with_its_repair() -> None:
    (diagnosis,) = diagnoses(healthy(northds=(*healthy().northds[:2], Northd(host="c3", age_s=20.0))))
    assert diagnosis.title == "the agent on c3 is not reporting"
    assert (diagnosis.repair.host, diagnosis.repair.command) == ("c3", "systemctl restart ovenbird")


def cut_off(states, *names: str) -> Snapshot:
    """Return a cluster in which these hosts answer only on the tunnel network."""
    base, roles = healthy(), frozenset({Role.COMPUTE})
    return replace(
        base,
        hosts=tuple(Host(name=name, address="10.0.0.9", tunnel_address="10.1.0.9", roles=roles) for name in names),
        contacts=dict.fromkeys(names, Contact(reach=Reach.NO_ANSWER, answers_on_tunnel_network=True)),
        databases=tuple(database(name, states) for name in ("nb", "sb", "ovenbird")),
        chassis=tuple(replace(one, heartbeat_age_s=99.0) if one.name in names else one for one in base.chassis),
    )


@pytest.mark.parametrize(
    ("states", "names"),
    [((L, F, F), ["g1", "n1"]), ((L, F, U), ["c3", "n1"]), ((D, U, U), ["c2", "c3"]), ((U, U, U), ["c2", "c3", "g1"])],
)
def test_loss_of_the_management_network_is_one_diagnosis_and_no_host_is_down(states, names):
    snapshot = cut_off(states, *names)
    (diagnosis,) = diagnoses(snapshot)
    assert f"the management network between c1 and {', '.join(names)} has failed" in diagnosis.title
    conditions = Conditions(snapshot, evaluate_health(snapshot))
    assert {conditions.host(name).note for name in names} == {"cut off from the management network"}


@pytest.mark.parametrize("contacts", [{}, {"c3": Contact(reach=Reach.NO_ANSWER)}], ids=["not-probed", "probed"])
def test_central_host_with_a_tunnel_network_is_down_only_if_it_does_not_answer_there_either(contacts):
    northds = (*healthy().northds[:2], Northd(host="c3", age_s=7.0))
    snapshot = replace(cut_off((L, F, U), "c3"), contacts=contacts, northds=northds)
    assert any("c3 is down" in diagnosis.title for diagnosis in diagnoses(snapshot)) == bool(contacts)


@pytest.mark.parametrize(("reporting", "expected"), [(["n1"], ["g1"]), (["n1", "g1"], [])])
def test_tunnel_probes_of_other_hosts_count_only_when_they_have_had_time_to_miss_a_host(reporting, expected):
    report = Report(facts=HostFacts(tunnels=TunnelsReport(silent=())), host_now_s=100.0)
    contacts, reports = {"g1": Contact(reach=Reach.NO_ANSWER)}, dict.fromkeys(reporting, report)
    assert without_management(replace(cut_off((L, F, F), "g1"), contacts=contacts, reports=reports)) == expected


def test_what_cannot_be_read_is_listed_under_the_database_that_does_not_respond():
    views = (database("nb"), database("sb", (L, A, F)), database("ovenbird"))
    unknown = tuple(replace(one, registered=None) for one in healthy().chassis)
    found = diagnoses(healthy(databases=views, chassis=unknown, routers=None))
    assert all(diagnosis.title.startswith("sb: ") for diagnosis in found)
    assert len(found[0].signs) == len(unknown) + 1


def test_router_with_the_name_of_a_failed_host_is_not_its_symptom():
    snapshot = replace(chassis("n2", heartbeat_age_s=60.0), routers=(router("n2", active="", gateways=()),))
    assert len(diagnoses(snapshot)) == 2


@pytest.mark.parametrize(
    ("states", "command"), [((A, A, A), "systemctl start ovenbird-ovenbird_db"), ((A, L, F), "ovenbird resume")]
)
def test_resume_is_advised_only_if_its_database_works(states, command):
    views = tuple(database(name, states) for name in ("nb", "sb", "ovenbird"))
    paused = {"c1": {"ovenbird_db": Withheld(why="the cluster is paused", is_paused=True)}}
    (diagnosis,) = diagnoses(healthy(databases=views, withheld=paused))
    assert diagnosis.repair.command == command


def test_full_disk_is_one_diagnosis_that_names_both_directories():
    directories = {"ovenbird_db": "/var/lib/ovenbird", "ovnnb_db": "/var/lib/ovn"}
    withheld = {name: Withheld(why=f"{path} is full", hint=f"free {path}") for name, path in directories.items()}
    (diagnosis,) = diagnoses(healthy(withheld={"c3": withheld}))
    assert "/var/lib/ovenbird is full" in diagnosis.title
    assert "/var/lib/ovn is full" in diagnosis.effects[0]


@pytest.mark.parametrize("rule", TRIGGERS)
def test_repair_is_printed_and_gives_up_nothing(rule):
    for diagnosis in diagnoses(TRIGGERS[rule][0]):
        if diagnosis.repair:
            (step, *_) = (step for step in diagnosis.steps if f"`{diagnosis.repair.command}`" in step)
            assert not step.startswith("Only if")


def test_patterns_for_units_have_their_suffix():
    """systemctl adds `.service` to a name, but not to a pattern, which then matches nothing and succeeds."""
    files = (*CHECKOUT.glob("src/**/*.py"), *CHECKOUT.glob("docs/**/*.md"))
    assert [file for file in files if re.search(r"ovenbird-\*_db(?!\.service)", file.read_text())] == []
