"""Computes the verdict of a run from its record. Pure, so that an old run can be re-evaluated with newer rules.

Validity is checked first (`drill.judge.validity`); an invalid run yields no measurements. Then the limits and the
invariants are checked. This module must not read a clock or a file.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

from ovenbird_lab.drill.judge.expect import Expect, stream_limit_ms
from ovenbird_lab.drill.judge.invariants import Violation, check
from ovenbird_lab.drill.judge.validity import PACKETS, invalid_reasons, noise_ms, packet_streams, unobserved_nb_outage
from ovenbird_lab.drill.record.outage import DATAGRAMS, NS_PER_MS, SESSIONS, Record, largest, loss
from ovenbird_lab.drill.record.record import GATEWAY_CLAIMED, RunRecord
from ovenbird_lab.drill.record.streams import fault_over_ns, flow_impact, outage_gap, return_gap, write_gap

SETTLED_LOSS_RATIO = 0.01
MEASUREMENTS = (
    "outage_ms",
    "path_outage_ms",
    "tcp_outage_ms",
    "write_outage_ms",
    "nb_outage_ms",
    "return_outage_ms",
    "path_return_ms",
    "lost_ms",
    "lost_return_ms",
    "settled_ms",
    "back_in_service_ms",
    "noise_ms",
)
"""The fields of `Measurements` that summarize a run."""


class Outcome(Enum):
    """The outcome of one run."""

    PASS = "pass"
    FAIL = "fail"
    INVALID = "invalid"


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """The measurements of one run. A value is None if it was not measured or the run is invalid."""

    outage_ms: float | None
    """Largest gap in any packet stream."""
    write_outage_ms: float | None
    """Longest time without an acknowledged write."""
    return_outage_ms: float | None
    back_in_service_ms: float | None
    noise_ms: float
    """Largest gap in any packet stream before the fault, which is the background noise of this machine."""
    nb_outage_ms: float | None = None
    """Longest time in which no write reached NB."""
    path_outage_ms: float | None = None
    """Largest gap in any ICMP or UDP stream, which is how long the path was down."""
    tcp_outage_ms: float | None = None
    """Largest gap in any TCP connection, which resumes with its next retransmission after the path is restored."""
    path_return_ms: float | None = None
    """Like `return_outage_ms`, for ICMP and UDP only."""
    lost_ms: float | None = None
    """Longest period of consecutive lost requests in any ICMP or UDP stream. Late packets do not count as lost."""
    lost_return_ms: float | None = None
    """Like `lost_ms`, after the outage ended."""
    settled_ms: float | None = None
    """Time until the router's last move during the fault, in a drill that limits it. Partial loss has no long gap."""
    streams: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Measurements per packet stream."""
    calls: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Measurements for API reads and NB commits, in the same format."""
    spreading: Mapping[str, float] | None = None
    """Impact of the fault on flows that are spread over gateways (`drill.record.streams`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The outcome of a run, with its reasons, measurements and violations."""

    outcome: Outcome
    reasons: tuple[str, ...]
    measurements: Measurements
    violations: tuple[Violation, ...] = ()

    def to_json(self) -> dict[str, Any]:
        """Return the verdict in the format of `verdict.json`, with milliseconds rounded to one decimal."""
        measurements = self.measurements
        return {
            "outcome": self.outcome.value,
            "reasons": list(self.reasons),
            "outage_ms": rounded(measurements.outage_ms),
            "path_outage_ms": rounded(measurements.path_outage_ms),
            "tcp_outage_ms": rounded(measurements.tcp_outage_ms),
            "write_outage_ms": rounded(measurements.write_outage_ms),
            "nb_outage_ms": rounded(measurements.nb_outage_ms),
            "return_outage_ms": rounded(measurements.return_outage_ms),
            "path_return_ms": rounded(measurements.path_return_ms),
            "lost_ms": rounded(measurements.lost_ms),
            "lost_return_ms": rounded(measurements.lost_return_ms),
            "settled_ms": rounded(measurements.settled_ms),
            "back_in_service_ms": rounded(measurements.back_in_service_ms),
            "noise_ms": rounded(measurements.noise_ms),
            "spreading": dict(measurements.spreading) if measurements.spreading else None,
            "streams": _rounded(measurements.streams),
            "calls": _rounded(measurements.calls),
            "violations": [
                {"invariant": one.invariant, "at_ns": one.at_ns, "what": one.what, "evidence": one.evidence}
                for one in self.violations
            ],
        }


