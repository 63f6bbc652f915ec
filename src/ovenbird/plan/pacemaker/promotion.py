"""The one decision of a host with active-backup databases: whether it may be active, and what it does (ADR 0063). Pure.

Three rules keep every acknowledged change on the host that is promoted.

- The active host lists its standbys in the database, and a change is acknowledged when they have confirmed it. It
  takes a standby off the list only when that one can no longer be promoted: it has been barred, or has left.
- A standby that was listed until the active host left may be promoted at once.
- Any other host waits for all successors of the latest known term, because only these can have begun a later one. Their
  copies are then compared, and the newest is promoted.

Time is counted in checks, so that a host that was frozen does not take the gap for evidence.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.databases.lineage import is_newer, leaderships
from ovenbird.plan.databases.terms import Copy, StoredTerm
from ovenbird.plan.pacemaker.record import ReplicaStatus, Term, latest_term

ACTIVE_SCORE = 100
"""Promotion score of the last active host, which may have changes that were not replicated.

While it is active, it adds the number of its term. The OCF agent has the same value.
"""
SUCCESSOR_SCORE = 50
PUBLISHED_TERMS = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class Patience:
    """Numbers of consecutive checks, which are a second apart."""

    stalled: int = 10
    """A standby that has not caught up for so long is barred."""
    excluded: int = 7
    """Longer than the OCF agent's takeover delay, and than Corosync needs to deliver a message or to drop a host."""
    settled: int = 30
    """Longer than a host can wrongly believe that it has quorum: corosync-qdevice(8) needs up to 20 s."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionState:
    """A host's view of the cluster at one moment."""

    host: str
    record: Term
    others: Mapping[str, ReplicaStatus]
    """The status of the other hosts that are online."""
    copy: Copy | None
    """This host's copy of the Ovenbird database; None until its server has loaded it."""
    has_majority: bool
    is_active: bool = False
    """Whether Pacemaker has promoted this host."""
    is_serving: bool = False
    """Whether all its servers respond, and accept changes."""
    followed: int = 0
    """The term whose active host the local databases were last configured to replicate."""
    replicates: bool = False
    """Whether all local servers say that they replicate. They still do after they have lost their connection."""
    is_receiving: bool = False
    """Whether the replicas have just been seen to catch up with an active database."""
    bars: Mapping[str, int] = field(default_factory=dict)
    """Online host -> the term whose active host has barred it from promotion."""
    damaged: tuple[str, ...] = ()
    """The databases whose files on this host have lost records."""
    unfenced: frozenset[str] = frozenset()
    """The offline hosts that may still be running, and may fence this one."""
    undeclared: frozenset[str] = frozenset()
    """The online hosts that this host's configuration lacks: it is outdated, or removed them during a split brain."""
    better_connected: str = ""
    """A host that may be promoted and has the management network, which this host has lost."""
    has_lost_lease: bool = False
    """Whether this host is active only because it has not demoted itself yet."""
    missed_checks: int = 0
    """For how many checks this host has just been frozen. It has not seen whether it was excluded meanwhile."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """What one decision passes to the next."""

    is_successor: bool = False
    """Whether this replica was in sync until now, or until the active host left."""
    peers: frozenset[tuple[str, int]] = frozenset()
    """The other online hosts, with their bars."""
    stable_checks: int = 0
    """For how long these have not changed, while this host had a quorum."""
    beats: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """On the active host: standby -> its beat, and the number of checks since that has advanced."""


@dataclass(frozen=True, slots=True)
class Archive:
    """Copy the replicas, and have the copies examined for changes that the active host lacks."""


@dataclass(frozen=True, slots=True)
class Follow:
    """Replicate the active host of a term, which replaces the content of the replicas."""

    number: int
    host: str


@dataclass(frozen=True, slots=True)
class Hold:
    """Stop replicating. Otherwise the servers would reconnect, and take the content of a later term unarchived."""


@dataclass(frozen=True, slots=True)
class StoreTerm:
    """Add the active host's term to its database, which lacks it."""


