"""The one decision of a running Raft member: whether it keeps serving, and what it does otherwise (ADR 0063). Pure.

Watchers observe one aspect each, at the pace that its cost allows. Nothing is replaced on a single observation unless
that is conclusive. `plan.raft.bootstrap` decides for a member that has no file, or has not started yet.
"""

from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird.model.reports.raft_status import LeaderOpinion
from ovenbird.model.versions import release_of
from ovenbird.plan.raft.quorum import majority

CONFIRMATIONS = 3
"""Consecutive observations that a member is removed, or that the others have quorum: they may be about to withdraw."""
MISSING_CONFIRMATIONS = 2
"""Consecutive observations that the file is missing. The member may just be shutting down."""
DAMAGED_S = HEARTBEAT_STALE_S
INCONSISTENT_S = HEARTBEAT_STALE_S + 4.0
"""The other members may have skipped the same change, so their earlier reports must have expired."""
TRANSFER_INTERVAL_S = 10.0
"""Minimum time between leadership transfers. If all members are inconsistent, leadership only circulates."""
MAX_TRANSFERS = 2
"""Leadership transfers that a leaving member tries.

OVS 3.1.0 transfers leadership to the first other member in its table, also on a clean shutdown. Two leaving members can
therefore pass it back and forth forever, and only an election gives it to a third member.
"""
EARLY_ELECTION_RELEASES = ("3.1", "3.5", "4.0")
"""The releases of Open vSwitch on which the message `become_leader` has been tried. It is internal to OVSDB."""


