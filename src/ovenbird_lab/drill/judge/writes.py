"""Finds lost, duplicated and phantom writes in a run record. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace

from ovenbird_lab.drill.record.record import RunRecord

Violations = Iterable[tuple[int, str, str]]
"""(at_ns, what, evidence) of each violation."""


def lost(record: RunRecord) -> Violations:
    """Yield every acknowledged write that is missing from the desired state or from NB."""
    declared, nb = record.final.objects, record.final.nb_objects
    for write in record.writes:
        if write.outcome != "acked":
            continue
        where = []
        if declared is not None and declared.get(write.object) != write.number:
            where.append(f"the desired state (found: {declared.get(write.object)})")
        if nb is not None and write.number not in nb.get(write.object, ()):
            where.append(f"NB (found: {list(nb.get(write.object, ()))})")
        if where:
            at_ns = write.answered_ns or write.sent_ns
            yield (
                at_ns,
                f"write {write.number} was acknowledged but is lost",
                f"{write.object} is missing from {' and '.join(where)}",
            )


def lost_from_backup(record: RunRecord) -> Violations:
    """Yield the lost writes that were acknowledged before the first step, which is a backup."""
    writes = [write for write in record.writes if write.answered_ns and write.answered_ns < record.fault_ns]
    yield from lost(replace(record, writes=writes))


def duplicated(record: RunRecord) -> Violations:
    """Yield every write that is present more than once."""
    sent = {write.number: write.sent_ns for write in record.writes}
    for number, count in Counter((record.final.objects or {}).values()).items():
        if count > 1:
            names = [name for name, value in (record.final.objects or {}).items() if value == number]
            yield (
                sent.get(number, record.meta.ended_ns),
                f"write {number} is in the desired state {count} times",
                (", ".join(names)),
            )
    rows = Counter(number for numbers in (record.final.nb_objects or {}).values() for number in numbers)
    for number, count in rows.items():
        if count > 1:
            yield sent.get(number, record.meta.ended_ns), f"write {number} is in NB {count} times", ""


def phantom(record: RunRecord) -> Violations:
    """Yield every write that is present although it was never sent or was refused."""
    possible = {(write.object, write.number) for write in record.writes if write.outcome != "refused"}
    refused = {(write.object, write.number) for write in record.writes} - possible
    declared = {(name, value) for name, value in (record.final.objects or {}).items()}
    rows = {(name, value) for name, values in (record.final.nb_objects or {}).items() for value in values}
    for where, present in (("the desired state", declared), ("NB", rows)):
        for name, value in sorted(present - possible, key=str):
            why = "was refused" if (name, value) in refused else "was never sent"
            yield record.meta.ended_ns, f"write {value} {why} but is in {where}", str(name)