@dataclass(frozen=True, slots=True)
class ListStandbys:
    """Change the standbys whose confirmations a change waits for."""

    hosts: frozenset[str]


@dataclass(frozen=True, slots=True)
class Bar:
    """Bar a host from promotion in a term, or with 0 lift its bar. That works even if its agent is not running."""

    host: str
    number: int


Action = Archive | Follow | Hold | StoreTerm | ListStandbys | Bar


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionBlocker:
    """Why a replica must not be active."""

    why: str
    newer_hosts: tuple[str, ...] = ()
    """The absent hosts that may have newer data."""
    is_active_undeclared: bool = False
    """Whether the active host is missing from this host's configuration."""
    is_damaged: bool = False

    @classmethod
    def waiting_for(cls, hosts: Collection[str]) -> PromotionBlocker:
        """Return the blocker for absent hosts that may have newer data."""
        return cls(why=f"{_names(hosts)} may have newer data", newer_hosts=tuple(sorted(hosts)))


@dataclass(frozen=True, slots=True, kw_only=True)
class PromotionDecision:
    """The decision for one host."""

    status: ReplicaStatus
    """The status to publish, including the record to store. The record is stored before the actions are taken."""
    actions: tuple[Action, ...] = ()
    """Each is taken only if the earlier ones have succeeded."""
    score: int | None = None
    """The score with which this replica may become or stay active; None: it must not."""
    blocker: PromotionBlocker | None = None
    memory: Memory = field(default_factory=Memory)

    @property
    def why(self) -> str:
        """Why it must not be active; "" if it may be."""
        return self.blocker.why if self.blocker else ""


PATIENCE = Patience()


def decide_promotion(seen: PromotionState, memory: Memory, patience: Patience = PATIENCE) -> PromotionDecision:
    """Return the decision for a host. `memory` is that of the previous decision."""
    peers = frozenset((host, seen.bars.get(host, 0)) for host in seen.others)
    # Without a quorum, a host keeps its lease only in Pacemaker's maintenance mode, in which no other is promoted.
    is_stable = (seen.has_majority or seen.is_active) and not seen.has_lost_lease and peers == memory.peers
    stable_checks = min(memory.stable_checks + 1, patience.settled) if is_stable else 0
    memory = replace(memory, peers=peers, stable_checks=stable_checks)
    decision = _while_active(seen, memory, patience) if seen.is_active else _while_standby(seen, memory, patience)
    if seen.damaged:
        why = f"its file of {_names(seen.damaged)} is damaged or was missing"
        return replace(decision, score=None, blocker=PromotionBlocker(why=why, is_damaged=True))
    if seen.better_connected and decision.score is not None:
        why = f"it has lost the management network, unlike {seen.better_connected}"
        return replace(decision, score=None, blocker=PromotionBlocker(why=why))
    return decision


def may_prepare_term(seen: PromotionState, record: Term) -> bool:
    """Whether to prepare the next term. The OCF agent promotes no host without one, whatever its score.

    An active host that is demoted must first find out whether a successor has replaced it.
    """
    is_alone = record.successors == {seen.host}
    return seen.host in record.successors and not seen.damaged and (is_alone or not seen.is_active)


def next_record(record: Term, term: StoredTerm) -> Term:
    """Return the record with which a term begins. Its standbys may be promoted before they have learned of it."""
    return replace(record.next(term.host), successors=frozenset({term.host, *term.standbys}))


def better_connected(host: str, reach: Mapping[str, int], promotable: Collection[str]) -> str:
    """Return a promotable host that reaches more on the management network than a host does, or ""."""
    return min((name for name in promotable if host in reach and reach.get(name, 0) > reach[host]), default="")


