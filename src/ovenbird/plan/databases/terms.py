"""The terms that an active-backup Ovenbird database stores, and what follows from them (ADR 0063). Pure.

Each promotion adds a row to the table `Term`, whose UUID is the term's random ID. The beginning of a term, each
revision and each other change advance the copy's *position*, so a copy has a lineage like that of a Raft member.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from ovenbird.plan.databases.lineage import EID_DIGITS, MAX_SPANS, Lineage, Order, Span, compare, last_index

TERMS, STANDBYS = "Term", "Standby"
"""Tables of the Ovenbird database."""
HANDOVER_KEY = "ovenbird-handover"
"""In the external_ids of NB_Global and SB_Global: the last change before a planned switchover."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NbPosition:
    """How far a copy of NB has got. The active controller advances its beat every few seconds."""

    beat: int = 0
    handover: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredTerm:
    """A row of the table `Term`."""

    id: str
    number: int
    host: str
    first: int
    """The position of its beginning."""
    revision: int = 0
    """The revision of the desired state at its beginning."""
    nb: NbPosition = NbPosition()
    """The position of NB at its beginning."""
    changes: int = 0
    """The position of its last change, less the revision. It counts on from the previous term."""
    standbys: Mapping[str, int] = field(default_factory=dict)
    """The hosts that must confirm a change before it is acknowledged, with the position at which each was listed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmation:
    """A row of the table `Standby`: what a standby's agent has found in its own replicas."""

    term: str
    """The ID of the replica's last term."""
    position: int
    listed: int = 0
    """The host's entry in that term's `standbys`, or 0."""
    beat: int = 0
    """Advances whenever all three replicas have reached what the active databases had a moment before."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """The terms and the position of one copy of the Ovenbird database."""

    terms: tuple[StoredTerm, ...] = ()
    """Oldest first. Empty before the first promotion, and with a schema before 1.10.0."""
    revision: int = 0
    confirmations: Mapping[str, Confirmation] = field(default_factory=dict)

    @property
    def term(self) -> StoredTerm | None:
        """The last term."""
        return self.terms[-1] if self.terms else None

    @property
    def position(self) -> int:
        """The position of the last change."""
        return self.revision + (self.term.changes if self.term else 0)

    @property
    def lineage(self) -> Lineage:
        """One span for each term."""
        ends = [*(term.first - 1 for term in self.terms[1:]), self.position]
        pairs = zip(self.terms, ends, strict=False)
        return tuple(Span(term.number, term.first, last, term.id[:EID_DIGITS]) for term, last in pairs)

    def confirmation(self, host: str, beat: int) -> Confirmation | None:
        """Return what the host that has this copy can confirm."""
        if self.term is None:
            return None
        return Confirmation(
            term=self.term.id, position=self.position, listed=self.term.standbys.get(host, 0), beat=beat
        )

    def next_term(self, term_id: str, number: int, host: str, nb: NbPosition) -> StoredTerm:
        """Return the term with which a host that has this copy becomes active.

        It waits for the other standbys of the last term, which may be promoted until they have learned of it.
        """
        first = self.position + 1
        standbys = {name: first for name in (self.term.standbys if self.term else ()) if name != host}
        changes = first - self.revision
        return StoredTerm(
            id=term_id,
            number=number,
            host=host,
            first=first,
            revision=self.revision,
            nb=nb,
            changes=changes,
            standbys=standbys,
        )

    def kept_terms(self, number: int) -> list[StoredTerm]:
        """Return the terms that remain when another one begins. A conversion from Raft numbers them from 1 again."""
        return [term for term in self.terms if term.number < number][1 - MAX_SPANS :]


def read_copy(revision: int, terms: Mapping[str, Mapping[str, Any]], standbys: Iterable[Mapping[str, Any]]) -> Copy:
    """Return a copy from its rows. `terms` are by UUID."""
    stored = (
        StoredTerm(
            id=uuid,
            nb=NbPosition(beat=row["nb_beat"], handover=row["nb_handover"]),
            standbys=dict(row["standbys"]),
            **{column: row[column] for column in ("number", "host", "first", "revision", "changes")},
        )
        for uuid, row in terms.items()
    )
    confirmations = {
        row["host"]: Confirmation(term=row["term"], position=row["position"], listed=row["listed"], beat=row["beat"])
        for row in standbys
    }
    ordered = tuple(sorted(stored, key=lambda term: term.number))
    return Copy(terms=ordered, revision=revision, confirmations=confirmations)


class Safety(Enum):
    """Whether a committed change may be acknowledged."""

    SAFE = "safe"
    UNCONFIRMED = "unconfirmed"
    LOST = "lost"


def safety(written: Lineage, active: Copy, centrals: Collection[str]) -> Safety:
    """Judge the last change of a lineage by the active database's copy."""
    if active.term is None or not written:
        return Safety.SAFE
    if compare(written, active.lineage) not in (Order.EQUAL, Order.BEHIND):
        return Safety.LOST
    for host in active.term.standbys.keys() & set(centrals):
        confirmed = active.confirmations.get(host)
        if confirmed is None or confirmed.term != active.term.id or confirmed.position < last_index(written):
            return Safety.UNCONFIRMED
    return Safety.SAFE


def is_forgotten(archived: Sequence[StoredTerm], active: Sequence[StoredTerm]) -> bool:
    """Whether a copy is older than all terms that its cluster still stores, so that they cannot be compared."""
    return bool(archived) and len(active) >= MAX_SPANS and active[0].number > archived[-1].number


def fork(archived: Sequence[StoredTerm], active: Sequence[StoredTerm]) -> StoredTerm | None:
    """Return the term at whose beginning an archived copy and its cluster parted.

    Returns None if the copy is a replica of the cluster's current term, or if the cluster has forgotten its terms.
    """
    if not archived:
        return active[-1] if active else None
    shared = {term.id for term in archived} & {term.id for term in active}
    last_shared = max((term.number for term in active if term.id in shared), default=0)
    if not active or is_forgotten(archived, active):
        return None
    later = (term for term in (*archived, *active) if term.number > last_shared)
    return min(later, key=lambda term: (term.nb.beat, term.first), default=None)


def has_only_unconfirmed(archived: Sequence[StoredTerm], active: Sequence[StoredTerm]) -> bool:
    """Whether the changes that an archived copy has beyond its cluster were still waiting for their confirmation.

    That is so if the standby for which they waited has taken over. A forced promotion skips a number.
    """
    if not archived or archived[-1].id not in {term.id for term in active}:
        return False
    last = archived[-1]
    return any(
        term.number == last.number + 1 and last.standbys.get(term.host, term.first) < term.first for term in active
    )
