"""Decides which replica of the active-backup databases may be promoted: never one that is older than another host's.

Each host stores a record: the latest term that it knows, the host that was active in it, and the term's successors,
which are the hosts whose replicas were in sync. Only a successor can start the next term. So if all successors of the
latest known term are online and none knows a later term, there is no later term, and the last active host resumes. A
host becomes a successor only after the active host has recorded that, and is promoted only if it replicated until the
active host left. The last active host has all changes of its term unless its disk was reverted to a snapshot, so the
successors also compare their revisions while no host is active.

The record is one line, which the OCF agent also reads and writes. `7 h1 h1 h2` means term 7, active host h1, successors
h1 and h2.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.errors import Refused, UserError

ACTIVE_SCORE = 100
"""Promotion score of the last active host, which may have changes that were not replicated.

While it is active, it adds the number of its term.
"""
SUCCESSOR_SCORE = 50
_ACTIVE, _IN_SYNC = "acts", "in-sync"


@dataclass(frozen=True, slots=True, kw_only=True)
class Term:
    """The period during which one host was active, as known to some host."""

    number: int = 0
    """0: no host has ever been active."""
    active: str = ""
    successors: frozenset[str] = frozenset()

    def __str__(self) -> str:
        return " ".join((str(self.number), self.active or "-", *sorted(self.successors)))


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

    def __str__(self) -> str:
        return f"{_ACTIVE if self.is_active else _IN_SYNC if self.in_sync else '-'} {self.term}"


def read_replica_status(text: str) -> ReplicaStatus:
    """Parse the status that a host has published."""
    word, _, term = text.partition(" ")
    return ReplicaStatus(term=read_term(term), is_active=word == _ACTIVE, in_sync=word == _IN_SYNC)


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionState:
    """A host's view of the cluster at one moment."""

    host: str
    record: Term
    others: Mapping[str, ReplicaStatus]
    """The status of the other hosts that are online."""
    is_active: bool
    """Whether this host's databases are the active ones."""
    followed: int
    """The term whose active host the local databases were last configured to replicate."""
    replicates: bool
    """Whether all local databases report that they are replicating."""
    has_majority: bool
    is_settled: bool
    """Whether it has had quorum with the same hosts for so long that no other host can have been promoted."""
    undeclared: frozenset[str] = frozenset()
    """The online hosts that this host's configuration lacks: it is outdated, or removed them during a split brain."""
    revisions: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """While no host is active: online host, including this one -> the term and the revision of its replica."""
    better_connected: str = ""
    """A host that may be promoted and has the management network, which this host has lost."""
    has_lost_lease: bool = False
    """Whether this host is active only because it has not demoted itself yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionBlocker:
    """Why a replica must not be active."""

    why: str
    newer_hosts: tuple[str, ...] = ()
    """The absent hosts that may have newer data."""
    is_active_undeclared: bool = False
    """Whether the active host is missing from this host's configuration."""

    @classmethod
    def waiting_for(cls, hosts: Collection[str]) -> PromotionBlocker:
        """Return the blocker for absent hosts that may have newer data."""
        return cls(why=f"{_names(hosts)} may have newer data", newer_hosts=tuple(sorted(hosts)))


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionDecision:
    """The decision for one host."""

    status: ReplicaStatus
    """The status to publish, including the record to store."""
    follow: int = 0
    """The term whose active host to replicate; 0: there is none."""
    is_successor: bool = False
    """Whether this replica was in sync until now, or until the active host left. Pass it to the next decision."""
    score: int | None = None
    """The score with which this replica may become or stay active; None: it must not."""
    blocker: PromotionBlocker | None = None

    @property
    def why(self) -> str:
        """Why it must not be active; "" if it may be."""
        return self.blocker.why if self.blocker else ""