class Action(Enum):
    """What a host does about its member. Without any action, the member keeps serving."""

    REJOIN = "archive the file, and join as a new member"
    RECOVER = "make this copy a new cluster, as an operator has requested"
    RECREATE = "make this copy a new cluster, because the only member must change its address"
    HOLD = "stop the server, which must not vote"
    REWIND = "take back the commits that the leader has replaced"
    REWRITE_FILE = "have the server write its file again"
    STOP_WRITING = "stop the server before a failed write damages its log"
    RETRY_JOIN = "restart the server, if its join has been stuck for long enough"
    TRANSFER_LEADERSHIP = "transfer the leadership"
    FORCE_ELECTION = "restart the server, or else transfer the leadership"
    STAND_FOR_ELECTION = "have the server start an election without waiting for its timer"
    ABORT_CONNECTIONS = "end this host's connections to the former leader, which would take seconds to time out"

    @property
    def is_final(self) -> bool:
        """Whether it replaces the member's file, so that the watchers must end first."""
        return self in (Action.REJOIN, Action.RECOVER, Action.RECREATE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Joining:
    """The progress of a member that is not ready yet."""

    is_waiting: bool
    """Whether it is joining and idle. A large snapshot keeps it working instead."""
    has_leader: bool = False
    """Whether the leader responds. A large snapshot keeps it from that, too."""
    since_last_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """Whether the server can write its log."""

    trouble: str
    is_running: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class File:
    """The condition of the member's file."""

    is_missing: bool = False
    """Whether it is missing while the server runs."""
    is_damaged: bool = False
    """Whether it keeps the server from starting."""
    has_other_leader: bool = False
    """Whether a member on another host is the leader, and therefore has every acknowledged change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Consistency:
    """Whether the member has skipped a change."""

    is_inconsistent: bool
    is_leader: bool = False
    """Whether it leads other members."""
    has_consistent_majority: bool = False
    is_paused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """Whether the member has forgotten entries, or has entries that its cluster lacks."""

    must_not_vote: bool
    is_stopped: bool = False
    can_rewind: bool = False
    """Whether its log already is the leader's."""
    others_have_quorum: bool = False
    is_paused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """Whether the member still belongs to the cluster."""

    is_cluster_replaced: bool = False
    is_out: bool = False
    """Whether it is disconnected, has left, or cannot start."""
    is_unlisted: bool = False
    """Whether the leader's host reports a list without it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Leaving:
    """The state of a member whose host is no longer central, or has a new address."""

    has_left: bool = False
    is_only_member: bool = False
    is_only_central: bool = False
    is_leader: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderInDoubt:
    """The opinions of a follower that may have lost its leader, and of the other members that have answered."""

    own: LeaderOpinion
    others: tuple[LeaderOpinion, ...] = ()
    members: int
    connected: frozenset[str]
    """The other members that a vote request would reach. The server does not repeat one."""
    version: str
    """The version of the member's server."""
    is_paused: bool = False

    @property
    def voters(self) -> list[LeaderOpinion]:
        """The other members that have lost the same leader. It may be this member, whose server has restarted."""
        own = self.own
        alike = (one for one in self.others if (one.cid, one.term) == (own.cid, own.term))
        alike = (one for one in alike if one.address in self.connected)
        if not own.leader:
            return [one for one in alike if one.leader == own.address]
        return [one for one in alike if one.leader == own.leader and one.is_leader_dead and own.is_leader_dead]

    @property
    def has_majority(self) -> bool:
        """Whether this member and its voters could elect a leader."""
        return bool(self.voters) and 1 + len(self.voters) >= majority(self.members)


@dataclass(frozen=True, slots=True, kw_only=True)
class SilentLeaderReplaced:
    """The member has a new leader, and the host of the former one does not respond."""

    address: str
    """That host's IP address."""
    is_paused: bool = False


@dataclass(frozen=True, slots=True)
class RecoveryRequested:
    """An operator has requested that this copy become a new cluster."""


Succession = LeaderInDoubt | SilentLeaderReplaced
Observation = Joining | Disk | File | Consistency | History | Membership | Leaving | Succession | RecoveryRequested


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """What one decision passes to the next. Times are monotonic."""

    join_stuck_s: float = 0.0
    times_missing: int = 0
    times_removed: int = 0
    times_dispensable: int = 0
    damaged_since_s: float | None = None
    replaceable_since_s: float | None = None
    transferred_s: float | None = None
    transfers: int = 0


Decision = tuple[tuple[Action, ...], Memory]


def decide_member(seen: Observation, memory: Memory, now_s: float) -> Decision:
    """Return the actions that an observation calls for, and the memory for the next one."""
    match seen:
        case Joining():  # OVS 3.1.0 can get stuck (fixed by af5a99737 in 3.1.5)
            stuck_s = memory.join_stuck_s + seen.has_leader * seen.since_last_s if seen.is_waiting else 0.0
            return _when(seen.is_waiting and seen.has_leader, Action.RETRY_JOIN), replace(memory, join_stuck_s=stuck_s)
        case File():
            return _by_file(seen, memory, now_s)
        case Consistency():
            return _by_consistency(seen, memory, now_s)
        case History():
            return _by_history(seen, memory)
        case Membership():
            times = memory.times_removed + 1 if seen.is_out and seen.is_unlisted else 0
            is_removed = seen.is_cluster_replaced or times >= CONFIRMATIONS
            return _when(is_removed, Action.REJOIN), replace(memory, times_removed=times)
        case Leaving():
            return _by_leaving(seen, memory)
        case _:
            return _without_memory(seen), memory


def _without_memory(seen: Disk | Succession | RecoveryRequested) -> tuple[Action, ...]:
    match seen:
        case Disk():
            return _when(bool(seen.trouble) and seen.is_running, Action.STOP_WRITING)
        case LeaderInDoubt():
            return _when(_should_stand(seen), Action.STAND_FOR_ELECTION)
        case SilentLeaderReplaced():
            return _when(not seen.is_paused, Action.ABORT_CONNECTIONS)
        case RecoveryRequested():
            return (Action.RECOVER,)


def _should_stand(seen: LeaderInDoubt) -> bool:
    """Return whether this member can expect to win. A failed election is worse than none: it restarts the timers."""
    own, release = seen.own, release_of(seen.version)
    opinions = (one for one in (own, *seen.others) if one.cid == own.cid)
    has_election_begun = any(one.is_outdated or one.term > own.term for one in opinions)
    if seen.is_paused or release not in EARLY_ELECTION_RELEASES or has_election_begun or not seen.has_majority:
        return False
    if not own.leader:  # the others find the port open again, so none of them stands
        return not own.is_inconsistent and all(one.log_end <= own.log_end for one in seen.voters)
    return own == max(own, *seen.voters, key=lambda one: (one.log_end, not one.is_inconsistent, one.address))


def _by_file(seen: File, memory: Memory, now_s: float) -> Decision:
    times = memory.times_missing + 1 if seen.is_missing else 0
    since_s = _since_s(seen.is_damaged and seen.has_other_leader, memory.damaged_since_s, now_s)
    actions = _when(times >= MISSING_CONFIRMATIONS, Action.REWRITE_FILE)
    actions += _when(since_s is not None and now_s - since_s >= DAMAGED_S, Action.REJOIN)
    return actions, replace(memory, times_missing=times, damaged_since_s=since_s)


def _by_consistency(seen: Consistency, memory: Memory, now_s: float) -> Decision:
    may_repair = seen.is_inconsistent and not seen.is_paused
    since_s = _since_s(may_repair and seen.has_consistent_majority, memory.replaceable_since_s, now_s)
    memory = replace(memory, replaceable_since_s=since_s)
    if since_s is not None and now_s - since_s >= INCONSISTENT_S:
        return (Action.REJOIN,), memory
    is_due = memory.transferred_s is None or now_s - memory.transferred_s >= TRANSFER_INTERVAL_S
    if may_repair and seen.is_leader and is_due:
        return (Action.TRANSFER_LEADERSHIP,), replace(memory, transferred_s=now_s)
    return (), memory


def _by_history(seen: History, memory: Memory) -> Decision:
    # A rewind needs no quorum, because a leader with the lost entries can replace those of all other members.
    is_held = seen.must_not_vote and seen.is_stopped and not seen.is_paused
    times = memory.times_dispensable + 1 if is_held and seen.others_have_quorum and not seen.can_rewind else 0
    actions = _when(seen.must_not_vote and not seen.is_stopped, Action.HOLD)
    actions += _when(is_held and seen.can_rewind, Action.REWIND) + _when(times >= CONFIRMATIONS, Action.REJOIN)
    return actions, replace(memory, times_dispensable=times)


def _by_leaving(seen: Leaving, memory: Memory) -> Decision:
    if seen.has_left:
        return (Action.REJOIN,), memory
    if seen.is_only_member:  # no other member would keep the data while it rejoins
        return _when(seen.is_only_central, Action.RECREATE), memory
    if not seen.is_leader:
        return (), memory
    if memory.transfers >= MAX_TRANSFERS:
        return (Action.FORCE_ELECTION,), memory
    return (Action.TRANSFER_LEADERSHIP,), replace(memory, transfers=memory.transfers + 1)


def _since_s(holds: bool, since_s: float | None, now_s: float) -> float | None:
    """Return since when a condition has held without interruption."""
    if not holds:
        return None
    return now_s if since_s is None else since_s


def _when(condition: bool, action: Action) -> tuple[Action, ...]:
    return (action,) if condition else ()
