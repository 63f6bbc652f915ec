"""Checks that HEALTHY implies working traffic, by comparing dead streams with the sampled health status. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird_lab.drill.judge.writes import Violations
from ovenbird_lab.drill.record.outage import DATAGRAMS, SESSIONS, Gap, Record, gaps
from ovenbird_lab.drill.record.record import STATUS_SAMPLED, Event, RunRecord

NS_PER_S = 1_000_000_000
DEAD_S = 30
"""How long a stream may be dead while the status is HEALTHY."""
RECOVERY_S = 5
"""How long traffic may lag behind a return to HEALTHY. TCP gets `DEAD_S`, since it waits for a retransmission."""


def healthy_while_dead(record: RunRecord) -> Violations:
    """Yield each outage during which the status was HEALTHY for too long.

    A brief, unrelated DEGRADED status only extends the deadline by the recovery time.
    """
    for stream, gap, samples in _long_outages(record):
        due_ns = gap.start_ns + DEAD_S * NS_PER_S
        recovery_ns = (DEAD_S if stream.kind in SESSIONS else RECOVERY_S) * NS_PER_S
        for sample in samples:
            if sample.data["verdict"] != "healthy":
                due_ns = max(due_ns, sample.at_ns + recovery_ns)
            elif sample.at_ns > due_ns:
                dead_s = (sample.at_ns - gap.start_ns) / NS_PER_S
                what = f"the status was HEALTHY although {stream.name} had been dead for {dead_s:.0f} s"
                yield sample.at_ns, what, f"the outage lasted {gap.ms / 1000:.0f} s; the limit is {DEAD_S} s"
                break


def was_sampled(record: RunRecord) -> bool:
    """Return whether the status was sampled during every outage longer than `DEAD_S`."""
    return all(samples for _stream, _gap, samples in _long_outages(record))


def _long_outages(record: RunRecord) -> Iterator[tuple[Record, Gap, list[Event]]]:
    """Yield the stream, gap and status samples of each long outage. Denied streams are not in `record.streams`."""
    samples = sorted((one for one in record.timeline if one.kind == STATUS_SAMPLED), key=lambda one: one.at_ns)
    for stream in record.streams:
        if stream.kind not in DATAGRAMS | SESSIONS:
            continue
        for gap in gaps(stream, record.meta.load_started_ns, record.meta.ended_ns):
            if gap.ms > DEAD_S * 1000:
                within = [one for one in samples if gap.start_ns < one.at_ns and one.data["answered_ns"] < gap.end_ns]
                yield stream, gap, within