def decide_promotion(seen: PromotionState, *, was_successor: bool) -> PromotionDecision:
    """Return the decision for a host. `was_successor` is `is_successor` of the previous decision."""
    decision = _by_data(seen, was_successor=was_successor)
    if seen.better_connected and decision.score is not None:
        why = f"it has lost the management network, unlike {seen.better_connected}"
        return replace(decision, score=None, blocker=PromotionBlocker(why=why))
    return decision


def better_connected(host: str, reach: Mapping[str, int], promotable: Collection[str]) -> str:
    """Return a promotable host that reaches more on the management network than a host does, or ""."""
    return min((name for name in promotable if host in reach and reach.get(name, 0) > reach[host]), default="")


def _by_data(seen: PromotionState, *, was_successor: bool) -> PromotionDecision:
    if seen.is_active:
        return _while_active(seen)
    record = latest_term({**seen.others, seen.host: ReplicaStatus(term=seen.record)})
    if strangers := sorted(host for host in seen.undeclared if seen.others[host].is_active):
        why = f"{strangers[0]} is active, but is not a central host in this host's configuration"
        undeclared = PromotionBlocker(why=why, is_active_undeclared=True)
        return PromotionDecision(status=ReplicaStatus(term=seen.record), blocker=undeclared)
    uncompared = record.successors.intersection({seen.host, *seen.others}).difference(seen.revisions)
    if uncompared and (reverted := _reverted_from(record, seen)):
        # With the later term in its record, this host would resume before the revisions can be compared.
        why = f"{reverted.why}, and the revision of {_names(uncompared)} is unknown"
        return PromotionDecision(status=ReplicaStatus(term=seen.record), blocker=PromotionBlocker(why=why))
    # An active host with an earlier term either starts a later one or steps down. Its data must not replace newer data.
    active_terms = {one.term.number for one in seen.others.values() if one.is_active}
    follow = record.number if record.number in active_terms else 0
    in_sync = bool(follow) and follow == seen.followed and seen.replicates
    is_successor = in_sync or (was_successor and not active_terms and seen.has_majority)
    blocker = _promotion_blocker(seen.host, record, seen.others, is_heir=is_successor)
    if ahead := _ahead_of_last_active(record, seen.revisions):
        why = f"{ahead} has newer data than {record.active}, whose disk was reverted"
        blocker = None if ahead == seen.host else PromotionBlocker(why=why)
        record = replace(record, successors=record.successors | {ahead})  # the snapshot may be older than its sync
    standing = ReplicaStatus(term=record, in_sync=in_sync)
    score = None if blocker else ACTIVE_SCORE if seen.host == record.active else SUCCESSOR_SCORE
    return PromotionDecision(status=standing, follow=follow, is_successor=is_successor, score=score, blocker=blocker)


def _while_active(seen: PromotionState) -> PromotionDecision:
    """Step down if another host knows a later term of this one: it was promoted alone after its disk was reverted."""
    latest = latest_term({host: one for host, one in seen.others.items() if host not in seen.undeclared})
    if reverted := _reverted_from(latest, seen):
        return PromotionDecision(status=ReplicaStatus(term=seen.record, is_active=True), blocker=reverted)
    # A host that thaws still has its score. With a tie, Pacemaker could demote the host that has replaced it.
    record = _updated_record(seen)
    return PromotionDecision(status=ReplicaStatus(term=record, is_active=True), score=ACTIVE_SCORE + record.number)


def _reverted_from(latest: Term, seen: PromotionState) -> PromotionBlocker | None:
    """Return a blocker if this host was active in the latest term, but has no record of that term."""
    if latest.active == seen.host and latest.number > seen.record.number:
        return PromotionBlocker(why=f"its disk was reverted from term {latest.number} to an earlier one")
    return None


