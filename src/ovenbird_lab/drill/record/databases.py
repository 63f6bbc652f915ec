"""What the observers of a run saw of the databases, and when they could not see them. Pure."""

from collections.abc import Callable, Iterable, Sequence

from ovenbird_lab.drill.record.outage import NS_PER_MS, Gap, Record
from ovenbird_lab.drill.record.record import EPOCH_CHANGED, MEMBER_WATCHED, Event, RunRecord, Write

MAX_UNOBSERVED_SHARE = 0.5
"""No conclusion is drawn about a period that was unobserved for more than this fraction."""


def unobserved_gaps(record: RunRecord, database: str) -> list[Gap]:
    """Return the periods in which no member of a database was observed. Empty for records of earlier versions.

    Only periods in which the database may have been working count. While a majority of its members is off, it cannot be
    written, whether observed or not.
    """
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


NAME = "nb"


def commits(writes: Sequence[Write], timeline: Iterable[Event]) -> Record:
    """Return the acknowledged writes as a stream: sent to the API, and received when first observed in NB.

    An acknowledgement only means that the write is in the Ovenbird database, but the network follows NB. With each NB
    transaction, the active controller stores the revision that NB now contains, and the observers record changes of
    that row.
    """
    seen = sorted((event.at_ns, int(event.data["revision"])) for event in timeline if event.kind == EPOCH_CHANGED)
    acked = sorted((write for write in writes if write.revision is not None), key=lambda write: write.revision or 0)
    received: list[tuple[int, int]] = []
    waiting = iter(acked)
    write = next(waiting, None)
    for at_ns, revision in seen:
        while write is not None and (write.revision or 0) <= revision:
            received.append((write.number, max(at_ns, write.sent_ns)))
            write = next(waiting, None)
    spacing_ns = (writes[-1].sent_ns - writes[0].sent_ns) / (len(writes) - 1) if len(writes) > 1 else 0
    return Record(
        name=NAME,
        interval_ms=spacing_ns / NS_PER_MS,
        sent=[(write.number, write.sent_ns) for write in writes if write.revision is not None],
        received=sorted(received, key=lambda pair: pair[1]),
        kind="nb",
    )


class MergedHistory[T]:
    """The successive states of one value, in log order.

    Every member shows a prefix of the same log, so a state is new only if it goes beyond the known history. A lagging
    follower, or a partitioned member with an old state, must not look like a change back to that state.
    """

    def __init__(self, *, recurs: bool) -> None:
        """`recurs` says whether the value can return to an earlier state."""
        self.states: list[T] = []
        self._recurs = recurs
        self._seen: dict[str, int] = {}
        """Connected member -> number of states that it has shown."""

    def observe(self, member: str, state: T, *, first: bool = False) -> bool:
        """Add a state observed on a member, and return whether it is new. `first` marks the first after connecting."""
        seen = self._seen.get(member, 0)
        if not first and seen and self.states[seen - 1] == state:
            return False
        known = self._find_after_connect(state) if first else self._find_next(state, seen)
        if known is None:
            self.states.append(state)
        self._seen[member] = len(self.states) if known is None else known + 1
        return known is None

    def disconnected(self, member: str) -> None:
        """Forget the position of a member that has disconnected."""
        self._seen.pop(member, None)

    def _find_next(self, state: T, seen: int) -> int | None:
        """Return the index of a member's next state among the states that other members have already shown."""
        return next((at for at in range(seen, len(self.states)) if self.states[at] == state), None)

    def _find_after_connect(self, state: T) -> int | None:
        """Return the index of the known state that a newly connected member is in.

        If no connected member confirms the latest state, a recurring value may have returned to an earlier state. In
        that case only the latest state counts as known.
        """
        confirmed = len(self.states) in self._seen.values()
        oldest = len(self.states) - 1 if self._recurs and not confirmed else 0
        return next((at for at in reversed(range(max(0, oldest), len(self.states))) if self.states[at] == state), None)
