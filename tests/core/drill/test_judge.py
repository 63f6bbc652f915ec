"""Verdicts for synthetic run records."""

from dataclasses import replace

import pytest
from tests.core.drill.judge_support import END_MS, EXPECT, run, stream

from ovenbird_lab.drill.judge.expect import Effect, Expect
from ovenbird_lab.drill.judge.judge import Outcome, Verdict, judge
from ovenbird_lab.drill.record.outage import NS_PER_MS, Record
from ovenbird_lab.drill.record.record import (
    ARP_ANSWERED,
    CPU_STEAL,
    EPOCH_CHANGED,
    GATEWAY_CLAIMED,
    ROLE_CHANGED,
    Event,
    RunRecord,
    Write,
)


def write(number: int, at_ms: int, outcome: str = "acked") -> Write:
    at_ns = at_ms * NS_PER_MS
    return Write(number=number, object=f"w{number}", sent_ns=at_ns, answered_ns=at_ns, outcome=outcome)


def test_outage_and_recovery_are_measured_separately():
    verdict = judge(run(stream((2000, 2650), (8000, 8900))), EXPECT)
    assert verdict.outcome is Outcome.PASS
    assert verdict.measurements.outage_ms == 650
    assert verdict.measurements.return_outage_ms == 900
    assert verdict.measurements.back_in_service_ms == 6000
    assert verdict.measurements.noise_ms == 5


def test_recovery_gap_excludes_the_preceding_outage():
    assert judge(run(stream((2000, 2650))), EXPECT).measurements.return_outage_ms == 5


def test_the_worst_stream_counts_and_each_has_its_own_limit():
    verdict = judge(run(stream((2000, 2100)), stream((2000, 2600), name="east-west")), EXPECT)
    assert verdict.measurements.outage_ms == 600
    assert verdict.outcome is Outcome.FAIL
    assert verdict.reasons == ("east-west: an outage of 600 ms, the limit is 150 ms",)


def test_path_outage_and_tcp_outage_are_measured_separately():
    path, tcp = stream((2000, 2650), (8000, 8030)), stream((2000, 3500), (8000, 8200), name="snat-tcp", kind="tcp")
    expect = replace(EXPECT, streams={"snat*": 4000.0})
    measurements = judge(run(path, tcp), expect).measurements
    assert (measurements.outage_ms, measurements.path_outage_ms, measurements.tcp_outage_ms) == (1500, 650, 1500)
    assert (measurements.return_outage_ms, measurements.path_return_ms) == (200, 30)
    assert (measurements.lost_ms, measurements.lost_return_ms) == (645, 25), (
        "from the first lost packet to the next delivered one"
    )
    assert judge(run(stream()), replace(expect, effect=Effect.NOWHERE)).measurements.lost_ms == 0
    assert judge(run(path), expect).measurements.tcp_outage_ms is None, "there is no TCP stream to measure"
    invalid = judge(run(path, tcp, verified=False), expect).measurements
    assert (invalid.path_outage_ms, invalid.tcp_outage_ms) == (None, None)


def unsent(stream: Record, start_ms: int, end_ms: int) -> Record:
    """Return the stream without the packets that it sent in this period."""
    return replace(stream, sent=[one for one in stream.sent if not start_ms < one[1] / NS_PER_MS < end_ms])


def test_machine_stall_invalidates_the_run():
    silent = (stream((2000, 2650), (9000, 9070)), stream((2000, 2650), (9000, 9070), name="snat-udp", kind="udp"))
    expect = replace(EXPECT, streams={"snat*": 1500.0})
    assert judge(run(*silent), expect).measurements.return_outage_ms == 70, "the probes kept sending but got no replies"
    one = judge(run(unsent(silent[0], 9000, 9070), silent[1]), expect)
    assert one.outcome is Outcome.PASS, "only one probe stalled"
    stopped = run(*(unsent(each, 9000, 9070) for each in silent))
    verdict = judge(stopped, expect)
    assert verdict.outcome is Outcome.INVALID
    assert verdict.reasons == ("the machine stalled: no probe sent anything for 70 ms, 7.0 s after the fault",)
    assert judge(replace(stopped, meta=replace(stopped.meta, live="n1")), expect).outcome is Outcome.PASS
    assert judge(run(*(unsent(each, 9000, 9025) for each in silent)), expect).outcome is Outcome.PASS
    seldom = run(*(replace(unsent(each, 9000, 9060), interval_ms=20) for each in silent))
    assert judge(seldom, expect).outcome is Outcome.PASS, "the probes send only every 20 ms"