def force_promotion(host: str, record: Term, others: Mapping[str, ReplicaStatus], gone: Collection[str]) -> Term:
    """Return the record that promotes a host although lost hosts may have had newer data.

    The operator confirms that the hosts in `gone` are permanently lost. Raises `Refused` or `UserError` with the
    reason.
    """
    if acting := next((name for name, one in others.items() if one.is_active), ""):
        raise Refused(f"{acting} has the active databases: there is nothing to recover", code="is_active", subject=host)
    if alive := sorted(others.keys() & set(gone)):
        raise UserError(f"{alive[0]} is not lost: its Pacemaker responds", subject=alive[0])
    newest = latest_term({**others, host: ReplicaStatus(term=record)})
    if newest != record or (record.active in others and record.active != host):
        better = newest.active if newest.active in others else _names(others.keys())
        hint = f"run the same command on {better}"
        raise Refused(f"{better} has a newer copy", code="not_the_newest", subject=host, hint=hint)
    if left := (record.successors | {record.active}) - others.keys() - {host} - set(gone) - {""}:
        words = " ".join(f"--without {name}" for name in sorted(left | set(gone)))
        raise Refused(
            f"{_names(left)} may have newer data: nothing was changed",
            code="may_come_back",
            subject=min(left),
            hint=(
                "power it on, and the databases resume automatically. Only if it is permanently lost, run "
                f"`ovenbird db recover {words}`"
            ),
        )
    return Term(number=record.number + 1, active=host, successors=frozenset({host}))


def latest_term(standings: Mapping[str, ReplicaStatus]) -> Term:
    """Return the latest term that any host knows, preferring the record of that term's active host."""
    newest = max((one.term.number for one in standings.values()), default=0)
    knowing = {host: one.term for host, one in standings.items() if one.term.number == newest}
    return next((term for host, term in knowing.items() if term.active == host), next(iter(knowing.values()), Term()))


def first_missing_revision(own: Mapping[int, str], active: Mapping[int, str]) -> int | None:
    """Return the first revision of a replica that the active database lacks, or None if it lacks none.

    Both histories map a revision to the UUID of its row, because a host that has lost revisions reuses their numbers.
    """
    oldest = min(active, default=0)  # earlier rows have expired
    return min((number for number, row in own.items() if number >= oldest and active.get(number) != row), default=None)


def _updated_record(seen: PromotionState) -> Term:
    """Return the active host's updated record. A successor that left is kept for a while: it may have been promoted.

    After a split brain, the host that Pacemaker has chosen starts a term that is later than the other host's. Pacemaker
    has not chosen while both are active, and never chooses a host that has lost its lease.
    """
    if seen.has_lost_lease:
        return seen.record
    number = seen.record.number
    rival = max((one.term.number for one in seen.others.values() if one.term.active != seen.host), default=0)
    if rival >= number:
        if any(one.is_active for one in seen.others.values()):
            return seen.record
        return Term(number=rival + 1, active=seen.host, successors=frozenset({seen.host}))
    following = {host for host, one in seen.others.items() if one.in_sync and one.term.number == number}
    former = frozenset[str]() if seen.is_settled else seen.record.successors
    return replace(seen.record, successors=frozenset({seen.host, *following, *former}))


def _ahead_of_last_active(record: Term, revisions: Mapping[str, tuple[int, int]]) -> str:
    """Return the host with the latest changes of a term if the term's active host lacks them, or "".

    That host's snapshot may be from the same term or from an earlier one.
    """
    of_term = [host for host, (number, _) in sorted(revisions.items()) if number == record.number]
    newest = max(of_term, key=revisions.__getitem__, default="")
    return newest if newest and record.active in revisions and revisions[newest] > revisions[record.active] else ""


def _promotion_blocker(
    host: str, record: Term, there: Mapping[str, ReplicaStatus], *, is_heir: bool
) -> PromotionBlocker | None:
    if not record.number:
        return PromotionBlocker(why="no host has ever been active")
    if host not in record.successors:
        return PromotionBlocker(why=f"its replica is not in sync: the latest data was on {_names(record.successors)}")
    if is_heir:
        return None
    if host != record.active:
        return PromotionBlocker.waiting_for([record.active])
    away = record.successors - there.keys() - {host}
    return PromotionBlocker.waiting_for(away) if away else None


def _names(hosts: Iterable[str]) -> str:
    return ", ".join(sorted(hosts))
