"""Judges one run from its record: pure, so that an old run can be judged again by a newer rule.

Validity comes first (`drill.judge.validity`): an invalid run proves nothing and gives no figure. Then the limits, then
the invariants. This module must never read a clock or a file.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

from ovenbird_lab.drill.judge.expect import Expect, stream_limit_ms
from ovenbird_lab.drill.judge.invariants import Violation, check
from ovenbird_lab.drill.judge.validity import PACKETS, invalid_reasons, noise_ms, packet_streams, unobserved_nb_outage
from ovenbird_lab.drill.record.flow_spread import flow_impact
from ovenbird_lab.drill.record.largest_gaps import fault_over_ns, outage_gap, return_gap, write_gap
from ovenbird_lab.drill.record.outage import NS_PER_MS, SESSIONS, Record, largest, loss
from ovenbird_lab.drill.record.record import RunRecord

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
    "back_in_service_ms",
    "noise_ms",
)
"""The figures of a run, by their field of `Figures`."""


class Outcome(Enum):
    """The verdict of one run."""

    PASS = "pass"
    FAIL = "fail"
    INVALID = "invalid"


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """The figures of one run; None: not measured, or worth nothing because the run is invalid."""

    outage_ms: float | None
    """Largest gap in any stream of packets."""
    write_outage_ms: float | None
    """Longest time without an acknowledged write."""
    return_outage_ms: float | None
    back_in_service_ms: float | None
    noise_ms: float
    """Largest gap in any stream of packets before the fault: what this machine does when nothing is broken."""
    nb_outage_ms: float | None = None
    """Longest time in which no write reached NB."""
    path_outage_ms: float | None = None
    """Largest gap in any stream of ICMP or UDP: for how long the path was gone."""
    tcp_outage_ms: float | None = None
    """Largest gap in any TCP connection: it goes on with its next retransmission after the path is back."""
    path_return_ms: float | None = None
    """As `return_outage_ms`, of ICMP and UDP alone."""
    lost_ms: float | None = None
    """For how long all requests of an ICMP or UDP stream were lost, of the worst one: what was late was not."""
    lost_return_ms: float | None = None
    """The same, after the outage was over."""
    streams: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Each stream of packets by itself."""
    calls: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    """Reads of the API and commits in NB, in the same form."""
    spreading: Mapping[str, float] | None = None
    """How the fault met flows that are spread over gateways (`drill.record.flow_spread`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """What a run proves."""

    outcome: Outcome
    reasons: tuple[str, ...]
    measurements: Measurements
    violations: tuple[Violation, ...] = ()

    def to_json(self) -> dict[str, Any]:
        """Return the verdict as `verdict.json` holds it; milliseconds have one decimal."""
        figures = self.measurements
        return {
            "outcome": self.outcome.value,
            "reasons": list(self.reasons),
            "outage_ms": rounded(figures.outage_ms),
            "path_outage_ms": rounded(figures.path_outage_ms),
            "tcp_outage_ms": rounded(figures.tcp_outage_ms),
            "write_outage_ms": rounded(figures.write_outage_ms),
            "nb_outage_ms": rounded(figures.nb_outage_ms),
            "return_outage_ms": rounded(figures.return_outage_ms),
            "path_return_ms": rounded(figures.path_return_ms),
            "lost_ms": rounded(figures.lost_ms),
            "lost_return_ms": rounded(figures.lost_return_ms),
            "back_in_service_ms": rounded(figures.back_in_service_ms),
            "noise_ms": rounded(figures.noise_ms),
            "spreading": dict(figures.spreading) if figures.spreading else None,
            "streams": _rounded(figures.streams),
            "calls": _rounded(figures.calls),
            "violations": [
                {"invariant": one.invariant, "at_ns": one.at_ns, "what": one.what, "evidence": one.evidence}
                for one in self.violations
            ],
        }


def _rounded(streams: Mapping[str, Mapping[str, float]]) -> dict[str, dict[str, float | None]]:
    return {name: {key: rounded(value) for key, value in one.items()} for name, one in streams.items()}


def rounded(value: float | None) -> float | None:
    """Return milliseconds with one decimal."""
    return None if value is None else round(value, 1)


def judge(record: RunRecord, expect: Expect) -> Verdict:
    """Return the verdict and the figures of one run."""
    counted = [stream for stream in packet_streams(record) if stream.name not in expect.breaking]
    outages = {stream.name: outage_gap(stream, record) for stream in counted}
    if reasons := invalid_reasons(record, expect, outages):
        return Verdict(outcome=Outcome.INVALID, reasons=tuple(reasons), measurements=_per_stream_measurements(record))
    met = flow_impact({name: gap.ms for name, gap in outages.items()}, record.meta.detect_limit_ms)
    figures = replace(_all_measurements(record, counted), spreading=met.to_json() if met is not None else None)
    violations = () if record.meta.baseline else check(record, expect.invariants)
    over: tuple[str, ...] = ()
    if not record.meta.baseline:  # stock OVN is measured, not judged
        unspared = met.failures(expect.unaffected_ms) if met is not None and expect.unaffected_ms is not None else ()
        over = (*unspared, *_over_limits(record, expect, figures), *_broken_sessions(record, expect))
    failed = [*over, *(f"{one.invariant}: {one.what}" for one in violations)]
    outcome = Outcome.FAIL if failed else Outcome.PASS
    return Verdict(
        outcome=outcome, reasons=(*failed, *unobserved_nb_outage(record)), measurements=figures, violations=violations
    )


def _per_stream_measurements(record: RunRecord) -> Measurements:
    """Return each stream's own figures, and what is known of a run that proves nothing."""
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
    """Return the figures of a valid run; those of all streams together are of the `counted` ones."""
    figures = _per_stream_measurements(record)
    sessions = {stream.name for stream in counted if stream.kind in SESSIONS}
    datagrams = {stream.name for stream in counted} - sessions
    came_back = record.meta.back_ns is not None
    nb = next((stream for stream in record.streams if stream.kind == "nb" and not unobserved_nb_outage(record)), None)

    def worst(names: Set[str], figure: str = "outage_ms") -> float | None:
        return max((figures.streams[name][figure] for name in names), default=None)

    return replace(
        figures,
        calls={name: one for name, one in figures.calls.items() if name != "nb" or nb is not None},
        outage_ms=worst(sessions | datagrams),
        path_outage_ms=worst(datagrams),
        tcp_outage_ms=worst(sessions),
        write_outage_ms=_write_outage_ms(record),
        nb_outage_ms=None if nb is None else largest(nb, record.fault_ns, record.meta.ended_ns).ms,
        return_outage_ms=worst(sessions | datagrams, "return_outage_ms") if came_back else None,
        path_return_ms=worst(datagrams, "return_outage_ms") if came_back else None,
        lost_ms=worst(datagrams, "lost_ms"),
        lost_return_ms=worst(datagrams, "lost_return_ms") if came_back else None,
    )


