"""Quorum checks: which members a database has, which are permanently lost, and which can be removed safely. Pure.

A write needs a majority of the members in the Raft configuration, regardless of the cluster configuration. A host that
lost its files joins as a new member, and its old member stays in the Raft configuration and still counts. Removing a
dead member never endangers the quorum. Removing a live one can, and is refused if too few would remain.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.model.reports.raft_status import Member, RaftStatus


class Liveness(Enum):
    """Whether a member participates in the cluster."""

    UP = "lives"
    DOWN = "away"
    """It does not participate, but its host may bring it back with its file."""
    UNKNOWN = "unknown"
    GONE = "gone for good"
    """It cannot return: its file is lost, or its host is no longer central."""
    LEAVING = "is to leave"
    """It participates, but its host is no longer central."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Voter:
    """One member in a database's Raft configuration."""

    sid: str
    """Prefix of its server ID."""
    address: str
    """Its Raft address."""
    host: str = ""
    """The central host with that address in the cluster configuration; "" if there is none."""
    life: Liveness = Liveness.UNKNOWN
    why: str = ""
    """Why it is down or permanently lost."""

    @property
    def name(self) -> str:
        """Its name in messages."""
        return self.host or self.address


def majority(count: int) -> int:
    """Return how many of `count` members a write needs."""
    return count // 2 + 1


def count_up(voters: Iterable[Voter]) -> int:
    """Return how many members are known to be up."""
    return sum(voter.life in (Liveness.UP, Liveness.LEAVING) for voter in voters)


def has_quorum(voters: tuple[Voter, ...]) -> bool:
    """Whether enough members are known to be up for the database to accept writes."""
    return count_up(voters) >= majority(len(voters))


def unresponsive_members(voters: Iterable[Voter]) -> list[str]:
    """Return the hosts of members that did not respond, which does not mean that they are down."""
    return [voter.name for voter in voters if voter.life is Liveness.UNKNOWN]


def remedy(voters: Iterable[Voter]) -> str:
    """Return the hint for the members that are not known to be up; "" if there are none."""
    voters = tuple(voters)
    away, silent = (
        ", ".join(voter.name for voter in voters if voter.life is Liveness.DOWN),
        ", ".join(unresponsive_members(voters)),
    )
    hints = [f"first bring back {away}"] if away else []
    hints += [f"check whether {silent} is down, unreachable or overloaded, then try again"] if silent else []
    return "; ".join(hints)


@dataclass(frozen=True, slots=True)
class MemberRemoval:
    """The removal of one member, and its effect on the quorum."""

    voters: tuple[Voter, ...]
    leaving: Voter

    @property
    def rest(self) -> tuple[Voter, ...]:
        """The members that remain afterwards."""
        return tuple(voter for voter in self.voters if voter is not self.leaving)

    @property
    def is_safe(self) -> bool:
        """Whether there is quorum both now, to commit the removal, and afterwards."""
        return bool(self.rest) and has_quorum(self.voters) and has_quorum(self.rest)

    @property
    def quorum_check(self) -> str:
        """The quorum calculation, for messages."""
        before, after = self.voters, self.rest
        return (
            f"{count_up(before)} of {len(before)} members are up, quorum is {majority(len(before))}; after this "
            f"step {count_up(after)} of {len(after)}, quorum is {majority(len(after))}"
        )

    @property
    def hosts_to_restore(self) -> tuple[str, ...]:
        """The hosts whose return would make this removal safe."""
        return tuple(voter.name for voter in self.rest if voter.life in (Liveness.DOWN, Liveness.UNKNOWN))


