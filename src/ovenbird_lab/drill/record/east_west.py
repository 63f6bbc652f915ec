"""Finds the lost packets of east-west streams, which pass through no gateway. It does not evaluate the loss."""

from __future__ import annotations

from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import RunRecord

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