def _broken_sessions(record: RunRecord, expect: Expect) -> list[str]:
    """Return the sessions that ended although they were stated to survive."""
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


def _over_limits(record: RunRecord, expect: Expect, figures: Measurements) -> list[str]:
    reasons = []
    limits_ms = {name: stream_limit_ms(expect, name) for name in figures.streams}
    limits_ms |= {name: expect.streams.get(name) for name in figures.calls}
    for name, one in (*figures.streams.items(), *figures.calls.items()):
        limit_ms = limits_ms[name]
        worst_ms = max(one["outage_ms"], 0.0 if expect.return_outage_ms is not None else one["return_outage_ms"])
        if limit_ms is not None and worst_ms > limit_ms:
            reasons.append(f"{name}: an outage of {worst_ms:.0f} ms, the limit is {limit_ms:.0f} ms")
    pairs = (
        ("writes", figures.write_outage_ms, expect.write_outage_ms),
        ("return", figures.return_outage_ms, expect.return_outage_ms),
    )
    for what, value_ms, limit_ms in pairs:
        if value_ms is not None and limit_ms is not None and value_ms > limit_ms:
            reasons.append(f"{what}: an outage of {value_ms:.0f} ms, the limit is {limit_ms:.0f} ms")
    if expect.must_return and record.meta.back_ns is None and not record.meta.baseline:
        reasons.append("what was broken did not come back into service in time")
    return reasons
