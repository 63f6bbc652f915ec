"""What the packet streams of a run show: the largest gaps, the affected flows and forbidden packets. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from ovenbird_lab.drill.record.outage import NS_PER_MS, SESSIONS, Gap, Record, gaps, largest
from ovenbird_lab.drill.record.record import FORBIDDEN_TRIED, Event, RunRecord


def before_fault(stream: Record, record: RunRecord) -> list[Gap]:
    """Return the gaps that ended before the fault. The last gap of the window extends past it and is dropped."""
    return gaps(stream, record.meta.load_started_ns, record.fault_ns)[:-1]


def outage_gap(stream: Record, record: RunRecord) -> Gap:
    """Return the largest gap from the fault until it was healed or could have been detected, whichever is later."""
    # After a quick recovery, the load has ended by then. The time without any load is no gap.
    return largest(stream, record.fault_ns, min(fault_over_ns(record), record.meta.ended_ns))


def fault_over_ns(record: RunRecord) -> int:
    """Return the time at which the fault was healed and its detection time had elapsed."""
    return max(record.fault_ns + int(record.meta.detect_limit_ms * NS_PER_MS), record.healed_ns)


def return_gap(stream: Record, record: RunRecord) -> Gap:
    """Return the largest gap between the end of the outage and the end of the load."""
    start_ns = min(outage_gap(stream, record).end_ns, record.meta.ended_ns)
    return largest(stream, start_ns, record.meta.ended_ns)


def write_gap(record: RunRecord) -> Gap | None:
    """Return the longest time without an acknowledged write after the fault, or None if there were no writes."""
    acked = sorted(write.answered_ns for write in record.writes if write.outcome == "acked" and write.answered_ns)
    if not record.writes:
        return None
    times = Record(name="writes", interval_ms=0, sent=(), received=[(i, at) for i, at in enumerate(acked)])
    return largest(times, record.fault_ns, record.meta.ended_ns)


def decisive_gaps(record: RunRecord, streams: Sequence[Record]) -> list[Gap]:
    """Return the largest gap during the outage and during recovery, separately for datagrams and for TCP."""
    sessions = [stream for stream in streams if stream.kind in SESSIONS]
    datagrams = [stream for stream in streams if stream.kind not in SESSIONS]
    sides = [
        [find(stream, record) for stream in side] for side in (datagrams, sessions) for find in (outage_gap, return_gap)
    ]
    return [max(side, key=lambda gap: gap.ms) for side in sides if side]


SPREAD = "spread-"
"""Name prefix of these streams."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowImpact:
    """The impact of a fault on the flows."""

    flows: int
    affected: int
    """Number of flows that were down until the failure was detected."""
    spared_outage_ms: float
    """Largest gap in the other flows."""

    @property
    def affected_share(self) -> float:
        """Fraction of the flows that were affected."""
        return self.affected / self.flows

    def to_json(self) -> dict[str, float]:
        """Return the impact in the format of `verdict.json`."""
        return {
            "flows": self.flows,
            "felt": self.affected,
            "felt_share": round(self.affected_share, 2),
            "spared_outage_ms": round(self.spared_outage_ms, 1),
        }

    def failures(self, limit_ms: float) -> list[str]:
        """Return the failure reasons, unless some flows were affected and the others stayed within the limit."""
        if self.affected == 0:
            return ["no flow used the failed gateway"]
        if self.affected == self.flows:
            return [f"all {self.flows} flows were affected, so they were not spread over the gateways"]
        if self.spared_outage_ms > limit_ms:
            waited = f"flows through other gateways had gaps of up to {self.spared_outage_ms:.0f} ms"
            return [f"{waited}, the limit is {limit_ms:.0f} ms"]
        return []


def flow_impact(outages_ms: Mapping[str, float], detect_limit_ms: float) -> FlowImpact | None:
    """Return the impact on the spread flows, given each stream's largest gap, or None if there are no such flows.

    The gateway of each flow is inferred: a flow with a gap longer than half the detection time must have used the
    failed gateway, because nothing else causes such a long gap.
    """
    gaps_ms = [gap_ms for name, gap_ms in outages_ms.items() if name.startswith(SPREAD)]
    unaffected = [gap_ms for gap_ms in gaps_ms if gap_ms < detect_limit_ms / 2]
    if not gaps_ms:
        return None
    return FlowImpact(
        flows=len(gaps_ms), affected=len(gaps_ms) - len(unaffected), spared_outage_ms=max(unaffected, default=0.0)
    )


TAIL_NS = 1_000_000_000
"""Packets sent in the last second of a run may still be in flight when the probes stop."""


def between_workloads(record: RunRecord) -> list[Record]:
    """Return the east-west streams."""
    return [stream for stream in record.streams if stream.name.startswith("east-west")]


def lost_packets(stream: Record, record: RunRecord) -> tuple[list[int], list[tuple[int, bool]]]:
    """Return the send times of the lost packets, and (send time, delivered) for every packet in the load window."""
    delivered = {seq for seq, _ in stream.received}
    until_ns = record.meta.ended_ns - TAIL_NS
    window = [(at, seq in delivered) for seq, at in stream.sent if record.meta.load_started_ns <= at < until_ns]
    return [at for at, arrived in window if not arrived], window


def split_forbidden(
    records: Iterable[Record], forbidden: Collection[str], ended_ns: int
) -> tuple[list[Record], list[Event]]:
    """Return the records of the allowed streams, and one summary event for each denied stream.

    Denied streams have no outage to measure, so the record keeps one event per stream instead of all its packets.
    """
    others, events = [], []
    for record in records:
        if record.name in forbidden:
            events.append(_summary_event(record, ended_ns))
        else:
            others.append(record)
    return others, events


def _summary_event(record: Record, ended_ns: int) -> Event:
    sent, passed = len(record.sent), len(record.received)
    return Event(
        at_ns=record.received[0][1] if passed else ended_ns,
        kind=FORBIDDEN_TRIED,
        subject=record.name,
        what=f"{record.name}: security groups let {passed} of {sent} denied packets pass",
        data={"sent": sent, "passed": passed},
    )
