"""The members that a database has, which of them never come back, and who may go without costing the quorum. Pure.

A write needs a majority of the members on the database's own list, whoever the cluster's description names. A host
that lost its files joins as a new member, and its old one stays on that list: dead, and counted. Removing a dead member
never costs anything; removing a living one does, and is refused where the others would be too few.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.model.raft_status import Member, RaftStatus


class Liveness(Enum):
    """Whether a member takes part."""

    UP = "lives"
    DOWN = "away"
    """It does not take part; its host may bring it back, file and all."""
    UNKNOWN = "unknown"
    GONE = "gone for good"
    """Nobody can bring it back: its file is lost, or its host is no central host any more."""
    LEAVING = "is to leave"
    """It takes part, but its host is no central host any more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Voter:
    """One member on a database's list."""

    sid: str
    """First digits of its server id."""
    address: str
    """Where it listens for members."""
    host: str = ""
    """Central host with that address by the cluster's description; "" when there is none."""
    life: Liveness = Liveness.UNKNOWN
    why: str = ""
    """Why it is gone for good, or away."""

    @property
    def name(self) -> str:
        """What people call it."""
        return self.host or self.address


def majority(count: int) -> int:
    """Return how many of so many members a write needs."""
    return count // 2 + 1


def count_up(seats: Iterable[Voter]) -> int:
    """Return how many members are known to live."""
    return sum(seat.life in (Liveness.UP, Liveness.LEAVING) for seat in seats)


def has_quorum(seats: tuple[Voter, ...]) -> bool:
    """Whether so many members are known to live that the database takes writes."""
    return count_up(seats) >= majority(len(seats))


def unresponsive_members(seats: Iterable[Voter]) -> list[str]:
    """Return the hosts of members that gave no answer, which does not mean that they are down."""
    return [seat.name for seat in seats if seat.life is Liveness.UNKNOWN]


def remedy(seats: Iterable[Voter]) -> str:
    """Return what to do about the members that are not known to be up; "" if there are none."""
    seats = tuple(seats)
    away, silent = (
        ", ".join(seat.name for seat in seats if seat.life is Liveness.DOWN),
        ", ".join(unresponsive_members(seats)),
    )
    hints = [f"bring back first: {away}"] if away else []
    hints += [f"check whether {silent} is down, unreachable or overloaded, then try again"] if silent else []
    return "; ".join(hints)


@dataclass(frozen=True, slots=True)
class MemberRemoval:
    """The removal of one member, and what it does to the quorum."""

    seats: tuple[Voter, ...]
    leaving: Voter

    @property
    def rest(self) -> tuple[Voter, ...]:
        """Members that are left afterwards."""
        return tuple(seat for seat in self.seats if seat is not self.leaving)

    @property
    def is_safe(self) -> bool:
        """Whether there is a quorum now, which must agree, and one afterwards."""
        return bool(self.rest) and has_quorum(self.seats) and has_quorum(self.rest)

    @property
    def quorum_check(self) -> str:
        """The figures, as people are shown them."""
        before, after = self.seats, self.rest
        return (
            f"{count_up(before)} of {len(before)} members live, a majority is {majority(len(before))}; "
            f"after this step {count_up(after)} of {len(after)}, a majority is {majority(len(after))}"
        )

    @property
    def hosts_to_restore(self) -> tuple[str, ...]:
        """Hosts whose return would make room for this step."""
        return tuple(seat.name for seat in self.rest if seat.life in (Liveness.DOWN, Liveness.UNKNOWN))


@dataclass(frozen=True, slots=True)
class MemberRestart:
    """The restart of one member: it stays on the list, and does not take part meanwhile."""

    seats: tuple[Voter, ...]
    restarting: Voter

    @property
    def rest(self) -> tuple[Voter, ...]:
        """Members that go on."""
        return tuple(seat for seat in self.seats if seat is not self.restarting)

    @property
    def is_safe(self) -> bool:
        """Whether the others are a majority by themselves."""
        return count_up(self.rest) >= majority(len(self.seats))

    @property
    def quorum_check(self) -> str:
        """The figures, as people are shown them."""
        count = len(self.seats)
        return (
            f"{count_up(self.seats)} of {count} members live, a majority is {majority(count)}; "
            f"without {self.restarting.name} {count_up(self.rest)} of {count}"
        )


def next_removal(seats: tuple[Voter, ...]) -> MemberRemoval | None:
    """Return the removal of the first member that is gone for good, if the living agree to it by majority.

    A living one leaves only when no other is missing: OVS 3.1.0 may never elect a leader again else.
    """
    wanted = (Liveness.GONE, Liveness.LEAVING) if count_up(seats) == len(seats) else (Liveness.GONE,)
    steps = (MemberRemoval(seats, seat) for seat in seats if seat.life in wanted)
    return next((step for step in steps if step.is_safe), None)


def voters_seen_by_leader(
    status: RaftStatus,
    hosts: Mapping[str, str],
    lost: Mapping[str, str] | None = None,
    unwanted: Mapping[str, str] | None = None,
) -> tuple[Voter, ...]:
    """Return the members as their leader sees them.

    `hosts`: RAFT address -> central host. By what hosts tell, sid -> why: `lost` members are gone for good if they are
    silent, `unwanted` ones are to leave though they live.
    """
    heard = _serving_members(status)
    return tuple(_voter(member, hosts, heard, lost or {}, unwanted or {}) for member in status.members)


def is_in_contact(status: RaftStatus, member: Member) -> bool:
    """Whether the leader heard a member lately: within an election timer, or it would not go on leading by it.

    A great database's timer is a minute; that a member's server has ended shows at once, by its connections.
    """
    if member.is_self:
        return True
    last_ms = member.last_message_ms
    return member.is_connected and last_ms is not None and last_ms <= max(status.election_timer_ms, 1000)


def _serving_members(status: RaftStatus) -> dict[str, Member]:
    """Return by address the member that serves there: of several, the one that was heard last.

    A great database's election timer is a minute: for so long its former member could pass for alive.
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
    heard: Mapping[str, Member],
    lost: Mapping[str, str],
    unwanted: Mapping[str, str],
) -> Voter:
    seat = Voter(sid=member.sid, address=member.address, host=hosts.get(member.address, ""), life=Liveness.UP)
    if heard.get(member.address) is member:
        return replace(seat, life=Liveness.LEAVING, why=unwanted[member.sid]) if member.sid in unwanted else seat
    life, why = Liveness.DOWN, "the leader does not hear it"
    if member.address in heard:
        life, why = Liveness.GONE, "another member serves at its address: its host lost its file and joined anew"
    elif member.sid in lost:
        life, why = Liveness.GONE, lost[member.sid]
    return replace(seat, life=life, why=why)
