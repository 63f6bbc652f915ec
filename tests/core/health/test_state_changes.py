"""Each change of state is told once, with its cause, whoever tells it; what comes and goes is not."""

from __future__ import annotations

import json
from collections.abc import Mapping

from ovenbird.model.facts import MEMBER, HostFacts, MemberReport, NorthdState, RepairReport
from ovenbird.plan.health.state_changes import (
    CONTROLLER,
    DEBOUNCE_S,
    MAX_PER_KIND,
    NORTHD,
    REPORT_TIMEOUT_S,
    Holder,
    HostView,
    ReportedState,
    changes,
    holders_of,
    limit_per_kind,
    read_reported_state,
    unreported_repairs,
)

NOBODY: Mapping[str, HostView] = {}


def member(role: str, term: int, **more: object) -> HostFacts:
    return HostFacts(databases={"nb": MemberReport(status=MEMBER, role=role, term=term)}, **more)  # type: ignore[arg-type]


def texts(
    told: ReportedState, now: ReportedState, hosts: Mapping[str, HostView], at_s: float = 0, **since: float
) -> list[str]:
    waiting = {(task, now.holders[task]): seen_s for task, seen_s in since.items()}
    return [each.text for each in changes(told, now, hosts, waiting, at_s)[0]]


def test_who_is_dead_goes_on_saying_that_it_leads_and_is_not_believed():
    hosts = {"c1": HostView(member("leader", 5), 9.0), "c2": HostView(member("leader", 6), 1.0)}
    assert holders_of(hosts) == {"nb": Holder("c2", 6)}


def test_the_active_northd_is_that_of_a_host_that_is_heard():
    active, standby = HostFacts(northd=NorthdState.ACTIVE), HostFacts(northd=NorthdState.STANDBY)
    assert holders_of({"c1": HostView(active, 1.0), "c2": HostView(standby, 1.0)}) == {NORTHD: Holder("c1")}
    assert holders_of({"c1": HostView(active, 7.0), "c2": HostView(active, 1.0)}) == {NORTHD: Holder("c2")}
    assert holders_of({"c1": HostView(active, 1.0), "c2": HostView(active, 1.0)}) == {}, "not settled yet"


def test_a_first_holder_is_told_at_once_and_the_same_state_never_again():
    now = ReportedState(holders={"nb": Holder("c1", 3), CONTROLLER: Holder("c1", 1)})
    found, told, _ = changes(ReportedState(), now, NOBODY, {}, 0)
    assert [each.text for each in found] == ["c1 leads nb, term 3", "c1 acts as controller"]
    assert [each.kind for each in found] == ["database.leader", "controller.acting"]
    assert changes(read_reported_state(told.to_text()), now, NOBODY, {}, 0)[0] == (), (
        "another controller would tell it again"
    )


def test_an_election_is_told_once_its_cause_can_be_known():
    told, now = ReportedState(holders={"nb": Holder("c1", 5)}), ReportedState(holders={"nb": Holder("c2", 6)})

    def why(facts: HostFacts, silent_s: float, seen_for_s: float) -> list[str]:
        return texts(told, now, {"c1": HostView(facts, silent_s)}, at_s=seen_for_s, nb=0)

    assert why(member("leader", 5), 3, 2) == [], "c1 has said nothing since"
    assert why(member("leader", 5), REPORT_TIMEOUT_S + 1, 5) == ["c2 leads nb, term 6: c1 is not heard any more"]
    assert why(HostFacts(), 1, 3) == ["c2 leads nb, term 6: the server of c1 does not answer"]
    assert why(member("follower", 6), 1, 3) == [
        "c2 leads nb, term 6: c1 lives, and has handed it on or did not answer in time"
    ]
    assert why(member("leader", 5, leaving=True), 3, 0) == ["c2 leads nb, term 6: c1 is being switched off"]
    older = ReportedState(holders={"nb": Holder("c3", 4)})
    assert texts(told, older, NOBODY) == [], "an older term is no news"


def test_a_removed_host_is_not_reported_as_recovered():
    of_g1 = [("disk.bad", "g1"), ("gateway.unfit", "g1 (ext)"), ("gateways.apart", "g1 and g2"), ("host.lost", "g1")]
    before = ReportedState(troubles=dict.fromkeys([*of_g1, ("host.lost", "g2"), ("problem.raised", "Port/vm1")], ""))
    now = ReportedState(members=frozenset({"g2"}))
    found, told, _ = changes(before, now, NOBODY, dict.fromkeys(before.troubles, 0), DEBOUNCE_S)
    assert [each.kind for each in found] == [*["host.gone"] * len(of_g1), "host.back", "problem.cleared"]
    assert told.troubles == {}


def test_trouble_and_its_end_are_told_when_they_last():
    lost, fine = ReportedState(troubles={("host.lost", "g1"): "its peers hear it no more"}), ReportedState()
    told, waiting = ReportedState(), {}
    for now, at_s, expected in (
        (lost, 0, []),
        (fine, 2, []),  # a session of BFD that has just begun
        (lost, 2 + DEBOUNCE_S, []),
        (lost, 2 + 2 * DEBOUNCE_S, ["g1 is lost: its peers hear it no more"]),
        (fine, 20, []),
        (lost, 22, []),  # it flaps
        (fine, 24, []),
        (fine, 24 + DEBOUNCE_S, ["g1 is back"]),
    ):
        found, told, waiting = changes(told, now, NOBODY, waiting, at_s)
        assert [each.text for each in found] == expected, at_s
    assert told.troubles == {}


def test_a_thousand_objects_with_the_same_trouble_do_not_fill_the_journal():
    found = limit_per_kind((("problem.raised", f"Router/r{number}"), "no gateway") for number in range(1000))
    assert len(found) == MAX_PER_KIND


def test_what_cannot_be_read_was_not_told():
    for text in ("", "[]", "{}", '{"holders": 1}', json.dumps({"holders": {"nb": 1}, "troubles": [], "written": 1})):
        assert read_reported_state(text) == ReportedState()


def test_what_an_agent_has_put_right_is_told_once_and_nothing_is_passed_over():
    def sight(*times_ms: int) -> dict[str, HostView]:
        return {"g1": HostView(HostFacts(repairs=tuple(RepairReport(at_ms=at_ms, text="") for at_ms in times_ms)), 1)}

    def new(told: ReportedState, hosts: Mapping[str, HostView]) -> list[int]:
        return [each.at_ms for each in unreported_repairs(told.repairs, hosts).get("g1", ())]

    assert new(ReportedState(), sight(5, 6)) == [5, 6]
    told = read_reported_state(changes(ReportedState(), ReportedState(), sight(5, 6), {}, 0)[1].to_text())
    assert new(told, sight(5, 6)) == []
    assert new(told, sight(5, 6, 7)) == [7]
    assert new(told, sight(8, 9)) == [8, 9], "more happened than is kept"
    assert new(told, sight(2)) == [2], "its clock was set back"
    assert new(read_reported_state(changes(told, ReportedState(), sight(), {}, 0)[1].to_text()), sight(5, 6)) == [], (
        "a silent agent"
    )