def _rounded(streams: Mapping[str, Mapping[str, float]]) -> dict[str, dict[str, float | None]]:
    return {name: {key: rounded(value) for key, value in one.items()} for name, one in streams.items()}


def rounded(value: float | None) -> float | None:
    """Round milliseconds to one decimal."""
    return None if value is None else round(value, 1)


def judge(record: RunRecord, expect: Expect) -> Verdict:
    """Return the verdict of one run."""
    counted = [stream for stream in packet_streams(record) if stream.name not in expect.breaking]
    outages = {stream.name: outage_gap(stream, record) for stream in counted}
    if reasons := invalid_reasons(record, expect, outages):
        return Verdict(outcome=Outcome.INVALID, reasons=tuple(reasons), measurements=_per_stream_measurements(record))
    impact = flow_impact({name: gap.ms for name, gap in outages.items()}, record.meta.detect_limit_ms)
    measurements = replace(
        _all_measurements(record, counted),
        spreading=impact.to_json() if impact is not None else None,
        settled_ms=None if expect.settles_s is None else _since_fault_ms(record, _last_move_ns(record)),
    )
    violations = () if record.meta.baseline else check(record, expect.invariants)
    over: tuple[str, ...] = ()
    if not record.meta.baseline:  # limits do not apply to stock OVN
        flow_failures = (
            impact.failures(expect.unaffected_ms) if impact is not None and expect.unaffected_ms is not None else ()
        )
        over = (*flow_failures, *_over_limits(record, expect, measurements), *_broken_sessions(record, expect))
        over += _unsettled(record, expect)
    failed = [*over, *(f"{one.invariant}: {one.what}" for one in violations)]
    outcome = Outcome.FAIL if failed else Outcome.PASS
    return Verdict(
        outcome=outcome,
        reasons=(*failed, *unobserved_nb_outage(record)),
        measurements=measurements,
        violations=violations,
    )


def _per_stream_measurements(record: RunRecord) -> Measurements:
    """Return the per-stream measurements and the values that are meaningful even for an invalid run."""
    return Measurements(
        outage_ms=None,
        write_outage_ms=None,
        return_outage_ms=None,
        back_in_service_ms=_since_fault_ms(record, record.meta.back_ns),
        noise_ms=noise_ms(record),
        streams={stream.name: _measure_stream(stream, record) for stream in packet_streams(record)},
        calls={stream.name: _measure_stream(stream, record) for stream in record.streams if stream.kind not in PACKETS},
    )


def _all_measurements(record: RunRecord, counted: Sequence[Record]) -> Measurements:
    """Return all measurements of a valid run. The totals cover only the `counted` streams."""
    measurements = _per_stream_measurements(record)
    sessions = {stream.name for stream in counted if stream.kind in SESSIONS}
    datagrams = {stream.name for stream in counted} - sessions
    recovered = record.meta.back_ns is not None
    nb = next((stream for stream in record.streams if stream.kind == "nb" and not unobserved_nb_outage(record)), None)

    def worst(names: Set[str], figure: str = "outage_ms") -> float | None:
        return max((measurements.streams[name][figure] for name in names), default=None)

    return replace(
        measurements,
        calls={name: one for name, one in measurements.calls.items() if name != "nb" or nb is not None},
        outage_ms=worst(sessions | datagrams),
        path_outage_ms=worst(datagrams),
        tcp_outage_ms=worst(sessions),
        write_outage_ms=_write_outage_ms(record),
        nb_outage_ms=None if nb is None else largest(nb, record.fault_ns, record.meta.ended_ns).ms,
        return_outage_ms=worst(sessions | datagrams, "return_outage_ms") if recovered else None,
        path_return_ms=worst(datagrams, "return_outage_ms") if recovered else None,
        lost_ms=worst(datagrams, "lost_ms"),
        lost_return_ms=worst(datagrams, "lost_return_ms") if recovered else None,
    )


