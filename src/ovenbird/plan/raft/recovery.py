"""Decides whether new clusters may be created from one host's database copies after quorum was lost. Pure.

Two clusters of one database (split brain) are worse than none. So the operator must name every unresponsive host as
permanently lost, a database with a quorum of consistent members is never touched, and only the newest surviving copy
may be used.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.raft.quorum import majority


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberCopy:
    """The state of one central host's member of a database."""

    host: str
    answers: bool = False
    has_majority: bool = False
    """Whether it is in contact with the majority of its cluster."""
    index: int = 0
    """The index of its last log entry."""
    sid: str = ""
    is_inconsistent: bool = False
    """Whether it is known to be inconsistent (`ovenbird.plan.raft.peer_reports`)."""


@dataclass(frozen=True, slots=True)
class DatabaseCopies:
    """All members of one database."""

    database: Database
    members: tuple[MemberCopy, ...]

    @property
    def is_lost(self) -> bool:
        """Whether the database has no quorum."""
        return not any(member.has_majority for member in self.members)

    @property
    def is_inconsistent(self) -> bool:
        """Whether some members are inconsistent, and too few consistent ones remain to replace them."""
        others = sum(member.answers and not member.is_inconsistent for member in self.members)
        return any(member.is_inconsistent for member in self.members) and others < majority(len(self.members))

    def member_on(self, host: str) -> MemberCopy:
        """Return a host's member."""
        return next((member for member in self.members if member.host == host), MemberCopy(host=host))

    @property
    def is_settled(self) -> bool:
        """Whether the reported quorum is plausible. Members notice its loss only after an election timer."""
        return self.is_lost or 2 * sum(member.answers for member in self.members) > len(self.members)


def is_conclusive(own: str, gone: Collection[str], seen: Sequence[DatabaseCopies]) -> bool:
    """Whether another survey would not tell more. A member that does not answer may be restarting."""
    return all(each.is_settled for each in seen) and all(
        member.answers
        for each in seen
        for member in each.members
        if each.is_lost and (member.host == own or (gone and member.host not in gone))
    )


def databases_to_recover(
    own: str, gone: Collection[str], seen: Sequence[DatabaseCopies], *, inconsistent: bool = False
) -> tuple[Database, ...]:
    """Return the databases to recreate from this host's copies. Raises `Refused` or `UserError` with the reason.

    `inconsistent` is the operator's consent to recover a database that has quorum but too few consistent members.
    """
    if unsettled := [each.database.short for each in seen if not each.is_settled]:
        hint = "run the same command again in a few seconds, or in a minute if the cluster is very large"
        raise Refused(
            f"{', '.join(unsettled)}: it is not known yet whether there is quorum", code="unsettled", hint=hint
        )
    lost = [each for each in seen if each.is_lost or each.is_inconsistent]
    if not lost:
        raise Refused(
            "every database has quorum: there is nothing to recover",
            code="quorum_lives",
            subject=own,
            hint="list the members with `ovenbird db members`; remove a lost host with `ovenbird host remove NAME`",
        )
    for each in lost:
        _check_copy(own, each)
    unresponsive = sorted({member.host for each in lost for member in each.members if not member.answers})
    if alive := sorted(set(gone) - set(unresponsive)):
        raise UserError(f"{', '.join(alive)} is not lost: it responds, or is not a central host", subject=alive[0])
    if left := sorted(set(unresponsive) - set(gone)):
        words = " ".join(f"--without {host}" for host in unresponsive)
        raise Refused(
            f"{', '.join(left)} may still have the latest data: nothing was changed",
            code="may_come_back",
            subject=left[0],
            evidence=f"without quorum: {', '.join(each.database.short for each in lost)}",
            hint=(
                "power on one of these hosts, and the databases resume automatically. Only if they are "
                "permanently lost and will never start again with their old disks, run `ovenbird db recover "
                f"{words}`"
            ),
        )
    if not inconsistent and (with_quorum := next((each for each in lost if not each.is_lost), None)):
        hosts = ", ".join(member.host for member in with_quorum.members if member.is_inconsistent)
        raise Refused(
            f"{with_quorum.database.short} has too few consistent members to replace the others: nothing was changed",
            code="inconsistent",
            subject=with_quorum.database.short,
            evidence=f"a change could not be applied on {hosts}",
            hint=f"add `--inconsistent` to recover from the copy on {own}; any change that this copy lacks is lost",
        )
    return tuple(each.database for each in lost)


def _check_copy(own: str, each: DatabaseCopies) -> None:
    mine = each.member_on(own)
    if mine.has_majority:  # all members get the same changes; indexes differ only by query time
        better = [member.host for member in each.members if member.has_majority and not member.is_inconsistent]
        if mine.is_inconsistent and better:
            raise Refused(
                f"the copy of {each.database.short} on {own} is missing a change that {better[0]} has",
                code="not_the_newest",
                subject=own,
                hint=f"run the same command on {better[0]}",
            )
        return
    best = max((member for member in each.members if member.answers), key=lambda one: one.index, default=mine)
    if not mine.answers or best.index > mine.index:
        short = each.database.short
        raise Refused(
            f"{best.host} has a newer copy of {short}" if mine.answers else f"{own} has no running member of {short}",
            code="not_the_newest",
            subject=own,
            evidence=f"{short}: {', '.join(f'{one.host} {one.index}' for one in each.members if one.answers)}",
            hint=f"run the same command on {best.host}" if best.answers else "start the agent and check its log",
        )
