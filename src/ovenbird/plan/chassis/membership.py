"""Decides whether an installation still belongs to its cluster, and whether its machine may be reset. Pure.

A host that wrongly believes that it was removed stops its routers and databases. So removal needs a positive record in
the cluster and an authenticated answer. Silence, a refused connection or a missing declaration is never enough.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.errors import Refused
from ovenbird.model.records.membership import Answer, Installation, Removal, Standing


@dataclass(frozen=True, slots=True, kw_only=True)
class Records:
    """What a central host's copy of the database says about one installation."""

    is_current: bool
    """Whether the copy is in sync. A removal is final, so it also counts in a copy that is not."""
    is_declared: bool
    has_ended: bool = False
    """Whether its removal, or a later join with its name, is recorded."""
    is_rejoining: bool = False
    """Whether the later join has its key: the same machine is replacing its certificate."""
    runs_elsewhere: bool = False


def standing_in(records: Records) -> Standing:
    """Return a central host's answer."""
    if records.has_ended:
        return Standing.UNKNOWN if records.is_rejoining else Standing.REMOVED
    if not records.is_current:
        return Standing.UNKNOWN
    if not records.is_declared:
        return Standing.UNDECLARED
    return Standing.DUPLICATE if records.runs_elsewhere else Standing.MEMBER


@dataclass(frozen=True, slots=True, kw_only=True)
class Response:
    """The response of one central host, as the asking host received it."""

    answer: Answer
    is_authenticated: bool
    """Whether the server has a valid certificate, for its address, from a CA that the asking host trusts."""
    has_other_ca: bool = False
    is_signed: bool = False
    """Whether a CA that the asking host trusts has signed `answer.removal`."""


def conclude(own: Installation, cluster_uuid: str, responses: Iterable[Response]) -> Answer:
    """Return the answer that a host may believe.

    One REMOVED outweighs any number of MEMBER, because removed hosts that return together confirm each other.
    """
    believed = (_believed(own, cluster_uuid, response) for response in responses)
    order = list(Standing)
    return min(believed, key=lambda answer: (order.index(answer.standing), answer.members is None), default=Answer())


def _believed(own: Installation, cluster_uuid: str, response: Response) -> Answer:
    answer = response.answer
    if response.is_authenticated:  # clusters can share an external CA
        return answer if _is_same(cluster_uuid, answer.cluster_uuid) else Answer()
    removal = answer.removal
    if response.is_signed and removal is not None and _applies(removal, own, cluster_uuid):
        # Without a common CA, no member on this host can be in contact with the cluster.
        return Answer(standing=Standing.REMOVED, removal=removal, members=() if response.has_other_ca else None)
    return Answer(standing=Standing.OTHER_CA) if response.has_other_ca else Answer()


def _applies(removal: Removal, own: Installation, cluster_uuid: str) -> bool:
    return removal.covers(own) and _is_same(cluster_uuid, removal.cluster_uuid)


def _is_same(uuid: str, other: str) -> bool:
    return uuid == other or "" in (uuid, other)


def check_source(host: str, address: str, source: str) -> None:
    """Raise Refused if a host's connections do not come from its address, which is the one that the databases admit."""
    if source not in (address, "") and not source.startswith("127."):
        raise Refused(
            f"this machine reaches the cluster from {source}, but the address of {host} is {address}",
            code="other_address",
            subject=host,
            hint=(
                f"a new host can join with --address {source}. Otherwise, route to the central hosts without NAT, "
                f"and with `src {address}`"
            ),
        )


def are_released(answer: Answer, own_members: Collection[str]) -> bool:
    """Whether a removed host can stop its Raft members. One that the cluster still counts may be needed for quorum."""
    is_out = answer.standing in (Standing.REMOVED, Standing.UNDECLARED)
    return is_out and answer.members is not None and not set(own_members) & set(answer.members)


class Condition(Enum):
    """What a machine with a cluster's keys and configuration is."""

    REMOVED = "removed"
    COPY = "copy"
    """It lacks the host's address, or shares its installation with another running machine."""
    OTHER_CA = "other_ca"
    """It was reverted to before a CA rotation, or its cluster was lost and has been recreated."""
    MEMBER = "member"
    UNKNOWN = "unknown"


def condition_of(standing: Standing, *, has_address: bool) -> Condition:
    """Return a machine's condition for an operator's command, which may also act on a missing declaration."""
    if not has_address or standing is Standing.DUPLICATE:
        return Condition.COPY
    return {
        Standing.REMOVED: Condition.REMOVED,
        Standing.UNDECLARED: Condition.REMOVED,
        Standing.OTHER_CA: Condition.OTHER_CA,
        Standing.MEMBER: Condition.MEMBER,
    }.get(standing, Condition.UNKNOWN)


@dataclass(frozen=True, slots=True, kw_only=True)
class Reset:
    """How to reset a machine."""

    refusal: str = ""
    """The error code if it must not be reset."""
    stops_forwarding: bool = False
    """A host that has lost its cluster keeps its flows, so that its workloads stay connected until it has joined."""
    deletes_ca_key: bool = False
    """Only if the cluster is known to have the key. Otherwise it is archived, because it may be the last copy."""


def plan_reset(standing: Standing, *, has_address: bool, agent_runs: bool, force: bool) -> Reset:
    """Decide whether and how to reset a machine. Even `force` does not reset a member whose agent is running."""
    condition = condition_of(standing, has_address=has_address)
    if condition is Condition.MEMBER and (agent_runs or not force):
        return Reset(refusal="is_member")
    # Without its address and with no other machine reporting, it may be the host itself after renumbering.
    is_unsure = standing is Standing.UNKNOWN or (standing is Standing.MEMBER and not has_address)
    if is_unsure and not force:
        return Reset(refusal="membership_unknown")
    is_stray = condition in (Condition.REMOVED, Condition.COPY)
    is_confirmed = standing not in (Standing.UNKNOWN, Standing.OTHER_CA)
    return Reset(stops_forwarding=is_stray, deletes_ca_key=is_stray and is_confirmed)