def test_cpu_steal_during_a_measured_gap_invalidates_the_run():
    def taken(at_ms: int, ms: float) -> Event:
        return Event(
            at_ns=at_ms * NS_PER_MS,
            kind=CPU_STEAL,
            subject="cpu1",
            what=f"cpu1 for {ms:.0f} ms",
            data={"ms": ms, "between_ms": 50.0},
        )

    def verdict(*steals: Event) -> Verdict:
        return judge(replace(run(stream((2000, 2650), (9000, 9035))), timeline=steals), EXPECT)

    during = verdict(taken(1500, 30), taken(2600, 400))
    assert during.outcome is Outcome.INVALID
    assert during.reasons == ("cpu1 for 400 ms, 0.6 s after the fault, in a gap of 650 ms",)
    assert verdict(taken(9035, 30)).outcome is Outcome.INVALID, "during the recovery gap"
    assert verdict(taken(2600, 300)).outcome is Outcome.PASS, "less than half of the gap"
    assert verdict(taken(9035, 20)).outcome is Outcome.PASS, "within the counter's 10 ms resolution"
    assert verdict(taken(1900, 100), taken(6000, 100)).outcome is Outcome.PASS, "while packets were flowing"
    late = taken(3100, 400)
    assert verdict(late).outcome is Outcome.PASS
    assert verdict(replace(late, data={**late.data, "between_ms": 300.0})).outcome is Outcome.INVALID, "late sample"

    def unaffected(gap_ms: int) -> Outcome:
        record = replace(run(stream((2000, 2000 + gap_ms))), timeline=(taken(2000 + gap_ms, gap_ms),))
        return judge(record, Expect(invariants=())).outcome

    assert (unaffected(50), unaffected(200)) == (Outcome.PASS, Outcome.INVALID)


def test_wildcard_limit_matches_by_prefix():
    expect = Expect(streams={"snat*": 1000.0}, return_outage_ms=2500.0, invariants=())
    assert judge(run(stream((2000, 2900), name="snat-udp")), expect).outcome is Outcome.PASS
    assert judge(run(stream((2000, 3100), name="snat-udp")), expect).outcome is Outcome.FAIL


def test_an_outage_over_its_limit_fails():
    verdict = judge(run(stream((2000, 3600))), EXPECT)
    assert verdict.outcome is Outcome.FAIL
    assert "1600 ms" in verdict.reasons[0]


def test_run_without_recovery_fails():
    verdict = judge(run(stream((2000, 2600)), back_ms=None), EXPECT)
    assert verdict.outcome is Outcome.FAIL
    assert verdict.measurements.return_outage_ms is None


def test_fault_without_effect_invalidates_the_run():
    assert judge(run(stream()), EXPECT).outcome is Outcome.INVALID
    unverified = judge(run(stream((2000, 2600)), verified=False), EXPECT)
    assert unverified.outcome is Outcome.INVALID
    assert unverified.measurements.outage_ms is None


def test_low_delivery_before_the_fault_invalidates_the_run():
    thin = Record(name="snat", interval_ms=5, sent=stream().sent, received=stream().received[::2])
    verdict = judge(run(thin), EXPECT)
    assert verdict.outcome is Outcome.INVALID
    assert "the minimum is 99%" in verdict.reasons[0]


def test_packets_in_flight_at_the_fault_do_not_invalidate_the_run():
    verdict = judge(run(stream((1900, 2600))), EXPECT)
    assert verdict.outcome is Outcome.PASS
    assert verdict.measurements.outage_ms == 700
    before = judge(run(stream((1700, 1780), (2000, 2600))), EXPECT)
    assert before.outcome is Outcome.INVALID


