"""The soak test's checks: each finds its violation, and stays silent in the documented cases."""

import json
import os
from dataclasses import replace
from pathlib import Path as FilePath

import pytest

from ovenbird_lab.drill.soak import run
from ovenbird_lab.drill.soak.checks import (
    Change,
    ReportedLoss,
    Sample,
    Undo,
    Watch,
    check_changes,
    check_limits,
    check_outages,
)
from ovenbird_lab.drill.soak.inspection import Inspection
from ovenbird_lab.drill.soak.paths import Damage, Impact, Path
from ovenbird_lab.drill.soak.repair import Suggestion, suggestions
from ovenbird_lab.drill.soak.replicas import Replicas
from ovenbird_lab.drill.soak.schedule import Step
from ovenbird_lab.drill.soak.site import Site
from ovenbird_lab.drill.soak.timeline import Timeline

SNAT = Path(hosts=frozenset({"n1"}), gateway=True)
EAST_WEST = Path(hosts=frozenset({"n1", "n2"}))
DISTRIBUTED = Path(hosts=frozenset({"n2"}), uplink=True)
NO_QUORUM = {"c1": Impact.OFF, "c2": Impact.MEMBER}


def damage(**impacts):
    return Damage(shape="seven").then(impacts.items())


@pytest.mark.parametrize(
    ("impacts", "flowing"),
    [
        ({}, "snat east-west distributed"),
        (NO_QUORUM, "snat east-west distributed"),
        ({"g1": Impact.OFF, **NO_QUORUM}, "snat east-west distributed"),
        ({"g1": Impact.UPLINK, "c1": Impact.OFF}, "snat east-west distributed"),
        ({"g1": Impact.UPLINK, **NO_QUORUM}, "east-west distributed"),
        ({"g1": Impact.UPLINK, "c1": Impact.PAUSE}, "east-west distributed"),
        ({"g1": Impact.UPLINK | Impact.AGENT}, "east-west distributed"),
        ({"g1": Impact.OFF, "g2": Impact.UPLINK}, "east-west distributed"),
        ({"n2": Impact.UPLINK}, "snat east-west"),
        ({"n2": Impact.OFF}, "snat"),
        ({"n1": Impact.AGENT}, "snat east-west distributed"),
        ({"outside": Impact.UPLINK}, "east-west"),
    ],
)
def test_traffic_must_flow_if_it_has_a_path_and_the_failover_has_what_it_needs(impacts, flowing):
    paths = {"snat": SNAT, "east-west": EAST_WEST, "distributed": DISTRIBUTED}
    assert [name for name, path in paths.items() if damage(**impacts).must_flow(path)] == flowing.split()


@pytest.mark.parametrize(
    ("shape", "off", "must_flow"), [("three", "h2", True), ("three", "h2 h3", False), ("pair", "h2", True)]
)
def test_gateway_without_a_bfd_peer_serves_routers_only_in_a_pair(shape, off, must_flow):
    found = Damage(shape=shape).then((host, Impact.OFF) for host in off.split())
    assert found.must_flow(Path(hosts=frozenset({"h1"}), gateway=True)) == must_flow


def test_host_that_was_off_recovers_only_with_the_central_hosts():
    booted = damage(n1=Impact.OFF, **NO_QUORUM).then(NO_QUORUM.items())
    assert not booted.must_flow(EAST_WEST)
    assert booted.then(()).must_flow(EAST_WEST)


def found(*moments):
    """Return the checks that fail at the last of some (time, fields of the sample)."""
    watch, start = Watch(), Sample(at_s=0, damage=damage(), paths={"snat": SNAT}, replies_s={"snat": 0})
    samples = (replace(start, at_s=at_s, **rest) for at_s, rest in moments)
    return [[one.check for one in (*watch.observe(each), *watch.check_status(each))] for each in samples][-1]


def test_dead_stream_is_a_violation_30_s_after_it_has_a_path():
    assert found((0, {}), (29, {})) == []
    assert found((0, {}), (31, {})) == ["traffic"]
    assert found((0, {}), (31, {"replies_s": {"snat": 10}})) == []
    assert found((0, {"damage": damage(n1=Impact.OFF)}), (20, {}), (49, {})) == []
    assert found((0, {"damage": damage(n1=Impact.OFF)}), (20, {}), (51, {})) == ["traffic"]


