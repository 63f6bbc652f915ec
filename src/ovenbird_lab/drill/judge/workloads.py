"""Judges what a run's traffic and writes experienced against what the cluster reported. Pure."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace

from ovenbird_lab.drill.record.outage import DATAGRAMS, SESSIONS, Gap, Record, gaps
from ovenbird_lab.drill.record.record import STATUS_SAMPLED, Event, RunRecord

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