def test_high_noise_invalidates_the_run():
    late = [
        (seq, at + (300 * NS_PER_MS if 1000 * NS_PER_MS <= at < 1300 * NS_PER_MS else 0)) for seq, at in stream().sent
    ]
    noisy = Record(name="snat", interval_ms=5, sent=stream().sent, received=sorted(late, key=lambda pair: pair[1]))
    verdict = judge(run(noisy), EXPECT)
    assert verdict.outcome is Outcome.INVALID
    assert "too busy" in verdict.reasons[0]


def test_reads_and_commits_are_not_packets():
    slow = stream((1000, 1900), (2000, 5000), name="read", kind="read")
    nb = stream((2000, 4000), name="nb", kind="nb")
    verdict = judge(run(stream((2000, 2600)), slow, nb), EXPECT)
    assert verdict.outcome is Outcome.PASS
    assert verdict.measurements.outage_ms == 600
    assert verdict.measurements.nb_outage_ms == 2000
    limited = Expect(streams={"snat": 1500.0, "nb": 1900.0}, return_outage_ms=2500.0, invariants=())
    assert judge(run(stream((2000, 2600)), nb), limited).reasons == ("nb: an outage of 2000 ms, the limit is 1900 ms",)


def test_write_outage_is_measured_and_limited():
    writes = tuple(write(i, at) for i, at in enumerate((*range(0, 2001, 100), *range(4500, 12001, 100)), start=1))
    expect = Expect(write_outage_ms=2000.0, invariants=(), return_outage_ms=2500.0)
    verdict = judge(run(stream(), writes=writes), expect)
    assert verdict.measurements.write_outage_ms == 2500
    assert verdict.reasons == ("writes: an outage of 2500 ms, the limit is 2000 ms",)


def test_unacknowledged_writes_before_the_fault_invalidate_the_run():
    writes = tuple(write(i, i * 100, "unknown") for i in range(1, 20))
    assert judge(run(stream((2000, 2600)), writes=writes), EXPECT).outcome is Outcome.INVALID


SESSIONS = Expect(
    streams={}, others_ms=4000.0, sessions_survive=True, breaking=frozenset({"snat-download"}),
    unaffected=frozenset({"distributed-tcp"}), return_outage_ms=2500.0, invariants=(),
)  # fmt: skip


def session(name: str, *silences: tuple[int, int], broke_ms: int | None = None, kind: str = "tcp") -> Record:
    breaks = [] if broke_ms is None else [(broke_ms * NS_PER_MS, "Connection reset by peer")]
    return replace(stream(*silences, name=name, kind=kind), breaks=breaks)


def test_broken_connection_fails_if_it_must_survive():
    assert judge(run(session("plain-tcp", (2000, 2900))), SESSIONS).outcome is Outcome.PASS
    broken = judge(run(session("plain-tcp", (2000, 2900), broke_ms=2900)), SESSIONS)
    assert broken.outcome is Outcome.FAIL
    assert broken.reasons == ("plain-tcp: the connection broke: Connection reset by peer",)
    assert broken.measurements.streams["plain-tcp"]["breaks"] == 1


def test_connection_known_to_break_is_excluded_from_limits_and_totals():
    stalled = session("snat-download", (2000, 12000), broke_ms=11000, kind="pull")
    verdict = judge(run(session("plain-tcp", (2000, 2900)), stalled), SESSIONS)
    assert (verdict.outcome, verdict.measurements.outage_ms) == (Outcome.PASS, 900)
    assert verdict.measurements.streams["snat-download"]["breaks"] == 1
    assert verdict.measurements.streams["snat-download"]["outage_ms"] == 10000


def test_unaffected_connection_invalidates_the_run():
    affected, unaffected = session("snat-tcp", (2000, 2900)), session("plain-tcp")
    verdict = judge(run(affected, unaffected, session("distributed-tcp")), SESSIONS)
    assert verdict.outcome is Outcome.INVALID
    assert verdict.reasons == ("the fault did not affect plain-tcp",)


def claims(*seen: tuple[int, str]) -> tuple[Event, ...]:
    return tuple(
        Event(at_ns=ms * NS_PER_MS, kind=GATEWAY_CLAIMED, subject="cr-r", what=f"{chassis}", data={"chassis": chassis})
        for ms, chassis in seen
    )