def _while_standby(seen: PromotionState, memory: Memory, patience: Patience) -> PromotionDecision:
    record = latest_term({**seen.others, seen.host: ReplicaStatus(term=seen.record)})
    active = {one.term.number: host for host, one in seen.others.items() if one.is_active}
    if strangers := sorted(host for host in seen.undeclared if seen.others[host].is_active):
        why = f"{strangers[0]} is active, but is not a central host in this host's configuration"
        undeclared = PromotionBlocker(why=why, is_active_undeclared=True)
        return PromotionDecision(status=ReplicaStatus(term=seen.record), blocker=undeclared)
    # An active host with an earlier term either starts a later one or steps down. Its data must not replace newer data.
    was_present = seen.missed_checks < patience.excluded
    source = active.get(record.number, "") if was_present else ""
    is_following = bool(source) and seen.followed == record.number
    is_barred = seen.bars.get(seen.host, 0) >= record.number > 0
    in_sync = is_following and seen.replicates and _is_listed(seen, record) and not is_barred
    outlasts_active = memory.is_successor and not active and was_present and seen.has_majority and not is_barred
    memory = replace(memory, is_successor=(in_sync or outlasts_active) and not seen.damaged, beats={})

    blocker = None
    if not (memory.is_successor and seen.host in record.successors):
        blocker = _blocker(seen, record, is_barred=is_barred, has_active=bool(active))
        blocker = blocker or _uncompared(seen, record, memory, patience)
    if blocker is None:  # the snapshot of a reverted active host may be older than this host's sync
        record = replace(record, successors=record.successors | {seen.host})
    elif _has_forgotten(seen, record):  # with the later term in its record, it would no longer know that
        record = seen.record

    actions: tuple[Action, ...] = ()
    if source and not is_following and seen.copy is not None:
        actions = (*([Archive()] if seen.copy.position or seen.damaged else []), Follow(record.number, source))
    elif not source and (active or not seen.is_receiving):
        actions = (Hold(),)
    if is_barred and blocker is None:  # the host that barred it has lost its data
        actions = (*actions, Bar(seen.host, 0))
    status = ReplicaStatus(
        term=record,
        in_sync=in_sync and not seen.damaged,
        is_barred=is_barred,
        is_damaged=bool(seen.damaged),
        is_loading=seen.copy is None,
        lineage=seen.copy.lineage[-PUBLISHED_TERMS:] if seen.copy and not (source or seen.damaged) else None,
    )
    score = None if blocker else ACTIVE_SCORE if seen.host == record.active else SUCCESSOR_SCORE
    return PromotionDecision(status=status, actions=actions, score=score, blocker=blocker, memory=memory)


def _is_listed(seen: PromotionState, record: Term) -> bool:
    """Whether this host's own replica says that changes wait for it, and so has all that were acknowledged.

    An active host of version 0.2.0 stores no term, and waits for no standby.
    """
    if seen.copy is None:
        return False
    term = seen.copy.term
    return term is None or term.number != record.number or seen.host in term.standbys


def _has_forgotten(seen: PromotionState, latest: Term) -> bool:
    """Whether this host was active in the latest term, but has no record of it, because its disk was reverted."""
    return latest.active == seen.host and latest.number > seen.record.number


def _blocker(seen: PromotionState, record: Term, *, is_barred: bool, has_active: bool) -> PromotionBlocker | None:
    """Return why a host that has not been in sync until now must not be promoted."""
    if not record.number:
        return PromotionBlocker(why="no host has ever been active")
    if seen.copy is None:
        return PromotionBlocker(why="its database server has not loaded the file yet")
    own, last_active = seen.copy.lineage, seen.others.get(record.active)
    is_successor = seen.host in record.successors and (seen.host == record.active or not is_barred)
    replaces_last_active = False
    if last_active is not None and not has_active:
        is_reverted = last_active.lineage is not None and is_newer(own, last_active.lineage)
        term = seen.copy.term
        is_complete = term is not None and term.number == record.number and seen.host in term.standbys
        replaces_last_active = is_reverted or (last_active.is_damaged and is_successor and is_complete)
    if not (is_successor or replaces_last_active):
        latest_on = record.successors - {seen.host}
        blocker = PromotionBlocker(why=f"its replica is not in sync: the latest data was on {_names(latest_on)}")
        return blocker if has_active else replace(blocker, newer_hosts=tuple(sorted(latest_on - seen.others.keys())))
    if seen.host != record.active and not replaces_last_active:
        return PromotionBlocker.waiting_for([record.active])
    if away := record.successors - seen.others.keys() - {seen.host}:
        return PromotionBlocker.waiting_for(away)
    if newer := [host for host, one in seen.others.items() if is_newer(one.lineage or (), own)]:
        return PromotionBlocker(why=f"{_names(newer)} has newer data than {seen.host}")
    return None


