"""A drill fails if a stream is dead for more than 30 s while the status is HEALTHY."""

from dataclasses import replace

import pytest
from tests.core.run_records import DRILL, FAULT_MS, at, event, record, stream

from ovenbird_lab.drill.catalogue.all import DRILLS
from ovenbird_lab.drill.judge.invariants import HEALTHY_MEANS_TRAFFIC, check, unproven
from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.record.record import STATUS_SAMPLED

END_MS = 80_000


def outage(dead_s, samples, *, kind="icmp", answer_s=0.1, **meta):
    """Return a run with one outage. `samples` maps seconds since its start to the health status."""
    dead = stream("snat", (FAULT_MS, FAULT_MS + dead_s * 1000), kind=kind, end_ms=END_MS, spacing_ms=40)
    made = record(dead, ended_ns=at(END_MS), **meta)
    times = {FAULT_MS + second * 1000: verdict for second, verdict in samples.items()}
    events = [
        event(ms, STATUS_SAMPLED, "status", "", verdict=verdict, answered_ns=at(ms + answer_s * 1000))
        for ms, verdict in times.items()
    ]
    return replace(made, timeline=[*made.timeline, *events])


@pytest.mark.parametrize(
    ("dead_s", "samples", "violations"),
    [
        (40, {15: "healthy", 31: "healthy", 35: "healthy"}, 1),
        (200, {31: "healthy"}, 1),  # until the run ends
        (40, {15: "healthy", 29: "healthy", 31: "degraded"}, 0),
        (40, {15: "healthy", 31: "healthy", 33: "degraded"}, 1),  # too late
        (29, {15: "healthy", 31: "healthy"}, 0),
        (40, {15: "down", 41: "healthy"}, 0),
        (40, {15: "", 31: ""}, 0),  # no API responded
        (40, {15: "healthy", 23: "degraded", 31: "healthy"}, 1),  # an unrelated alarm
        (
            40,
            {15: "degraded", 35: "degraded", 36: "healthy", 39: "healthy"},
            0,
        ),  # traffic resumes soon after the recovery
        (45, {15: "degraded", 35: "degraded", 36: "healthy", 41: "healthy"}, 1),  # traffic does not resume
    ],
)
def test_healthy_is_tolerated_for_30_s(dead_s, samples, violations):
    run = outage(dead_s, samples)
    assert len(check(run, [HEALTHY_MEANS_TRAFFIC])) == violations
    assert not unproven(run, [HEALTHY_MEANS_TRAFFIC])


def test_tcp_may_wait_for_its_retransmission_after_a_recovery():
    assert not check(outage(70, {35: "degraded", 60: "healthy"}, kind="tcp"), [HEALTHY_MEANS_TRAFFIC])
    assert check(outage(70, {35: "degraded", 66: "healthy"}, kind="tcp"), [HEALTHY_MEANS_TRAFFIC])


def test_status_received_after_the_outage_is_ignored():
    assert not check(outage(33, {15: "healthy", 31: "healthy"}, answer_s=4), [HEALTHY_MEANS_TRAFFIC])


def test_api_reads_are_not_traffic():
    assert not check(outage(40, {31: "healthy"}, kind="read"), [HEALTHY_MEANS_TRAFFIC])


def test_only_a_long_outage_needs_samples():
    assert unproven(outage(40, {}), [HEALTHY_MEANS_TRAFFIC])
    assert not unproven(record(), [HEALTHY_MEANS_TRAFFIC])


def test_violation_fails_a_drill_without_limits_but_not_a_baseline():
    expect = replace(DRILL.expect, streams={}, others_ms=None, write_outage_ms=None, return_outage_ms=None)
    verdict = judge(outage(40, {31: "healthy"}), expect)
    assert (verdict.outcome.value, [one.invariant for one in verdict.violations]) == ("fail", [HEALTHY_MEANS_TRAFFIC])
    assert judge(outage(40, {}, baseline=True), expect).outcome.value == "pass"


def test_every_lab_and_live_drill_checks_the_invariant():
    for run in (record(), record(live="h1")):
        assert [
            drill.name for drill in DRILLS if HEALTHY_MEANS_TRAFFIC not in drill.for_record(run).expect.invariants
        ] == []
