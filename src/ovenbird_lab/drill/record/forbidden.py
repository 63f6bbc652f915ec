"""Counts the packets that got through in streams that security groups deny. It does not evaluate the count.

These streams have no outage to measure, so the record keeps one event per stream instead of all its packets.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import FORBIDDEN_TRIED, Event


def split_forbidden(
    records: Iterable[Record], forbidden: Collection[str], ended_ns: int
) -> tuple[list[Record], list[Event]]:
    """Return the records of the allowed streams, and one summary event for each denied stream."""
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