def test_recovery_that_the_loss_of_the_quorum_interrupts_is_timed_from_its_return():
    off, no_quorum = {"damage": damage(n1=Impact.OFF)}, {"damage": damage(**NO_QUORUM)}
    interrupted = (0, off), (10, {}), (20, no_quorum), (30, {})
    assert found(*interrupted, (59, {})) == []
    assert found(*interrupted, (61, {})) == ["traffic"]
    assert found((0, {}), (10, no_quorum), (31, no_quorum)) == ["traffic"]  # it was flowing, and must not stop


def test_status_must_not_be_healthy_while_a_stream_is_dead_even_without_a_path():
    off, given_up = ({"damage": damage(n1=impact), "healthy": ["c1"]} for impact in (Impact.OFF, Impact.WORKLOADS))
    assert found((0, off), (29, off)) == []
    assert found((0, off), (31, off)) == ["status"]
    assert found((0, off), (31, {**off, "healthy": []})) == []
    assert found((0, given_up), (31, given_up)) == []


def test_one_reply_to_denied_traffic_is_a_violation():
    assert found((0, {"denied": ["forbidden"]})) == []
    assert found((0, {"denied": ["forbidden"], "replies_s": {"forbidden": 0}})) == ["denied-traffic"]


def test_two_gateways_may_answer_only_briefly_or_without_a_controller():
    both = {"contested": {"172.16.0.200": ["g1", "g2"]}, "damage": damage(g1=Impact.TUNNELS)}
    assert found((0, both), (19, both)) == []
    assert found((0, both), (21, both)) == ["two-gateways"]
    assert found((0, both), (10, {}), (11, both), (21, both)) == []
    documented = {**both, "damage": damage(g1=Impact.TUNNELS, **NO_QUORUM)}
    assert found((0, documented), (21, documented)) == []


CREATE = Change(port="p", is_delete=False, host="c1", sent_s=10, outcome="acked", revision=5)
DELETE = replace(CREATE, is_delete=True, sent_s=20, revision=6)


@pytest.mark.parametrize(
    ("changes", "undo", "may_exist", "may_be_missing"),
    [
        ([], None, False, True),
        ([CREATE], None, True, False),
        ([replace(CREATE, outcome="unknown")], None, True, True),
        ([replace(CREATE, outcome="refused")], None, False, True),
        ([CREATE, DELETE], None, False, True),
        ([CREATE, replace(DELETE, outcome="unknown")], None, True, True),
        ([CREATE, replace(DELETE, outcome="refused")], None, True, False),
        ([CREATE], Undo(after_revision=4), True, True),
        ([CREATE], Undo(after_revision=5), True, False),
        ([CREATE], Undo(until_s=9), True, False),
        ([CREATE], Undo(only_deletes=True), True, False),
        ([CREATE, DELETE], Undo(only_deletes=True), True, True),
    ],
)
def test_final_state_must_follow_from_the_outcomes(changes, undo, may_exist, may_be_missing):
    undos = [undo] if undo else []
    assert (not list(check_changes(changes, undos, {"p"}, {"p": 1}))) is may_exist
    assert (not list(check_changes(changes, undos, set(), {}))) is may_be_missing


@pytest.mark.parametrize("rows", [0, 2])
def test_declared_port_must_be_in_nb_once(rows):
    assert [one.check for one in check_changes([CREATE], [], {"p"}, {"p": rows})] == ["lost-write"]


def test_one_revision_from_two_hosts_is_a_split_brain():
    changes, state = [CREATE, replace(CREATE, port="q", host="c2")], ({"p", "q"}, {"p": 1, "q": 1})
    assert [one.check for one in check_changes(changes, [], *state)] == ["split-brain"]
    assert not list(check_changes(changes, [Undo(forks=True)], *state))


def test_lost_write_is_accepted_only_if_a_member_forgot_data_and_exactly_that_change_is_reported():
    def checks(changes, declared, *named, was_provoked=True):
        loss = ReportedLoss(named=frozenset(named), was_provoked=was_provoked)
        return [one.check for one in check_changes(changes, [], declared, dict.fromkeys(declared, 1), loss)]

    forked = [CREATE, replace(CREATE, port="q", host="c2")]
    assert checks(forked, {"q"}, (5, "p")) == []
    assert checks(forked, {"q"}) == ["lost-write", "split-brain"]
    assert checks(forked, {"q"}, (4, "p")) == ["lost-write", "lost-write", "split-brain"]
    assert checks(forked, {"q"}, (5, "p"), (6, "Router/x")) == ["lost-write"], "nobody made that change"
    assert checks(forked, {"q"}, (5, "p"), was_provoked=False) == ["lost-write", "split-brain"]
    assert checks(forked, {"q"}, (5, "p"), (5, "q")) == ["lost-write"], "q was not lost"
    assert checks([CREATE, DELETE], {"p"}, (6, "p")) == checks([CREATE, DELETE], set(), (5, "p"), (6, "p")) == []
    assert checks([CREATE, DELETE], set(), (6, "p")) == ["lost-write"], "the deletion was not lost"