def _uncompared(seen: PromotionState, record: Term, memory: Memory, patience: Patience) -> PromotionBlocker | None:
    """Wait for the other hosts' lineages. One without a running agent, or of version 0.2.0, publishes none."""
    is_reverted, own = _has_forgotten(seen, record), seen.copy.lineage if seen.copy else ()

    def is_awaited(other: ReplicaStatus) -> bool:
        if other.is_damaged or other.lineage is not None:
            return is_reverted and not (own or other.lineage or other.is_damaged)
        return is_reverted or memory.stable_checks < (patience.settled if other.is_loading else patience.excluded)

    if unknown := [host for host, one in seen.others.items() if is_awaited(one)]:
        reverted = f"its disk was reverted from term {record.number} to an earlier one, and " if is_reverted else ""
        return PromotionBlocker(why=f"{reverted}the copy on {_names(unknown)} has not been compared yet")
    return None


def _while_active(seen: PromotionState, memory: Memory, patience: Patience) -> PromotionDecision:
    memory = replace(memory, is_successor=False)
    latest = latest_term({host: one for host, one in seen.others.items() if host not in seen.undeclared})
    status = ReplicaStatus(term=seen.record, is_active=True)
    if _has_forgotten(seen, latest) or _is_outdated(seen):  # it was promoted while it was alone
        why = f"its disk was reverted, or it has missed term {latest.number}"
        return PromotionDecision(status=status, blocker=PromotionBlocker(why=why), memory=memory)
    actions: tuple[Action, ...] = ()
    record, term = seen.record, seen.copy.term if seen.copy else None
    rivals = [one for one in seen.others.values() if one.term.active != seen.host and one.term.number >= record.number]
    is_patient = memory.stable_checks < patience.settled
    if seen.has_lost_lease or any(one.is_active or (one.lineage is None and is_patient) for one in rivals):
        pass  # Pacemaker has not chosen between two active hosts yet, or their copies have not been compared
    elif rivals:  # it has chosen this host after a split brain
        record = Term(number=max(one.term.number for one in rivals)).next(seen.host)
    elif term is None or (term.number, term.host) != (record.number, seen.host):
        record = _with_successors(seen, (), is_settled=memory.stable_checks >= patience.settled)
        actions = (StoreTerm(),) if seen.is_serving else ()
    else:
        earlier, memory = memory, replace(memory, beats=dict(_beats(seen, term, memory, patience)))
        listed = _standbys(seen, term, earlier, memory, patience)
        record = _with_successors(seen, listed, is_settled=memory.stable_checks >= patience.settled)
        if seen.is_serving:  # otherwise no standby can keep up, and one of them may have to take over
            relisted = [ListStandbys(listed)] if listed != term.standbys.keys() else []
            actions = (*_bars(seen, term, memory, patience), *relisted)
    # A host that thaws still has its score. With a tie, Pacemaker could demote the host that has replaced it.
    score = ACTIVE_SCORE + record.number
    return PromotionDecision(status=replace(status, term=record), actions=actions, score=score, memory=memory)


def _is_outdated(seen: PromotionState) -> bool:
    """Whether another host's copy has a later term, and knows nothing of the one in which this host is active."""
    own = seen.copy.lineage[-1:] if seen.copy else ()
    copies = (one.lineage for host, one in seen.others.items() if one.lineage and host not in seen.undeclared)
    return bool(own) and any(
        copy[-1].term > own[0].term and not leaderships(own) <= leaderships(copy) for copy in copies
    )


