"""The base class of API responses, and the responses that the layers below the API build or store.

They are TypedDicts: mypy checks the dict literals against them, and nothing is checked or copied at run time. A field
may also be an enum, or a dataclass whose fields are the JSON keys. The other responses are beside their handlers.
"""

from collections.abc import Iterable
from typing import Annotated, Any, Literal, NotRequired, TypedDict

from pydantic import Field

from ovenbird.model.errors import Problem
from ovenbird.model.records.operations import Kind, State


class Reply(TypedDict):
    """A JSON response, or an object in one."""


FromTo = TypedDict("FromTo", {"from": str, "to": str})
"""Base class for replies with the key `from`, which is a Python keyword."""


def published(**keywords: Any) -> Any:
    """Return JSON Schema keywords for a restriction that the handler enforces, because it has its own error code."""
    return Field(json_schema_extra=keywords)


def one_of(values: Iterable[str]) -> Any:
    """Publish the valid values of a string that the handler checks."""
    return published(enum=list(values))


class Error(Reply):
    """What happened, to which object, with what evidence, and what to do next."""

    code: str
    message: str
    subject: str
    evidence: str
    hint: str
    exit_status: int
    """The exit code that the `ovenbird` command would return."""
    problems: list[Problem]


class ActiveSince(Reply):
    """When and why a gateway became active; null if that is no longer recorded."""

    since_ms: int | None
    cause: str | None


class RouterMove(Reply, FromTo):
    """A router that moves to another gateway."""

    router: str


class Outage(Reply):
    """The estimates for a change of active gateway."""

    detected_ms: int | None
    outage_ms: int | None
    outside: str
    """Whether the upstream router responded to the new gateway."""
    outside_ms: int | None
    """When it responded."""
    felt_by: str
    """The affected traffic, such as new connections, if only some was affected."""
    evidence: str


class GatewayChange(Outage, RouterMove):
    """A change of active gateway. The durations are estimates, and null if unknown."""

    at_ms: int
    cause: str
    decided_by: str


class OperationInfo(Reply):
    """One operation. Times are Unix seconds."""

    id: str
    kind: Annotated[str, one_of(each.value for each in Kind)]
    title: str
    host: str
    """The host that it concerns; empty for the whole cluster."""
    arguments: dict[str, Any]
    by: str
    executor: str
    """The central host whose agent runs it."""
    state: Annotated[str, one_of(each.value for each in State)]
    started_s: int
    progressed_s: int
    ended_s: int | None
    steps: list[str]
    waiting: str
    needs_operator: bool
    stuck: str
    """Why it needs attention; empty if it does not."""
    result: dict[str, Any]
    """What the request that started it returns if it waits."""
    error: Error | None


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
    life: Literal["lives", "away", "unknown", "gone for good", "is to leave"]
    """Up, down, unknown, permanently lost, or up on a host that is no longer central."""


class ListedMember(MemberAddress):
    """One member of a database, and why it is not up."""

    why: str


class DatabaseMembers(Reply):
    """The members and the quorum of one database."""

    counted: int
    """The number of members."""
    majority: int
    """The quorum."""
    living: int
    """The number of members that are up."""
    may_fail: int
    """The number of further failures that the database can tolerate."""
    members: list[ListedMember]


class MemberLists(Reply):
    """The members of each database, as one central host sees them."""

    cluster: str
    observer: str
    databases: dict[str, DatabaseMembers]


class ListedHost(Reply):
    """A host of the cluster."""

    name: str
    roles: list[str]
    zone: str
    address: str
    tunnel_address: str
    """The same as `address`, unless the tunnels have a network of their own."""
    datapath: NotRequired[str]
    """`kernel` or `userspace`, if the host has reported one."""


class HostList(MemberLists):
    """The hosts, and the members of each database."""

    hosts: list[ListedHost]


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


class MaintenanceStep(Reply):
    """The work on one database."""

    database: str
    host: str
    arithmetic: str
    """The quorum check."""
    leader: NotRequired[str]
    """Absent in a dry run, like `took_ms`."""
    took_ms: NotRequired[int]


class Maintained(Reply):
    """What was done, or would be done."""

    host: str
    restarts: bool
    """False if only leadership is transferred."""
    dry_run: bool
    steps: list[MaintenanceStep]


class Progress(Reply):
    """The latest step. Repeat the request until `is_over` is true."""

    text: str
    waits: bool
    """Whether to pause before the next request."""
    is_over: bool
    steps: NotRequired[list[str]]
    """What a dry run would do."""


class UpgradeStage(Reply):
    """The progress of one host's upgrade."""

    host: str
    stage: str
    """`ready`, `half`, `reboot`, `away`, `returning` or `done`."""
    routers: list[str]
    """The routers that other gateways take over."""
    databases: list[str]
    """The databases whose leadership other hosts take over."""
    interrupted: list[str]
    """What its reboot interrupts."""
    dry_run: bool


class HostToUpgrade(Reply):
    """A host in the upgrade order."""

    host: str
    roles: list[str]
    versions: dict[str, str | None]
    behind: bool
    why: str
    costs: list[str]
    """The impact of upgrading it."""
    blocked: list[str]
    """Its blockers."""


class UpgradeInProgress(Reply):
    """The current or most recent upgrade of a host."""

    host: str
    stage: str
    """`ready`, `half`, `reboot`, `away`, `returning` or `done`."""


class UpgradePlan(Reply):
    """The hosts in upgrade order, and the schema version of each database."""

    cluster: str
    hosts: list[HostToUpgrade]
    schemas: dict[str, str | None]
    """The schema version of each database."""
    next: str | None
    under_way: UpgradeInProgress | None
    """The current or most recent upgrade of a host."""
    warnings: list[str]
    rerouted: list[str]
    """The active-active routers that a controller of this version converts, which breaks their connections once."""
    way_back: str
    """Describes the rollback."""
    ovn_path: str


class HealthCheck(Reply):
    """The result of a health check, with status 200 or 503."""

    ok: bool
    reason: str


class Failure(Reply):
    """The response to a request that failed."""

    error: Error