def late(noise_ms: int, outage_ms: int) -> Record:
    """Return a stream that delivers every packet, with one delay before the fault and one caused by it."""
    pauses = ((500, 500 + noise_ms), (2000, 2000 + outage_ms))
    ends = {at: next((end for start, end in pauses if start < at < end), at) for at in range(0, END_MS + 5, 5)}
    whole = stream()
    received = [(seq, ends[at // NS_PER_MS] * NS_PER_MS) for seq, at in whole.received]
    return replace(whole, received=sorted(received, key=lambda pair: pair[1]))


def test_impact_must_exceed_the_noise_of_the_run():
    verdict = judge(run(late(120, 150)), EXPECT)
    assert verdict.outcome is Outcome.INVALID
    assert verdict.reasons == (
        "the fault had no measurable impact: the largest gap was 150 ms and the noise was 120 ms",
    )
    assert judge(run(late(120, 200)), EXPECT).outcome is Outcome.PASS
    assert judge(run(late(20, 90)), EXPECT).outcome is Outcome.PASS


def test_crash_must_hit_the_active_gateway_and_cause_a_failover():
    expect = replace(EXPECT, moves=True)
    made = run(stream((2000, 2650)))
    moved = replace(made, timeline=claims((100, "g1"), (2640, "g2"), (8000, "g1")))
    assert judge(moved, expect).outcome is Outcome.PASS
    stayed = judge(replace(made, timeline=claims((100, "g1"), (2300, ""), (2640, "g1"))), expect)
    assert (stayed.outcome, stayed.reasons) == (Outcome.INVALID, ("cr-r never failed over from g1",))
    arp_reply = Event(at_ns=2700 * NS_PER_MS, kind=ARP_ANSWERED, subject="172.16.0.1", what="", data={"node": "g2"})
    assert judge(replace(made, timeline=(*claims((100, "g1")), arp_reply)), expect).outcome is Outcome.PASS
    missed = judge(replace(made, timeline=claims((100, "g2"), (2640, "g1"))), expect)
    assert (missed.outcome, missed.reasons) == (Outcome.INVALID, ("the fault hit g1, but the router was active on g2",))
    assert judge(made, expect).outcome is Outcome.INVALID


def test_failover_too_fast_to_show_in_any_stream_is_valid():
    """Otherwise only the slowest runs of a fast failover would count."""
    expect = replace(EXPECT, moves=True)
    quick = replace(run(late(20, 60)), timeline=claims((100, "g1"), (2050, "g2"), (8000, "g1")))
    verdict = judge(quick, expect)
    assert (verdict.outcome, verdict.measurements.path_outage_ms) == (Outcome.PASS, 60)
    assert judge(quick, EXPECT).outcome is Outcome.INVALID
    assert judge(replace(quick, timeline=claims((100, "g1"))), expect).outcome is Outcome.INVALID
    stock = judge(replace(quick, meta=replace(quick.meta, baseline=True)), expect)
    assert stock.outcome is Outcome.INVALID


def test_record_without_the_last_acknowledged_write_is_invalid():
    """Inject a bug: drop the newest write, which leaves no gap in the write numbers."""
    writes = tuple(write(i, at) for i, at in enumerate(range(0, 12001, 100), start=1))
    whole = run(stream((2000, 2600)), writes=writes)
    counted = replace(whole, meta=replace(whole.meta, writes_sent=len(writes), writes_acked=len(writes)))
    assert judge(counted, EXPECT).outcome is Outcome.PASS
    dropped = judge(replace(counted, writes=writes[:-1]), EXPECT)
    assert dropped.outcome is Outcome.INVALID
    assert (
        "the writer counted 121 acknowledged writes but the record has 120, so it cannot reveal a lost write"
        in dropped.reasons
    )
    forged = replace(counted, writes=(*writes[:-1], replace(writes[-1], outcome="unknown", answered_ns=None)))
    assert judge(forged, EXPECT).outcome is Outcome.INVALID


def leadership_events(kind: str, key: str, *seen: tuple[int, int], **data: str) -> tuple[Event, ...]:
    return tuple(
        Event(at_ns=ms * NS_PER_MS, kind=kind, subject="x", what="", data={key: number, **data}) for ms, number in seen
    )


def test_targeted_controller_or_leader_must_fail_over():
    made = run(stream((2000, 2650)))
    controller, nb = replace(EXPECT, failovers=("controller",)), replace(EXPECT, failovers=("nb",))
    taken = replace(made, timeline=leadership_events(EPOCH_CHANGED, "epoch", (100, 4), (2600, 5), holder="c2"))
    assert judge(taken, controller).outcome is Outcome.PASS
    kept = judge(
        replace(made, timeline=leadership_events(EPOCH_CHANGED, "epoch", (100, 4), (2600, 4), holder="c1")), controller
    )
    assert kept.outcome is Outcome.INVALID
    assert kept.reasons == ("the active controller did not fail over, so the run is inconclusive",)
    leader = {"database": "nb", "role": "leader", "node": "c1"}
    elected = replace(made, timeline=leadership_events(ROLE_CHANGED, "term", (100, 2), (3600, 3), **leader))
    assert judge(elected, nb).outcome is Outcome.PASS
    other = {**leader, "database": "sb"}
    wrong = replace(made, timeline=leadership_events(ROLE_CHANGED, "term", (100, 2), (3600, 3), **other))
    assert judge(wrong, nb).outcome is Outcome.INVALID


def test_loss_explained_by_queue_drops_invalidates_the_run():
    expect = Expect(streams={}, invariants=("east-west-lossless",))
    made = run(stream((4000, 4020), name="east-west"))
    assert judge(made, expect).reasons == ("east-west-lossless: east-west lost 3 packets",)
    dropped = judge(replace(made, meta=replace(made.meta, queue_drops={"n2": 3})), expect)
    assert dropped.outcome is Outcome.INVALID
    assert dropped.reasons[0].startswith("the lab's switches dropped packets from full receive queues (n2: 3)")
    few = judge(replace(made, meta=replace(made.meta, queue_drops={"n2": 2})), expect)
    assert few.outcome is Outcome.FAIL
    whole = judge(replace(run(stream(name="east-west")), meta=replace(made.meta, queue_drops={"n2": 9})), expect)
    assert whole.outcome is Outcome.PASS


def spread_run(*gaps: tuple[int, int]) -> RunRecord:
    flows = [stream(gap, name=f"spread-{at:02}") for at, gap in enumerate(gaps)]
    return run(*flows)


def test_only_some_spread_flows_are_affected_and_the_rest_have_a_limit():
    expect = replace(EXPECT, streams={"spread-*": 1500.0}, unaffected_ms=200.0)
    verdict = judge(spread_run((2000, 2700), (2000, 2050), (2000, 2800), (2000, 2100)), expect)
    assert verdict.outcome is Outcome.PASS
    assert verdict.measurements.spreading == {"flows": 4, "felt": 2, "felt_share": 0.5, "spared_outage_ms": 100.0}
    assert verdict.to_json()["spreading"] == verdict.measurements.spreading
    disturbed = judge(spread_run((2000, 2700), (2000, 2250)), expect)
    assert disturbed.reasons == ("flows through other gateways had gaps of up to 250 ms, the limit is 200 ms",)


def test_run_fails_if_all_spread_flows_are_affected():
    expect = replace(EXPECT, streams={"spread-*": 1500.0}, unaffected_ms=200.0)
    assert judge(spread_run((2000, 2700), (2000, 2700)), expect).reasons == (
        "all 2 flows were affected, so they were not spread over the gateways",
    )
    assert judge(run(stream((2000, 2600))), EXPECT).measurements.spreading is None


@pytest.mark.parametrize(("outage_ms", "outcome"), [(350, Outcome.INVALID), (450, Outcome.PASS)])
def test_outage_that_is_shorter_than_bfd_allows_makes_the_run_invalid(outage_ms, outcome):
    record = run(stream((2000, 2000 + outage_ms)))
    record = replace(record, meta=replace(record.meta, detect_least_ms=400))
    assert judge(record, replace(EXPECT, waits_for_bfd=True)).outcome is outcome