def _beats(
    seen: PromotionState, term: StoredTerm, memory: Memory, patience: Patience
) -> Iterator[tuple[str, tuple[int, int]]]:
    """Yield the beat of each standby and its age. A standby is not blamed while this host's own servers fail."""
    assert seen.copy is not None
    for host in seen.others.keys() | term.standbys.keys():
        confirmed = seen.copy.confirmations.get(host)
        beat = confirmed.beat if confirmed and confirmed.term == term.id else 0
        before, age = memory.beats.get(host, (beat, 0))
        yield host, (beat, min(age + 1, patience.stalled) if beat == before and seen.is_serving else 0)


def _standbys(
    seen: PromotionState, term: StoredTerm, earlier: Memory, memory: Memory, patience: Patience
) -> frozenset[str]:
    """Return the hosts whose confirmations a change must wait for."""
    caught_up = {
        host for host in seen.others if host in earlier.beats and memory.beats[host][0] > earlier.beats[host][0]
    }

    def is_excluded(host: str) -> bool:
        if host not in seen.others:
            return memory.stable_checks >= (patience.settled if host in seen.unfenced else patience.excluded)
        if memory.beats[host][1] < patience.stalled or seen.bars.get(host) != term.number:
            return False
        knows = seen.others[host].is_barred and seen.others[host].term.number == term.number
        return knows or memory.stable_checks >= patience.excluded

    return frozenset({*caught_up, *(host for host in term.standbys if not is_excluded(host))})


def _bars(seen: PromotionState, term: StoredTerm, memory: Memory, patience: Patience) -> Iterator[Bar]:
    """Bar every host, unless its replica keeps up and has the change that listed it."""
    assert seen.copy is not None
    for host in sorted(seen.others):
        confirmed, is_stalled = seen.copy.confirmations.get(host), memory.beats[host][1] >= patience.stalled
        if confirmed is not None and not confirmed.term and host in term.standbys and not is_stalled:
            continue  # a server forgets the confirmations when it restarts
        is_listed = confirmed is not None and (confirmed.term, confirmed.listed) == (term.id, term.standbys.get(host))
        number = 0 if is_listed and not is_stalled else term.number
        if seen.bars.get(host, 0) != number:
            yield Bar(host, number)


def _with_successors(seen: PromotionState, listed: Collection[str], *, is_settled: bool) -> Term:
    """Return the active host's record. A successor that has left is kept for a while: it may have been promoted."""
    number = seen.record.number
    following = {host for host, one in seen.others.items() if one.in_sync and one.term.number == number}
    barred = {host for host, one in seen.others.items() if one.is_barred and one.term.number == number}
    former = frozenset[str]() if is_settled else seen.record.successors - barred
    return replace(seen.record, successors=frozenset({seen.host, *listed, *following, *former}))


def force_promotion(host: str, record: Term, others: Mapping[str, ReplicaStatus], gone: Collection[str]) -> Term:
    """Return the record that promotes a host although lost hosts may have had newer data.

    The operator confirms that the hosts in `gone` are permanently lost. Raises `Refused` or `UserError` with the
    reason.
    """
    if acting := next((name for name, one in others.items() if one.is_active), ""):
        raise Refused(f"{acting} has the active databases: there is nothing to recover", code="is_active", subject=host)
    if alive := sorted(others.keys() & set(gone)):
        raise UserError(f"{alive[0]} is not lost: its Pacemaker responds", subject=alive[0])
    intact = {name: one for name, one in others.items() if not one.is_damaged}
    newest = latest_term({**intact, host: ReplicaStatus(term=record)})
    last_active = intact.get(record.active)
    if newest != record or (last_active and last_active.term.number == record.number):
        better = newest.active if newest.active in intact else _names(intact.keys())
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
    return record.next(host)


def _names(hosts: Iterable[str]) -> str:
    return ", ".join(sorted(hosts))
