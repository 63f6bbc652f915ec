"""Decides whether one host's copies of the databases may become new clusters, after most members were lost. Pure.

Two clusters of one database are worse than none: so a person must name every host that does not answer as gone, nothing
that has a quorum of consistent members is touched, and only the best copy that lives counts.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, UserError
from ovenbird.plan.raft.quorum import majority


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberCopy:
    """One central host's member of a database, as it answers."""

    host: str
    answers: bool = False
    has_majority: bool = False
    """Whether it is in contact with the majority of its cluster."""
    index: int = 0
    """How many entries of the log it has."""
    sid: str = ""
    is_inconsistent: bool = False
    """Whether it is known to lack a change (`ovenbird.plan.raft.consistency`)."""


@dataclass(frozen=True, slots=True)
class DatabaseCopies:
    """One database."""

    database: Database
    members: tuple[MemberCopy, ...]

    @property
    def is_lost(self) -> bool:
        """Whether no majority of its members is together."""
        return not any(member.has_majority for member in self.members)

    @property
    def is_inconsistent(self) -> bool:
        """Whether members lack a change, and too few others are there to replace them."""
        others = sum(member.answers and not member.is_inconsistent for member in self.members)
        return any(member.is_inconsistent for member in self.members) and others < majority(len(self.members))

    def member_on(self, host: str) -> MemberCopy:
        """Return a host's member."""
        return next((member for member in self.members if member.host == host), MemberCopy(host=host))

    @property
    def is_settled(self) -> bool:
        """Whether a majority that members believe in can be there: they notice its loss after an election timer."""
        return self.is_lost or 2 * sum(member.answers for member in self.members) > len(self.members)


def databases_to_recover(
    own: str, gone: Collection[str], seen: Sequence[DatabaseCopies], *, inconsistent: bool = False
) -> tuple[Database, ...]:
    """Return the databases to make anew from this host's copies. Raises `Refused` or `UserError` with the reason.

    `inconsistent`: whether the person agrees to that where a majority lives, but too few members are consistent.
    """
    if moving := [each.database.short for each in seen if not each.is_settled]:
        hint = "it is known within seconds, with very much declared after a minute: type the same command again"
        raise Refused(f"{', '.join(moving)}: whether a majority lives is not known yet", code="unsettled", hint=hint)
    lost = [each for each in seen if each.is_lost or each.is_inconsistent]
    if not lost:
        raise Refused(
            "every database has a majority of its members: there is nothing to recover",
            code="quorum_lives",
            subject=own,
            hint="`ovenbird host list` shows them; `ovenbird host remove NAME` takes out a host that is gone",
        )
    for each in lost:
        _check_copy(own, each)
    silent = sorted({member.host for each in lost for member in each.members if not member.answers})
    if alive := sorted(set(gone) - set(silent)):
        raise UserError(f"{', '.join(alive)} is not gone: it answers, or is no central host", subject=alive[0])
    if left := sorted(set(silent) - set(gone)):
        words = " ".join(f"--without {host}" for host in silent)
        raise Refused(
            f"{', '.join(left)} may still have what the databases need: nothing was changed",
            code="may_come_back",
            subject=left[0],
            evidence=f"without a majority: {', '.join(each.database.short for each in lost)}",
            hint=f"switch on one of them, and the databases go on by themselves. Only if they are gone for good, and"
            f" will never run again with their old disks: `ovenbird recover {words}`",
        )
    if not inconsistent and (living := next((each for each in lost if not each.is_lost), None)):
        hosts = ", ".join(member.host for member in living.members if member.is_inconsistent)
        raise Refused(
            f"too few members of {living.database.short} are consistent to replace the others: nothing was changed",
            code="inconsistent",
            subject=living.database.short,
            evidence=f"a change could not be applied on {hosts}",
            hint=f"the same command with `--inconsistent` goes on with what {own} has; a change that it lacks is lost",
        )
    return tuple(each.database for each in lost)


def _check_copy(own: str, each: DatabaseCopies) -> None:
    mine = each.member_on(own)
    if mine.has_majority:  # all get the same changes, and indexes differ by when they were asked
        better = [member.host for member in each.members if member.has_majority and not member.is_inconsistent]
        if mine.is_inconsistent and better:
            raise Refused(
                f"{own}'s copy of {each.database.short} lacks a change that {better[0]} has",
                code="not_the_newest",
                subject=own,
                hint=f"type the same command on {better[0]}",
            )
        return
    best = max((member for member in each.members if member.answers), key=lambda one: one.index, default=mine)
    if not mine.answers or best.index > mine.index:
        short = each.database.short
        raise Refused(
            f"{best.host} has a newer copy of {short}" if mine.answers else f"{own} has no living copy of {short}",
            code="not_the_newest",
            subject=own,
            evidence=f"{short}: {', '.join(f'{one.host} {one.index}' for one in each.members if one.answers)}",
            hint=f"type the same command on {best.host}" if best.answers else "start the agent, and look at its log",
        )
