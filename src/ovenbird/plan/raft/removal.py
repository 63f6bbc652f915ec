"""Decisions about the removal of a host: which members leave, whether that is safe, and whether the host is down. Pure.

A member whose host would rejoin automatically must never be selected.
"""

import re
from collections.abc import Collection, Mapping

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.model.records.operations import Activity
from ovenbird.model.replies import RemovedMember
from ovenbird.plan.raft.quorum import Liveness, MemberRemoval, Voter, has_quorum, remedy

Voters = Mapping[Database, tuple[Voter, ...]]
Removals = Mapping[Database, MemberRemoval]
Members = Mapping[str, Collection[str]]
"""Database -> server IDs of one host's members."""

_REMOTE = re.compile(r"\w+:(.+):\d+")


def is_voting(removals: Removals) -> bool:
    """Whether any of the members to remove counts towards a quorum now."""
    return any(each.leaving.life is Liveness.UP for each in removals.values())


def is_stale(removals: Removals) -> bool:
    """Whether these are former members, which leave without their host."""
    return any(each.leaving.life is Liveness.GONE for each in removals.values())


def removal_activity(removals: Removals, *, is_central: bool, is_reporting: bool, is_forwarding: bool) -> Activity:
    """Return a removal's row in the conflict table.

    A host is down only if it shows no sign of life: without its agent, its members vote and its switch forwards.
    """
    if not (is_reporting or is_forwarding or is_voting(removals)):
        return Activity.REMOVE_DOWN_HOST
    return Activity.CHANGE_CENTRALS if is_central else Activity.CHANGE_OTHER_HOST


def member_removals(voters: Voters, name: str) -> Removals:
    """Return the removal of a host's stale members if it has any, otherwise that of its current members."""
    its = {database: [voter for voter in each if name in _accepted_names(voter)] for database, each in voters.items()}
    gone = {database: [voter for voter in each if voter.life is Liveness.GONE] for database, each in its.items()}
    chosen = gone if any(gone.values()) else its
    return {database: MemberRemoval(voters[database], each[0]) for database, each in chosen.items() if each}


def leftover_removals(voters: Voters, name: str, *, has_host_objects: bool) -> Removals:
    """Return the removal of members that no Host object accounts for. Raises UserError or Refused."""
    removals = member_removals(voters, name)
    if not removals:
        hint = did_you_mean(name, {voter.name for each in voters.values() for voter in each})
        raise UserError(f"no database has a member on {name}", code="not_found", subject=name, hint=hint)
    if any(each.leaving.host and each.leaving.life is Liveness.UP for each in removals.values()):
        raise Refused(
            f"{name} is a central host of this cluster and its members are up, so it would rejoin",
            code="host_lives",
            subject=name,
            hint=f"first remove the role central from Host/{name} with `ovenbird apply`"
            if has_host_objects
            else f"first remove the role central from {name} in cluster.yaml on every host, and restart the agents",
        )
    return removals


def _accepted_names(voter: Voter) -> set[str]:
    """Return the names that select a member: host name, address, IP address and, if it is stale, its server ID."""
    inner = _REMOTE.fullmatch(voter.address)
    names = {voter.name, voter.address, inner[1].strip("[]") if inner else voter.address}
    return names | {voter.sid} if voter.life is Liveness.GONE else names


def check_quorums(removals: Removals) -> None:
    """Raise Refused if the removal is unsafe for any database."""
    for database, step in removals.items():
        missing = ", ".join(step.hosts_to_restore)
        if not step.is_safe:
            raise Refused(
                f"removing {step.leaving.name} would leave {database.short} without quorum"
                if has_quorum(step.voters)
                else f"{database.short} has no quorum, which every membership change requires",
                code="quorum",
                subject=step.leaving.name,
                evidence=step.quorum_check,
                hint=remedy(step.rest) or "first give the role central to another host",
            )
        if missing and step.leaving.life is Liveness.UP:
            raise Refused(
                f"cannot remove the running member on {step.leaving.name} while other members are down: {missing}",
                code="member_missing",
                subject=step.leaving.name,
                evidence=step.quorum_check,
                hint=f"first bring back or remove: {missing}",
            )


def server_ids(voters: Voters, name: str) -> dict[str, list[str]]:
    """Return the server IDs of all members on a host."""
    return {database.short: [one.sid for one in each if one.host == name] for database, each in voters.items()}


def still_listed(voters: Voters, members: Members) -> list[Database]:
    """Return the databases that list one of these members, or whose member list is unknown."""
    return [
        database
        for database in Database
        if (sids := members.get(database.short))
        if database not in voters or any(voter.sid in sids for voter in voters[database])
    ]


def next_dead_member(voters: Voters, deleted: Collection[Members]) -> tuple[Database, MemberRemoval] | None:
    """Return a member of a deleted host that is not up and can be removed safely.

    All operations select the same one, because two concurrent removals can deadlock OVS 3.1.0.
    """
    for database in Database:
        sids = {sid for members in deleted for sid in members.get(database.short, ())}
        for voter in sorted(voters.get(database, ()), key=lambda one: one.sid):
            step = MemberRemoval(voters[database], voter)
            if voter.sid in sids and voter.life is not Liveness.UP and step.is_safe:
                return database, step
    return None


def removals_json(removals: Removals) -> list[RemovedMember]:
    """Return the members to remove, each with its quorum check, as stored in a result."""
    return [
        {
            "database": database.short,
            "host": step.leaving.name,
            "address": step.leaving.address,
            "sid": step.leaving.sid,
            "life": step.leaving.life.value,
            "arithmetic": step.quorum_check,
        }
        for database, step in removals.items()
    ]