@dataclass(frozen=True, slots=True)
class MemberRestart:
    """The restart of one member, which stays in the Raft configuration while it is down."""

    voters: tuple[Voter, ...]
    restarting: Voter

    @property
    def rest(self) -> tuple[Voter, ...]:
        """The members that keep running."""
        return tuple(voter for voter in self.voters if voter is not self.restarting)

    @property
    def is_safe(self) -> bool:
        """Whether the other members have quorum on their own."""
        return count_up(self.rest) >= majority(len(self.voters))

    @property
    def quorum_check(self) -> str:
        """The quorum calculation, for messages."""
        count = len(self.voters)
        return (
            f"{count_up(self.voters)} of {count} members are up, quorum is {majority(count)}; without "
            f"{self.restarting.name} {count_up(self.rest)} of {count}"
        )


def next_removal(voters: tuple[Voter, ...]) -> MemberRemoval | None:
    """Return the first safe removal of a member that is permanently lost or leaving.

    A live member is removed only while all others are up. Otherwise OVS 3.1.0 may never elect a leader again.
    """
    wanted = (Liveness.GONE, Liveness.LEAVING) if count_up(voters) == len(voters) else (Liveness.GONE,)
    steps = (MemberRemoval(voters, voter) for voter in voters if voter.life in wanted)
    return next((step for step in steps if step.is_safe), None)


def voters_seen_by_leader(
    status: RaftStatus,
    hosts: Mapping[str, str],
    lost: Mapping[str, str] | None = None,
    unwanted: Mapping[str, str] | None = None,
) -> tuple[Voter, ...]:
    """Return the members as their leader sees them.

    `hosts` maps Raft addresses to central hosts. `lost` and `unwanted` map server IDs to reasons, from the peer
    reports: `lost` members are permanently lost if they are also unresponsive, and `unwanted` ones must leave although
    they are up.
    """
    serving = _serving_members(status)
    return tuple(_voter(member, hosts, serving, lost or {}, unwanted or {}) for member in status.members)


def is_in_contact(status: RaftStatus, member: Member) -> bool:
    """Whether the leader has heard from a member within one election timer, as Raft itself requires.

    A large database's timer can be a minute, but a server that has exited is detected at once by its connections.
    """
    if member.is_self:
        return True
    last_ms = member.last_message_ms
    return member.is_connected and last_ms is not None and last_ms <= max(status.election_timer_ms, 1000)


def fellow_members(status: RaftStatus) -> frozenset[str]:
    """Return the addresses at which a member with quorum knows that a server of its own cluster runs.

    Followers exchange no messages after their first, so only the leader notices that one has stopped.
    """
    if not status.is_serving:
        return frozenset()
    return frozenset(
        one.address
        for one in status.members
        if is_in_contact(status, one) or (not status.is_leader and one.is_connected and one.last_message_ms is not None)
    )


def _serving_members(status: RaftStatus) -> dict[str, Member]:
    """Return the member that serves at each address. Of several, that is the one with the latest message.

    A large database's election timer can be a minute, during which a former member could appear to be up.
    """
    found: dict[str, Member] = {}
    for member in status.members:
        there = found.get(member.address)
        if is_in_contact(status, member) and (there is None or _last_message_ms(member) < _last_message_ms(there)):
            found[member.address] = member
    return found


def _last_message_ms(member: Member) -> int:
    return 0 if member.is_self else member.last_message_ms or 0


def _voter(
    member: Member,
    hosts: Mapping[str, str],
    serving: Mapping[str, Member],
    lost: Mapping[str, str],
    unwanted: Mapping[str, str],
) -> Voter:
    voter = Voter(sid=member.sid, address=member.address, host=hosts.get(member.address, ""), life=Liveness.UP)
    if serving.get(member.address) is member:
        return replace(voter, life=Liveness.LEAVING, why=unwanted[member.sid]) if member.sid in unwanted else voter
    life, why = Liveness.DOWN, "the leader has no contact with it"
    if member.address in serving:
        life, why = Liveness.GONE, "another member serves at its address: its host lost its database file and rejoined"
    elif member.sid in lost:
        life, why = Liveness.GONE, lost[member.sid]
    return replace(voter, life=life, why=why)
