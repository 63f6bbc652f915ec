"""What the observers of a run could not see of a database: nothing is known of that time, neither good nor bad.

Only times count in which the database may have worked: while most of its members are off, nothing can be written to
it, seen or not. Pure: from a record alone. This module must never judge.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from ovenbird_lab.drill.record.outage import NS_PER_MS, Gap
from ovenbird_lab.drill.record.record import MEMBER_WATCHED, RunRecord

MAX_UNOBSERVED_SHARE = 0.5
"""Of what was hidden for a greater part than this, nothing is said."""


def unobserved_gaps(record: RunRecord, database: str) -> list[Gap]:
    """Return the times of a run in which nobody saw what a database held; none in records of earlier versions."""
    events = [each for each in record.timeline if each.kind == MEMBER_WATCHED and each.data["database"] == database]
    sights = {str(event.data["node"]): "unknown" for event in events}
    found: list[Gap] = []
    since_ns: int | None = None
    for event in sorted(events, key=lambda event: event.at_ns):
        sights[str(event.data["node"])] = str(event.data["sight"])
        if not _is_unobserved(sights.values()):
            if since_ns is not None:
                found.append(Gap(start_ns=since_ns, end_ns=event.at_ns))
            since_ns = None
        elif since_ns is None:
            since_ns = event.at_ns
    return found if since_ns is None else [*found, Gap(start_ns=since_ns, end_ns=record.meta.ended_ns)]


def unobserved_ms(record: RunRecord, database: str, gap: Gap) -> float:
    """Return for how long of a gap nobody saw the database."""
    overlaps = (
        min(each.end_ns, gap.end_ns) - max(each.start_ns, gap.start_ns) for each in unobserved_gaps(record, database)
    )
    return sum(max(0, each_ns) for each_ns in overlaps) / NS_PER_MS


def is_unobserved(record: RunRecord, database: str, gap: Gap) -> bool:
    """Whether so little was seen of the database in that time that nothing can be said of it."""
    return unobserved_ms(record, database, gap) > MAX_UNOBSERVED_SHARE * gap.ms


def evidence_check(kind: str, *databases: str) -> Callable[[RunRecord], bool]:
    """Return whether a record has such events, and the databases that they come from were seen from the fault on."""

    def has_seen(record: RunRecord) -> bool:
        since = Gap(start_ns=record.fault_ns, end_ns=record.meta.ended_ns)
        return any(event.kind == kind for event in record.timeline) and not any(
            is_unobserved(record, database, since) for database in databases
        )

    return has_seen


def _is_unobserved(sights: Iterable[str]) -> bool:
    known = list(sights)
    return "seen" not in known and 2 * (len(known) - known.count("off")) > len(known)
