"""Which host's copy of active-backup databases may become the active one: never an older one than another host has.

Each host keeps a record: the latest term that it knows of, who was active in it, and its heirs, the hosts whose copies
were complete. Only an heir of a term can begin the next one. So when all heirs of the latest known term are there, and
none knows of a later one, there is none, and who was active in it goes on. A host becomes an heir only after the active
one has written that down, and takes over only if it has followed to the end.

A record is one line, which the OCF agent reads and writes as well: `7 h1 h1 h2` is term 7, active h1, heirs h1 and h2.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from ovenbird.model.errors import Refused, UserError

ACTIVE_SCORE = 100
"""Of the host that was active last: it may have what did not reach the others any more."""
SUCCESSOR_SCORE = 50
_ACTIVE, _IN_SYNC = "acts", "in-sync"


@dataclass(frozen=True, slots=True, kw_only=True)
class Term:
    """The time in which one host was active, as somebody knows of it."""

    number: int = 0
    """0: there never was one."""
    active: str = ""
    successors: frozenset[str] = frozenset()

    def __str__(self) -> str:
        return " ".join((str(self.number), self.active or "-", *sorted(self.successors)))


def read_term(text: str) -> Term:
    """Read a record; one that cannot be read is none."""
    words = text.split()
    if len(words) < 2 or not words[0].isdecimal():
        return Term()
    return Term(number=int(words[0]), active=words[1].strip("-"), successors=frozenset(words[2:]))


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaStatus:
    """What a host tells the others of its databases."""

    term: Term = Term()
    acts: bool = False
    """Whether they are the active ones."""
    in_sync: bool = False
    """Whether they follow the active ones, and have all of them."""

    def __str__(self) -> str:
        return f"{_ACTIVE if self.acts else _IN_SYNC if self.in_sync else '-'} {self.term}"


def read_replica_status(text: str) -> ReplicaStatus:
    """Read what a host tells."""
    word, _, term = text.partition(" ")
    return ReplicaStatus(term=read_term(term), acts=word == _ACTIVE, in_sync=word == _IN_SYNC)


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionState:
    """What a host knows at one moment."""

    host: str
    record: Term
    others: Mapping[str, ReplicaStatus]
    """Of those that are there."""
    acts: bool
    """Whether this host's databases are the active ones."""
    followed: int
    """Number of the term whose active host they were last told to follow."""
    replicates: bool
    """Whether all of them say that they do."""
    has_majority: bool
    is_settled: bool
    """Whether it has had the majority with the same hosts for so long that no other one can have taken over."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionDecision:
    """What follows from that."""

    standing: ReplicaStatus
    """With the record to keep."""
    follow: int = 0
    """Number of the term whose active host is to be followed; 0: there is none."""
    is_successor: bool = False
    """Whether this copy has followed the active one until now, or until that one left: to be given to the next look."""
    score: int | None = None
    """With which score this copy may become, or stay, the active one; None: it must not."""
    why: str = ""
    """Why not."""


def decide_promotion(seen: PromotionState, *, was_heir: bool) -> PromotionDecision:
    """Return what a host has to do; `was_heir` is what the look before said."""
    if seen.acts:
        return PromotionDecision(standing=ReplicaStatus(term=_updated_record(seen), acts=True), score=ACTIVE_SCORE)
    record = latest_term({**seen.others, seen.host: ReplicaStatus(term=seen.record)})
    follow = max((one.term.number for one in seen.others.values() if one.acts), default=0)
    in_sync = bool(follow) and follow == seen.followed == record.number and seen.replicates
    is_heir = in_sync or (was_heir and not follow and seen.has_majority)
    standing = ReplicaStatus(term=record, in_sync=in_sync)
    why = _promotion_blocker(seen.host, record, seen.others, is_heir=is_heir)
    score = None if why else ACTIVE_SCORE if seen.host == record.active else SUCCESSOR_SCORE
    return PromotionDecision(standing=standing, follow=follow, is_successor=is_heir, score=score, why=why)


def force_promotion(host: str, record: Term, others: Mapping[str, ReplicaStatus], gone: Collection[str]) -> Term:
    """Return the record with which a host goes on though hosts are gone that may have had later copies.

    A person says that they are, for good. Raises `Refused` or `UserError` with the reason.
    """
    if acting := next((name for name, one in others.items() if one.acts), ""):
        raise Refused(f"{acting} has the active databases: there is nothing to recover", code="is_active", subject=host)
    if alive := sorted(others.keys() & set(gone)):
        raise UserError(f"{alive[0]} is not gone: its Pacemaker answers", subject=alive[0])
    newest = latest_term({**others, host: ReplicaStatus(term=record)})
    if newest != record or (record.active in others and record.active != host):
        better = newest.active if newest.active in others else _names(others.keys())
        hint = f"type the same command on {better}"
        raise Refused(f"{better} has a newer copy", code="not_the_newest", subject=host, hint=hint)
    if left := (record.successors | {record.active}) - others.keys() - {host} - set(gone) - {""}:
        words = " ".join(f"--without {name}" for name in sorted(left | set(gone)))
        raise Refused(
            f"{_names(left)} may have a later copy: nothing was changed",
            code="may_come_back",
            subject=min(left),
            hint=f"switch it on, and the databases go on by themselves. Only if it is gone for good: "
            f"`ovenbird recover {words}`",
        )
    return Term(number=record.number + 1, active=host, successors=frozenset({host}))


def latest_term(standings: Mapping[str, ReplicaStatus]) -> Term:
    """Return the latest term that somebody knows of; by the word of who was active in it, if that one is there."""
    newest = max((one.term.number for one in standings.values()), default=0)
    knowing = {host: one.term for host, one in standings.items() if one.term.number == newest}
    return next((term for host, term in knowing.items() if term.active == host), next(iter(knowing.values()), Term()))


def _updated_record(seen: PromotionState) -> Term:
    """Return the record of the active host as it should be now; an heir who left may have taken over for a while.

    Where two were active at once, Pacemaker has chosen this one: its term begins anew, later than the other's.
    """
    number = seen.record.number
    rival = max((one.term.number for one in seen.others.values() if one.term.active != seen.host), default=0)
    if rival >= number:
        return Term(number=rival + 1, active=seen.host, successors=frozenset({seen.host}))
    following = {host for host, one in seen.others.items() if one.in_sync and one.term.number == number}
    former = frozenset[str]() if seen.is_settled else seen.record.successors
    return replace(seen.record, successors=frozenset({seen.host, *following, *former}))


def _promotion_blocker(host: str, record: Term, there: Mapping[str, ReplicaStatus], *, is_heir: bool) -> str:
    if not record.number:
        return "no host has ever been active"
    if host not in record.successors:
        return f"its copy is not complete: {_names(record.successors)} had the latest"
    if is_heir:
        return ""
    if host != record.active:
        return f"{record.active} may have a later copy"
    away = record.successors - there.keys() - {host}
    return f"{_names(away)} may have a later copy" if away else ""


def _names(hosts: Iterable[str]) -> str:
    return ", ".join(sorted(hosts))