def _last_move_ns(record: RunRecord) -> int | None:
    """Return when a gateway last claimed the router during the fault."""
    start_ns, end_ns = record.fault_ns, fault_over_ns(record)
    claims_ns = (one.at_ns for one in record.timeline if one.kind == GATEWAY_CLAIMED)
    return max((at_ns for at_ns in claims_ns if start_ns < at_ns < end_ns), default=None)


def _unsettled(record: RunRecord, expect: Expect) -> tuple[str, ...]:
    """Return a failure reason for moves and for partial loss after the time that the drill allows."""
    if expect.settles_s is None:
        return ()
    start_ns, end_ns = record.fault_ns + round(1e9 * expect.settles_s), fault_over_ns(record)
    lost = {one.name: 1 - one.delivered_ratio(start_ns, end_ns) for one in record.streams if one.kind in DATAGRAMS}
    found = [f"{name} lost {ratio:.0%} of its packets" for name, ratio in lost.items() if ratio > SETTLED_LOSS_RATIO]
    found += ["the router changed its gateway"] if (_last_move_ns(record) or 0) > start_ns else []
    return tuple(f"{text} later than {expect.settles_s:g} s after the fault" for text in found)


def _broken_sessions(record: RunRecord, expect: Expect) -> list[str]:
    """Return a failure reason for each TCP connection that should have survived but broke."""
    if not expect.sessions_survive:
        return []
    sessions = [one for one in record.streams if one.kind in SESSIONS and one.name not in expect.breaking]
    return [f"{one.name}: the connection broke: {one.breaks[0][1]}" for one in sessions if not one.survived]


def _measure_stream(stream: Record, record: RunRecord) -> dict[str, float]:
    alone = {"breaks": len(stream.breaks)} if stream.kind in SESSIONS else {}
    outage = outage_gap(stream, record)
    over_ns = min(max(outage.end_ns, fault_over_ns(record)), record.meta.ended_ns)
    return alone | {
        "outage_ms": outage.ms,
        "lost_ms": loss(stream, record.fault_ns, over_ns).ms,
        "lost_return_ms": loss(stream, over_ns, record.meta.ended_ns).ms,
        "return_outage_ms": return_gap(stream, record).ms,
        "sent": len(stream.sent),
        "lost": stream.lost(),
    }


def _since_fault_ms(record: RunRecord, at_ns: int | None) -> float | None:
    return None if at_ns is None else (at_ns - record.fault_ns) / NS_PER_MS


def _write_outage_ms(record: RunRecord) -> float | None:
    gap = write_gap(record)
    return None if gap is None else gap.ms


def _over_limits(record: RunRecord, expect: Expect, measurements: Measurements) -> list[str]:
    reasons = []
    limits_ms = {name: stream_limit_ms(expect, name) for name in measurements.streams}
    limits_ms |= {name: expect.streams.get(name) for name in measurements.calls}
    for name, one in (*measurements.streams.items(), *measurements.calls.items()):
        limit_ms = limits_ms[name]
        worst_ms = max(one["outage_ms"], 0.0 if expect.return_outage_ms is not None else one["return_outage_ms"])
        if limit_ms is not None and worst_ms > limit_ms:
            reasons.append(f"{name}: an outage of {worst_ms:.0f} ms, the limit is {limit_ms:.0f} ms")
    pairs = (
        ("writes", measurements.write_outage_ms, expect.write_outage_ms),
        ("return", measurements.return_outage_ms, expect.return_outage_ms),
    )
    for what, value_ms, limit_ms in pairs:
        if value_ms is not None and limit_ms is not None and value_ms > limit_ms:
            reasons.append(f"{what}: an outage of {value_ms:.0f} ms, the limit is {limit_ms:.0f} ms")
    if expect.must_return and record.meta.back_ns is None and not record.meta.baseline:
        reasons.append("the cluster did not recover from the fault in time")
    return reasons
