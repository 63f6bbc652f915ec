"""Cluster membership."""

from typing import Annotated, NotRequired

from pydantic import Field

from ovenbird.api.schemas.base import Body, DryRun, Force, Reply, one_of
from ovenbird.api.schemas.operations import OperationInfo, Wait
from ovenbird.model.cluster import Role
from ovenbird.plan.raft.quorum import Liveness


class Invite(Body):
    """The host or witness to issue a join token for. Without roles, the host chooses them when it first joins."""

    host: str
    valid_s: int = 24 * 3600
    roles: list[Annotated[str, one_of(role.value for role in Role)]] = Field(default_factory=list)
    witness: bool = False


class RemoveHost(Body):
    """The host to remove from the cluster."""

    host: str
    """A name or an address."""
    dry_run: DryRun = False
    force: Force = False
    wait: Wait = True


class ReplaceHost(Body):
    """The central host to replace, and the name of its successor."""

    old: str
    new: str
    dry_run: DryRun = False
    force: Force = False


class Invited(Reply):
    """A join token."""

    host: str
    token: str
    expires_s: int


class MemberAddress(Reply):
    """One member of a database."""

    host: str
    address: str
    sid: str
    """The first four digits of its server ID; empty with active-backup databases."""
    life: Annotated[str, one_of(each.value for each in Liveness)]


class ListedMember(MemberAddress):
    """One member of a database, and why it is not up."""

    why: str


class DatabaseMembers(Reply):
    """The members and the quorum of one database."""

    counted: int
    majority: int
    living: int
    may_fail: int
    members: list[ListedMember]


class MemberLists(Reply):
    """The members of each database, as one central host sees them."""

    cluster: str
    observer: str
    databases: dict[str, DatabaseMembers]


class RemovedMember(MemberAddress):
    """A member that leaves a database."""

    database: str
    arithmetic: str
    """The quorum check."""


class RemovedHost(Reply):
    """A host that leaves the cluster."""

    host: str
    routers: list[str]
    """The routers that were active on it."""
    workloads: list[str]
    """The ports that are disconnected."""
    dry_run: bool


class Removed(Reply):
    """What was removed, or would be."""

    removed: list[RemovedMember]
    left: NotRequired[RemovedHost]
    """Absent if only database members were removed."""
    dry_run: bool


class Replaced(Removed):
    """The expected result of a replacement."""

    old: str
    new: str
    old_lives: bool
    """Whether the successor joins first. Otherwise it can join once `old_removed` is true in the operation's result."""
    old_removed: bool
    join: str
    """The command to run on the successor; empty if it has already joined, and in the operation's result."""
    inherited: list[str]
    """The names of the settings that the successor inherits."""
    not_inherited: list[str]
    """What cannot be carried over, and why."""
    operation: NotRequired[OperationInfo]
