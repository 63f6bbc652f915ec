"""The largest gaps of a run, which are its measurements: per stream, over all streams, and for writes.

Pure functions of the record. This module does not evaluate the gaps.
"""

from __future__ import annotations

from collections.abc import Sequence

from ovenbird_lab.drill.record.outage import NS_PER_MS, SESSIONS, Gap, Record, gaps, largest
from ovenbird_lab.drill.record.record import RunRecord


def before_fault(stream: Record, record: RunRecord) -> list[Gap]:
    """Return the gaps that ended before the fault. The last gap of the window extends past it and is dropped."""
    return gaps(stream, record.meta.load_started_ns, record.fault_ns)[:-1]


def outage_gap(stream: Record, record: RunRecord) -> Gap:
    """Return the largest gap from the fault until it was healed or could have been detected, whichever is later."""
    return largest(stream, record.fault_ns, fault_over_ns(record))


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
