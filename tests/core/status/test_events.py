"""Each state change is reported once with its cause, whichever controller is active. Brief flaps are not reported."""

import json
from collections.abc import Mapping

from ovenbird.model.reports.facts import MEMBER, HostFacts, MemberReport, NorthdState, RepairReport
from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S
from ovenbird.plan.status.events import (
    CONTROLLER,
    DEBOUNCE_S,
    MAX_PER_KIND,
    NORTHD,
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
    reported: ReportedState, now: ReportedState, hosts: Mapping[str, HostView], at_s: float = 0, **since: float
) -> list[str]:
    waiting = {(task, now.holders[task]): seen_s for task, seen_s in since.items()}
    return [each.text for each in changes(reported, now, hosts, waiting, at_s)[0]]


def test_leader_with_the_highest_term_wins_over_a_stale_report():
    hosts = {"c1": HostView(member("leader", 5), 9.0), "c2": HostView(member("leader", 6), 1.0)}
    assert holders_of(hosts) == {"nb": Holder("c2", 6)}


def test_active_northd_needs_a_recent_report():
    active, standby = HostFacts(northd=NorthdState.ACTIVE), HostFacts(northd=NorthdState.STANDBY)
    assert holders_of({"c1": HostView(active, 1.0), "c2": HostView(standby, 1.0)}) == {NORTHD: Holder("c1")}
    assert holders_of({"c1": HostView(active, 7.0), "c2": HostView(active, 1.0)}) == {NORTHD: Holder("c2")}
    assert holders_of({"c1": HostView(active, 1.0), "c2": HostView(active, 1.0)}) == {}, "not settled yet"


def test_first_holder_is_reported_at_once_and_never_repeated():
    now = ReportedState(holders={"nb": Holder("c1", 3), CONTROLLER: Holder("c1", 1)})
    found, reported, _ = changes(ReportedState(), now, NOBODY, {}, 0)
    assert [each.text for each in found] == ["c1 is the leader of nb, term 3", "c1 is the active controller"]
    assert [each.kind for each in found] == ["database.leader", "controller.acting"]
    assert changes(read_reported_state(reported.to_text()), now, NOBODY, {}, 0)[0] == (), (
        "another controller would repeat the event"
    )


def test_election_is_reported_once_its_cause_is_known():
    reported, now = ReportedState(holders={"nb": Holder("c1", 5)}), ReportedState(holders={"nb": Holder("c2", 6)})

    def why(facts: HostFacts, silent_s: float, seen_for_s: float) -> list[str]:
        return texts(reported, now, {"c1": HostView(facts, silent_s)}, at_s=seen_for_s, nb=0)

    assert why(member("leader", 5), 3, 2) == [], "c1 has not reported since"
    assert why(member("leader", 5), HEARTBEAT_DUE_S + 1, 5) == [
        "c2 is the leader of nb, term 6: c1 has stopped reporting"
    ]
    assert why(HostFacts(), 1, 3) == ["c2 is the leader of nb, term 6: the database server on c1 is not responding"]
    assert why(member("follower", 6), 1, 3) == [
        "c2 is the leader of nb, term 6: c1 is up, and either transferred the role or did not respond in time"
    ]
    assert why(member("leader", 5, leaving=True), 3, 0) == ["c2 is the leader of nb, term 6: c1 is shutting down"]
    older = ReportedState(holders={"nb": Holder("c3", 4)})
    assert texts(reported, older, NOBODY) == [], "an older term is not a change"


def test_removed_host_is_not_reported_as_recovered():
    of_g1 = [("disk.bad", "g1"), ("gateway.unfit", "g1 (ext)"), ("gateways.apart", "g1 and g2"), ("host.lost", "g1")]
    before = ReportedState(troubles=dict.fromkeys([*of_g1, ("host.lost", "g2"), ("problem.raised", "Port/vm1")], ""))
    now = ReportedState(members=frozenset({"g2"}))
    found, reported, _ = changes(before, now, NOBODY, dict.fromkeys(before.troubles, 0), DEBOUNCE_S)
    assert [each.kind for each in found] == [*["host.gone"] * len(of_g1), "host.back", "problem.cleared"]
    assert reported.troubles == {}


def test_fault_and_recovery_are_debounced():
    lost, fine = ReportedState(troubles={("host.lost", "g1"): "BFD is down"}), ReportedState()
    reported, waiting = ReportedState(), {}
    for now, at_s, expected in (
        (lost, 0, []),
        (fine, 2, []),  # a BFD session that has just started
        (lost, 2 + DEBOUNCE_S, []),
        (lost, 2 + 2 * DEBOUNCE_S, ["g1 is unreachable: BFD is down"]),
        (fine, 20, []),
        (lost, 22, []),  # it flaps
        (fine, 24, []),
        (fine, 24 + DEBOUNCE_S, ["g1 is reachable again"]),
    ):
        found, reported, waiting = changes(reported, now, NOBODY, waiting, at_s)
        assert [each.text for each in found] == expected, at_s
    assert reported.troubles == {}


def test_thousand_objects_with_the_same_fault_do_not_flood_the_event_log():
    found = limit_per_kind((("problem.raised", f"Router/r{number}"), "no gateway") for number in range(1000))
    assert len(found) == MAX_PER_KIND


def test_invalid_stored_state_reads_as_empty():
    for text in ("", "[]", "{}", '{"holders": 1}', json.dumps({"holders": {"nb": 1}, "troubles": [], "written": 1})):
        assert read_reported_state(text) == ReportedState()


def test_each_repair_is_reported_exactly_once():
    def host_views(*times_ms: int) -> dict[str, HostView]:
        return {"g1": HostView(HostFacts(repairs=tuple(RepairReport(at_ms=at_ms, text="") for at_ms in times_ms)), 1)}

    def new(reported: ReportedState, hosts: Mapping[str, HostView]) -> list[int]:
        return [each.at_ms for each in unreported_repairs(reported.repairs, hosts).get("g1", ())]

    assert new(ReportedState(), host_views(5, 6)) == [5, 6]
    reported = read_reported_state(changes(ReportedState(), ReportedState(), host_views(5, 6), {}, 0)[1].to_text())
    assert new(reported, host_views(5, 6)) == []
    assert new(reported, host_views(5, 6, 7)) == [7]
    assert new(reported, host_views(8, 9)) == [8, 9], "more repairs happened than the agent keeps"
    assert new(reported, host_views(2)) == [2], "its clock was set back"
    assert (
        new(read_reported_state(changes(reported, ReportedState(), host_views(), {}, 0)[1].to_text()), host_views(5, 6))
        == []
    ), "an agent that does not report"


def test_end_of_a_fault_has_its_duration_even_under_another_controller():
    lost, back = ReportedState(troubles={("host.lost", "c2"): "no heartbeat"}), ReportedState()
    _, reported, _ = changes(ReportedState(), lost, NOBODY, {("host.lost", "c2"): 0}, 4, now_ms=1_004_000)
    stored = read_reported_state(reported.to_text())
    (event,), _, _ = changes(stored, back, NOBODY, {("host.lost", "c2"): 50}, 53, now_ms=1_115_000)
    assert event.text == "c2 is reachable again, after 1 min 52 s"