def survives_round(step, log, *, shape="seven", error=None, received=("other",)):
    """Return whether a round passes although `CREATE` is missing. h1 logs an event, and h2 has `received` ports."""

    def fault(*_):
        if error:
            raise error

    unused = dict.fromkeys(("lab", "testbed", "terminal", "guest", "guest_address", "snapshots"))
    site = Site(shape=shape, timeline=Timeline(FilePath(os.devnull), str), replicas=Replicas(None, ()), **unused)
    site.replicas.note("h2", received)
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(run.FAULTS, step.do, fault)
        run._run_step(site, step)
    assert not list(Inspection(site)._agent_log("h1", json.dumps(log)))
    return not list(check_changes([CREATE], site.undos, (), {}, site.loss))


@pytest.mark.parametrize(
    ("do", "how", "host", "error", "passes"),
    [
        ("disk-reverted", "recent", "c2", None, True),
        ("db-damage", "ovenbird/truncate", "c2", None, True),
        ("disk-reverted", "recent", "n1", None, False),
        ("disk-reverted", "recent", "c2", OSError("skipped"), False),
        ("db-damage", "sb/truncate", "c2", None, False),
        ("db-damage", "ovenbird/delete", "c2", None, False),
        ("kill", "ovenbird", "c2", None, False),
    ],
)
def test_loss_needs_an_effective_fault_on_a_member_of_its_database(do, how, host, error, passes):
    log = {"event": "changes.lost", "text": "", "is_recorded": True, "revisions": {"5": ["Port/p"]}}
    assert survives_round(Step(do=do, how=how, host=host), log, error=error) is passes


def test_pair_may_lose_only_what_the_survivor_of_a_fault_had_not_received():
    log = {"event": "changes.lost", "text": "", "at": "2026-01-01T00:00:00+00:00"}
    for step, event in ((Step(do="power-off", host="h1"), log), (Step(do="disk-reverted", how="first", host="h1"), {})):
        assert survives_round(step, event, shape="pair")
        assert not survives_round(step, event, shape="pair", received=("p",))
    assert not survives_round(Step(do="kill", how="northd", host="h1"), log, shape="pair")


def test_deletion_that_the_survivor_has_received_must_stay():
    replicas = Replicas(None, ())
    for ports in ({"p", "q"}, ()):
        replicas.note("c1", ports)
    assert replicas.undo_beyond("c1").covers(DELETE)
    replicas.note("c1", {"q"})
    assert not replicas.undo_beyond("c1").covers(DELETE)


def test_usage_above_a_limit_is_reported_with_its_subject():
    (violation,) = check_limits({("agent on h1", "descriptors"): 501, ("agent on h2", "descriptors"): 500})
    assert (violation.check, "agent on h1" in violation.message) == ("growth", True)


def test_operator_runs_only_the_commands_that_repair_a_host_that_is_on():
    steps = [
        "Run `ping 10.0.0.2` to check whether it is reachable",
        "Only if it is permanently lost: run `ovenbird host remove h2`",
        "Run `ovenbird gateway list` to see the state of each gateway",
        "Run `ovenbird gateway undrain g1` when the maintenance is finished",
        "On h2, run `systemctl restart ovenbird`; this does not interrupt its workloads or routers",
        "Run `ovenbird host add h3` on a central host, then `ovenbird join TOKEN --replace-ca` on h3",
    ]
    assert list(suggestions(steps)) == [
        Suggestion("", ("ovenbird", "gateway", "undrain", "g1")),
        Suggestion("h2", ("systemctl", "restart", "ovenbird")),
        Suggestion("h3", ("ovenbird", "join", "TOKEN", "--replace-ca")),
    ]


def test_recovery_is_followed_only_if_the_operator_erased_the_host():
    steps = ["Only if that data is permanently lost: run `ovenbird db recover --without h1` on h2"]
    assert not list(suggestions(steps, ["h3"]))
    assert list(suggestions(steps, ["h1"])) == [Suggestion("h2", ("ovenbird", "db", "recover", "--without", "h1"))]


def test_outage_may_exceed_that_of_stock_ovn_by_one_detection_time():
    assert not list(check_outages([5600, 9000, 5000], [5000, 5000, 5000], 600))
    assert [one.check for one in check_outages([5700, 9000, 5000], [5000, 5000, 8000], 600)] == ["worse-than-stock"]
