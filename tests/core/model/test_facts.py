"""Invalid values in one host's report count as unknown. No reader fails, and other hosts' reports still count."""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from tests.controller_bench import CLUSTER
from tests.core.odd_facts import FACTS, MAC, NOW_S, ODD_TEXTS, TOO_DEEP, USUAL_ODDITIES, json_paths, with_odd

from ovenbird.controller.events import Events
from ovenbird.controller.gateways.foreign_ports import ForeignPorts
from ovenbird.controller.gateways.health import GatewayHealth, gateway_measurements
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.records.active_report import problems_in
from ovenbird.controller.store.records import read_node
from ovenbird.controller.store.store import Store
from ovenbird.model import untrusted_json
from ovenbird.model.cluster import Database
from ovenbird.model.reports.facts import NO_FACTS, CheckResult, ClaimReport, HostFacts, State, read_facts
from ovenbird.model.reports.sections import Flap
from ovenbird.plan.gateways import decision
from ovenbird.plan.gateways.bfd_timers import bfd_timers, warnings
from ovenbird.plan.gateways.health.partition import chassis_states
from ovenbird.plan.gateways.snapshot import workload_hop_state
from ovenbird.plan.status.impact.outage_estimate import FailoverEvidence, estimate

ROW: Mapping[str, Any] = {
    "address": "192.0.2.11",
    "roles": frozenset({"gateway"}),
    "physnets": frozenset({"ext"}),
    "boot_id": "b",
    "heartbeat_s": NOW_S,
}


class Synced(Store):
    """A store that never connects. Its state is what the test feeds it."""

    synced = True  # type: ignore[assignment]


def parsed(facts: Mapping[str, Any]) -> HostFacts:
    return read_facts(json.dumps(facts))


def row(name: str, facts: str) -> Mapping[str, Any]:
    return {**ROW, "name": name, "facts": facts}


EVENTS = Events("c1")
STORE = Synced(CLUSTER, EVENTS)
STORE.state.feed(("Node", None, row(name, json.dumps(FACTS))) for name in ("c1", "g1", "g2", "h1"))
FOREIGN = ForeignPorts(STORE, NbWatch(CLUSTER, EVENTS), dict)
SIGHT = GatewayView("c1", STORE, SbWatch(CLUSTER, EVENTS), lambda _name: 0.0, foreign=FOREIGN, bound=lambda: None)
"""A controller's view of healthy hosts. The tests change the report of g1."""


@given(ODD_TEXTS)
def test_arbitrary_report_breaks_no_reader_and_does_not_affect_other_hosts(facts: str) -> None:
    run_all_readers(facts)


def test_common_invalid_values_in_any_field_break_no_reader() -> None:
    for place in json_paths():
        for odd in USUAL_ODDITIES:
            run_all_readers(with_odd(place, odd))


def run_all_readers(facts: str) -> None:
    """Run every reader of host reports on this report of g1, and check their results for the other hosts."""
    STORE.state.feed([("Node", row("g1", ""), row("g1", facts))])
    seen, nodes = SIGHT, STORE.state.nodes
    assert {host: strain.waited_ms for host, strain in seen.cpu_pressure().items()} | {"g1": 0} == {
        "c1": 75,
        "g1": 0,
        "g2": 75,
        "h1": 75,
    }
    assert "BFD between g2 and h1 flapped" in dict(warnings(CLUSTER, seen.cpu_pressure(), NOW_S))["g2"]
    assert bfd_timers(CLUSTER, seen.cpu_pressure(), NOW_S).detect_ms <= 4 * CLUSTER.bfd.detect_ms
    snapshot = seen.snapshot()
    assert {host.name: host.bfd for host in chassis_states(snapshot)}["h1"] == {"g2": True, "h1": False}
    state, _ = decision.decide(decision.State(), snapshot, 0.0)
    seen.state, _ = decision.decide(state, snapshot, 10.0)
    assert gateway_measurements(CLUSTER, nodes, NOW_S)[1].physnets["ext"]["uplink"].evidence == "eth1: no carrier"
    acting = nodes["g1"].facts.acting
    problems_in(acting)
    GatewayHealth(STORE, seen).failed_checks(acting.unfit if acting else {})
    fresh = {name: replace(report, age_s=0.0) for name, report in snapshot.reports.items()}
    assert workload_hop_state(replace(snapshot, reports=fresh), (), "vm1") is State.OK
    report = nodes["g1"].facts
    assert read_facts(report.to_text()) == report
    claim, released_ms = report.outside.claims.get(MAC), report.outside.released.get(MAC)
    for cause in ("failover", "drain", "preempted"):
        when = {"at_ms": 1000 * NOW_S, "before": "g2", "cause": cause, "detect_ms": 600}
        found = estimate(FailoverEvidence(claim=claim, released_ms=released_ms, **when))  # type: ignore[arg-type]
        assert untrusted_json.read_object(json.dumps(found.to_json())) == found.to_json()


