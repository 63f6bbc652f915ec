"""Finds the periods in which the observers could not see a database, and about which nothing is therefore known.

Only periods in which the database may have been working count. While a majority of its members is off, it cannot be
written, whether observed or not. Pure functions of the record; this module does not evaluate the run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from ovenbird_lab.drill.record.outage import NS_PER_MS, Gap
from ovenbird_lab.drill.record.record import MEMBER_WATCHED, RunRecord

MAX_UNOBSERVED_SHARE = 0.5
"""No conclusion is drawn about a period that was unobserved for more than this fraction."""


def unobserved_gaps(record: RunRecord, database: str) -> list[Gap]:
    """Return the periods in which no member of a database was observed. Empty for records of earlier versions."""
    events = [each for each in record.timeline if each.kind == MEMBER_WATCHED and each.data["database"] == database]
    visibility = {str(event.data["node"]): "unknown" for event in events}
    found: list[Gap] = []
    since_ns: int | None = None
    for event in sorted(events, key=lambda event: event.at_ns):
        visibility[str(event.data["node"])] = str(event.data["sight"])
        if not _is_unobserved(visibility.values()):
            if since_ns is not None:
                found.append(Gap(start_ns=since_ns, end_ns=event.at_ns))
            since_ns = None
        elif since_ns is None:
            since_ns = event.at_ns
    return found if since_ns is None else [*found, Gap(start_ns=since_ns, end_ns=record.meta.ended_ns)]


def unobserved_ms(record: RunRecord, database: str, gap: Gap) -> float:
    """Return for how many milliseconds of a gap the database was unobserved."""
    overlaps = (
        min(each.end_ns, gap.end_ns) - max(each.start_ns, gap.start_ns) for each in unobserved_gaps(record, database)
    )
    return sum(max(0, each_ns) for each_ns in overlaps) / NS_PER_MS


def is_unobserved(record: RunRecord, database: str, gap: Gap) -> bool:
    """Return whether the database was unobserved for too much of a gap to draw a conclusion."""
    return unobserved_ms(record, database, gap) > MAX_UNOBSERVED_SHARE * gap.ms


def evidence_check(kind: str, *databases: str) -> Callable[[RunRecord], bool]:
    """Return a predicate: the record has events of `kind`, and the `databases` were observed after the fault."""

    def has_seen(record: RunRecord) -> bool:
        since = Gap(start_ns=record.fault_ns, end_ns=record.meta.ended_ns)
        return any(event.kind == kind for event in record.timeline) and not any(
            is_unobserved(record, database, since) for database in databases
        )

    return has_seen


def _is_unobserved(visibility: Iterable[str]) -> bool:
    known = list(visibility)
    return "seen" not in known and 2 * (len(known) - known.count("off")) > len(known)
