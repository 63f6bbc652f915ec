"""Verifies that a saved run still contains everything that was recorded.

A record that dropped an acknowledged write would hide exactly the failure that a drill looks for. This module therefore
computes the totals of a record, which are stored in totals.json and recomputed from the files on every load. A write
that was dropped before saving leaves a gap in the write numbers. This module must not read a clock or a file.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict
from typing import Any

from ovenbird_lab.drill.record.record import RunRecord

DIGEST_LENGTH = 32
"""Length in hexadecimal digits. The digest detects accidents, not tampering."""


def totals(record: RunRecord) -> dict[str, Any]:
    """Return the counts and a digest of each part of a record, in the format of totals.json."""
    return {
        "writes": {
            "sent": len(record.writes),
            "acked": sum(write.outcome == "acked" for write in record.writes),
            "digest": digest(asdict(write) for write in record.writes),
        },
        "events": {"count": len(record.timeline), "digest": digest(asdict(event) for event in record.timeline)},
        "streams": {
            stream.name: {
                "sent": len(stream.sent),
                "received": len(stream.received),
                "digest": digest([list(stream.sent), list(stream.received), list(stream.breaks)]),
            }
            for stream in record.streams
        },
        "final": {"digest": digest([asdict(record.final)])},
    }


def differences(kept: Mapping[str, Any], found: Mapping[str, Any]) -> list[str]:
    """Return the differences between the recorded totals and those of the folder. Empty if the run is intact."""
    wrong = []
    before, now = kept.get("writes", {}), found["writes"]
    for key, noun in (("sent", "writes"), ("acked", "acknowledged writes")):
        if before.get(key) != now[key]:
            wrong.append(f"{before.get(key)} {noun} were recorded, but the folder contains {now[key]}")
    if not wrong and before.get("digest") != now["digest"]:
        wrong.append("the writes differ from what was recorded")
    wrong += _part_differences("events", kept.get("events", {}), found["events"], "count")
    there, recorded = found["streams"], kept.get("streams", {})
    wrong += [f"the stream {name} is missing" for name in recorded if name not in there]
    wrong += [f"the stream {name} was not recorded" for name in there if name not in recorded]
    for name in recorded:
        if name in there:
            wrong += _part_differences(f"packets of {name}", recorded[name], there[name], "received")
    if kept.get("final") != found["final"]:
        wrong.append("final.json differs from what was recorded")
    return wrong


def inconsistencies(record: RunRecord) -> list[str]:
    """Return the internal inconsistencies of a record: a count that differs from the writer's, or bad write numbers."""
    numbers = sorted(write.number for write in record.writes)
    found = _count_mismatches(record)
    if numbers == list(range(1, len(numbers) + 1)):
        return found
    missing = sorted(set(range(1, max(numbers) + 1)) - set(numbers))
    if missing:
        listed = ", ".join(map(str, missing[:5])) + (", ..." if len(missing) > 5 else "")
        return [*found, f"the record lacks {len(missing)} writes (numbers {listed}), so it cannot reveal a lost write"]
    return [*found, "the record has two writes with the same number, so it cannot reveal a duplicated write"]


def _count_mismatches(record: RunRecord) -> list[str]:
    """Compare the record with the writer's own counters, which also detects a dropped last write."""
    acked = sum(write.outcome == "acked" for write in record.writes)
    pairs = (
        ("sent", len(record.writes), record.meta.writes_sent),
        ("acknowledged", acked, record.meta.writes_acked),
    )
    return [
        (f"the writer counted {counted} {verb} writes but the record has {there}, so it cannot reveal a lost write")
        for verb, there, counted in pairs
        if counted is not None and counted != there
    ]


def digest(items: Iterable[Any]) -> str:
    """Return a digest of JSON values. Tuples are treated as lists."""
    summed = hashlib.sha256()
    for item in items:
        summed.update(json.dumps(item, sort_keys=True, separators=(",", ":")).encode())
        summed.update(b"\n")
    return summed.hexdigest()[:DIGEST_LENGTH]


def _part_differences(noun: str, before: Mapping[str, Any], now: Mapping[str, Any], count: str) -> list[str]:
    if before.get(count) != now[count]:
        return [f"{before.get(count)} {noun} were recorded, but the folder contains {now[count]}"]
    return [] if before.get("digest") == now["digest"] else [f"the {noun} differ from what was recorded"]