@pytest.mark.parametrize("text", ["", "null", "[1]", "{", "NaN", TOO_DEEP, '{"a": ' * 100_000])
def test_text_that_is_not_an_object_gives_an_empty_report(text: str) -> None:
    assert read_node(row("g1", text)).facts == NO_FACTS


def test_unusable_values_are_dropped_and_the_rest_is_kept() -> None:
    text = f'{{"a": NaN, "b": [1, Infinity, {2**70}, 2], "c": {{"d": -1e999}}, "e": "\\ud800", "f": true, "g": null}}'
    assert untrusted_json.read_object(text) == {"b": [1, 2], "c": {}, "e": "\ufffd", "f": True, "g": None}
    deep = untrusted_json.read_object('{"a": ' * 50 + "1" + "}" * 50)
    assert str(deep).count("a") == untrusted_json.MAX_DEPTH - 1


def test_invalid_flap_is_dropped_and_the_others_are_kept() -> None:
    good = {"peer": "h1", "at_s": NOW_S, "waited_ms": 150}
    odd: list[Any] = [
        {**good, "at_s": "x"}, {**good, "at_s": True}, {**good, "waited_ms": -5}, {**good, "peer": None}, [], "flap",
    ]  # fmt: skip
    strain = parsed({"strain": {"waited_ms": "75", "flaps": [*odd, good]}}).strain
    assert (strain.waited_ms, strain.flaps) == (0, (Flap(peer="h1", at_s=NOW_S, waited_ms=150),))


def test_absurd_scheduling_delay_does_not_slow_bfd_beyond_the_limit() -> None:
    strain = parsed({"strain": {"waited_ms": 10**12}}).strain
    assert bfd_timers(CLUSTER, {"g1": strain}, NOW_S).detect_ms <= 4 * CLUSTER.bfd.detect_ms


def test_booleans_are_not_numbers() -> None:
    assert parsed({"databases": {"nb": {"term": True}, "sb": {"term": 4}}}).terms == {Database.SB: 4}
    assert parsed({"outside": {"released": {"a": True, "b": 5}}}).outside.released == {"b": 5}


def test_claim_keeps_its_valid_fields() -> None:
    claim = {"taken_ms": "now", "state": "lost", "answered_ms": 8, "lost": {"g1": -1, "g2": 4}, "address": "172.16.0.1"}
    found = parsed({"outside": {"claims": {MAC: claim, "b": 7}}}).outside.claims
    assert found == {MAC: ClaimReport(answered_ms=8, lost={"g2": 4}, address="172.16.0.1")}


def test_host_wide_findings_apply_to_every_physnet() -> None:
    fitness = {"host": {"bridge": {"state": "ok"}}, "physnets": {"ext": {"uplink": {"state": "fine"}}, "lab": 3}}
    assert parsed({"fitness": fitness}).fitness.by_physnet() == {
        "ext": {"bridge": CheckResult(State.OK), "uplink": CheckResult(State.UNKNOWN)}
    }


def test_report_of_the_first_version_round_trips() -> None:
    written = json.loads(parsed(FACTS).to_text())
    assert FACTS["databases"]["nb"].items() <= written.pop("databases")["nb"].items()
    assert (
        written.pop("leaving") is written.pop("reads_tunnel_address") is False
    )  # fields that the first version ignores
    assert written.pop("reads_router_failover") is written.pop("reads_ipsec") is False
    assert written.pop("reads_move_on_loss") is written.pop("is_offloaded") is written.pop("is_isolated") is False
    assert [session.pop("flaps") for session in written["bfd"]] == [0, 0]
    assert (written.pop("ignores_cluster_file"), written["southbound"].pop("failed_peer")) == (False, "")
    assert written == {section: facts for section, facts in FACTS.items() if section != "databases"}


def test_unknown_values_are_written_as_the_first_version_expects() -> None:
    facts = {"daemons": {"ovn-northd": {"pid": 7, "alive": "unknown"}}, "held": "unknown"}
    known = parsed(facts)
    assert (known.held, known.daemons["ovn-northd"].alive) == (None, None)
    assert facts.items() <= json.loads(known.to_text()).items()
    assert parsed({}).held is False
