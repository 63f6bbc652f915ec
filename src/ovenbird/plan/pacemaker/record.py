"""What each host of active-backup databases stores and publishes about the latest term. Pure.

The record is one line, which the OCF agent also reads. `7 h1 h1 h2` means term 7, active host h1, successors h1 and h2.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from ovenbird.plan.databases.lineage import Lineage, lineage_text, read_lineage

_ACTIVE, _IN_SYNC, _BARRED, _DAMAGED, _LOADING, _COPY = "acts", "in-sync", "barred", "damaged", "loading", "copy/"


@dataclass(frozen=True, slots=True, kw_only=True)
class Term:
    """The period during which one host was active, as known to some host."""

    number: int = 0
    """0: no host has ever been active."""
    active: str = ""
    successors: frozenset[str] = frozenset()
    """The hosts that may have begun the next term."""

    def __str__(self) -> str:
        return " ".join((str(self.number), self.active or "-", *sorted(self.successors)))

    def next(self, host: str) -> Term:
        """Return the record with which a host becomes active."""
        return Term(number=self.number + 1, active=host, successors=frozenset({host}))


def read_term(text: str) -> Term:
    """Parse a record. An invalid one counts as empty."""
    words = text.split()
    if len(words) < 2 or not words[0].isdecimal():
        return Term()
    return Term(number=int(words[0]), active=words[1].strip("-"), successors=frozenset(words[2:]))


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaStatus:
    """The database status that a host publishes to the others."""

    term: Term = Term()
    is_active: bool = False
    """Whether its databases are the active ones."""
    in_sync: bool = False
    """Whether its databases replicate the active ones and are complete."""
    is_barred: bool = False
    """Whether it knows that the active host has barred it from promotion."""
    is_damaged: bool = False
    is_loading: bool = False
    """Whether it has not read its copy yet."""
    lineage: Lineage | None = None
    """The end of its copy's lineage, while it follows no active host."""

    def __str__(self) -> str:
        flags = {
            _ACTIVE: self.is_active,
            _IN_SYNC: self.in_sync,
            _BARRED: self.is_barred,
            _DAMAGED: self.is_damaged,
            _LOADING: self.is_loading,
            _COPY + lineage_text(self.lineage or ()).replace(" ", ","): self.lineage is not None,
        }
        return f"{'+'.join(flag for flag, is_set in flags.items() if is_set) or '-'} {self.term}"


def read_replica_status(text: str) -> ReplicaStatus:
    """Parse the status that a host has published."""
    word, _, term = text.partition(" ")
    flags = word.split("+")
    return ReplicaStatus(
        term=read_term(term),
        is_active=_ACTIVE in flags,
        in_sync=_IN_SYNC in flags,
        is_barred=_BARRED in flags,
        is_damaged=_DAMAGED in flags,
        is_loading=_LOADING in flags,
        lineage=read_lineage(flags[-1].removeprefix(_COPY).replace(",", " ")) if flags[-1].startswith(_COPY) else None,
    )


def latest_term(standings: Mapping[str, ReplicaStatus]) -> Term:
    """Return the latest term that any host knows, preferring the record of that term's active host."""
    newest = max((one.term.number for one in standings.values()), default=0)
    knowing = {host: one.term for host, one in standings.items() if one.term.number == newest}
    return next((term for host, term in knowing.items() if term.active == host), next(iter(knowing.values()), Term()))
