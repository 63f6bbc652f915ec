"""Requests and replies of declared objects, their history and their workloads."""

from typing import Annotated, Any, ClassVar, Literal, NotRequired, Self

from pydantic import (
    Field,
    SkipValidation,
    ValidatorFunctionWrapHandler,
    WrapValidator,
    field_validator,
    model_validator,
)

from ovenbird.api.gateways.schemas import GatewayPort
from ovenbird.api.http.replies import Body, DryRun, Force, Query
from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.model.errors import Problem
from ovenbird.model.limits import MAX_OBJECTS, MAX_REQUEST_BYTES, MAX_RESTORE_BYTES
from ovenbird.model.names import Name
from ovenbird.model.objects.kinds import KINDS
from ovenbird.model.replies import Reply, one_of
from ovenbird.plan.admission.pool_usage import PoolUsage
from ovenbird.plan.objects.change import Action
from ovenbird.plan.status.realised import Realised
from ovenbird.plan.workloads.inventory import Fault, State


class AttachmentSpec(Body):
    """How a workload is connected."""

    type: Literal["namespace", "interface"] = "namespace"
    interface: str = ""
    address: Literal["dhcp", "static"] = "dhcp"


class Attach(Body):
    """The port to attach, and its host."""

    port: str
    node: str
    spec: AttachmentSpec = Field(default_factory=AttachmentSpec)
    force: Force = False


class Connection(Reply, total=False):
    """How a workload is connected, as it was requested. `guest` and `foreign` were plugged in by other systems."""

    type: Literal["namespace", "interface", "guest", "foreign"]
    interface: str
    address: Literal["dhcp", "static"]


class WorkloadStatus(Reply, total=False):
    """The state of a workload; empty until its host reports it."""

    state: State
    address: str
    detail: str
    fault: Fault


class Placement(Reply):
    """A workload's host, connection and state."""

    node: str
    spec: Connection
    status: WorkloadStatus
    """Empty until the host reports it."""


class FloatingAddresses(Reply):
    """A floating IP."""

    name: str
    addresses: list[str]


class Attachment(Placement):
    """A port on a host."""

    port: str


class Workload(Attachment):
    """A port on a host, with its network and addresses if it is declared."""

    network: NotRequired[str]
    """Only a declared port has this key, `addresses` and `floating_ips`."""
    addresses: NotRequired[list[str]]
    floating_ips: NotRequired[list[FloatingAddresses]]


class Attachments(Reply):
    """The ports that Ovenbird has attached."""

    attachments: list[Workload]


class Guests(Reply):
    """The workloads that other systems have plugged in."""

    guests: list[Workload]


_EXAMPLE = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
Kind = Annotated[str, one_of(KINDS)]
Rows = SkipValidation[list[dict[str, Any]]]
"""Rows are checked as they are read."""
_FIRST_ITEMS = 100


def _first_items_first(items: Any, validate: ValidatorFunctionWrapHandler) -> Any:
    """Refuse a long list for its first items, because collecting an error for each would stop the event loop."""
    if isinstance(items, list) and len(items) > _FIRST_ITEMS:
        validate(items[:_FIRST_ITEMS])
    return validate(items)


_BOUNDED, _EARLY = Field(max_length=MAX_OBJECTS), WrapValidator(_first_items_first)


class File(Body):
    """The text of a manifest, and a file name for error messages."""

    text: Annotated[str, Field(examples=[_EXAMPLE])]
    file: str = ""


class Apply(Body):
    """Manifests to apply in one transaction."""

    max_bytes: ClassVar[int] = MAX_REQUEST_BYTES
    documents: Annotated[list[File], _BOUNDED, _EARLY]
    set: Name | None = None
    """The set that is recorded on the objects: see `ovenbird docs git`."""
    prune: bool = False
    """Delete the objects of `set` that the manifests lack."""
    take_over: bool = False
    """Move objects from other sets. Otherwise, they are refused with `other_set`."""
    detach: bool = False
    """Detach the pruned ports. Otherwise, an attached port is refused with `attached`."""
    if_revision: int | None = None
    """Refuse any change with `stale_plan` unless the desired state has this revision."""
    message: Annotated[str, Field(max_length=10_000)] = ""
    """Begins the text of the change's event, shortened to 150 characters."""
    dry_run: DryRun = False
    force: Force = False

    @model_validator(mode="after")
    def _prunes_a_set(self) -> Self:
        if self.prune and not self.set:
            raise ValueError("'prune' requires 'set'")
        return self


class Named(Body):
    """A reference to an object."""

    kind: Kind
    name: str

    @field_validator("kind")
    @classmethod
    def _is_known(cls, kind: str) -> str:
        if kind not in KINDS:
            raise ValueError(f"must be one of {', '.join(KINDS)}")
        return kind


class Delete(Body):
    """The objects to delete: either by name, or those in manifests."""

    max_bytes: ClassVar[int] = MAX_REQUEST_BYTES
    objects: Annotated[list[Named], _BOUNDED, _EARLY] = Field(default_factory=list)
    documents: Annotated[list[File], _BOUNDED, _EARLY] = Field(default_factory=list)
    detach: bool = False
    """Detach the deleted ports in the same transaction. Otherwise, an attached port is refused with `attached`."""
    set: Name | None = None
    """The set of the objects. Those of other sets are refused with `other_set`."""
    take_over: bool = False
    """Delete the objects whatever their sets."""
    dry_run: DryRun = False
    force: Force = False

    @model_validator(mode="after")
    def _has_one_source(self) -> Self:
        if len(self.model_fields_set & {"objects", "documents"}) != 1:
            raise ValueError("give either 'objects' or 'documents'")
        return self


class BackupRows(Body):
    """Rows of the Ovenbird database, by table."""

    Object: Rows = Field(default_factory=list)
    Batch: Rows = Field(default_factory=list)
    Attachment: Rows = Field(default_factory=list)


class SouthboundRows(Body):
    """Rows of the southbound database, by table."""

    Chassis: Rows = Field(default_factory=list)
    Encap: Rows = Field(default_factory=list)
    Datapath_Binding: Rows = Field(default_factory=list)
    Port_Binding: Rows = Field(default_factory=list)
    MAC_Binding: Rows = Field(default_factory=list)


class RestoreHosts(Body):
    """The rows of a backup whose gateway and compute hosts are to be declared."""

    max_bytes: ClassVar[int] = MAX_RESTORE_BYTES
    rows: BackupRows
    dry_run: DryRun = False


class Restore(Body):
    """The rows of a backup to restore."""

    max_bytes: ClassVar[int] = MAX_RESTORE_BYTES
    rows: BackupRows
    southbound: SouthboundRows = Field(default_factory=SouthboundRows)
    """Tunnel keys and bindings, which are restored only if the cluster has no networks."""
    cluster: str = ""
    """Name of the backup's cluster. Another cluster that already has networks refuses it; empty skips the check."""
    cluster_uuid: str = ""
    """UUID of the backup's cluster. If it is given, it decides instead of the name."""
    dry_run: DryRun = False
    force: Force = False


class Wait(Body):
    """The revision to wait for, and the timeout."""

    revision: int | None = None
    """Null means the current revision."""
    timeout_s: Annotated[float, Field(ge=0, le=3600)] = 30.0


class ObjectFilter(Query):
    """The objects to list."""

    kind: Kind | None = None
    """If omitted, all kinds except Host and Cluster."""


class Change(Reply):
    """The effect of a request on one object."""

    kind: Kind
    name: str
    action: Action
    fields: dict[str, tuple[Any, Any]]
    """The old and the new value of each changed field."""


class Widening(Reply):
    """A change that widens access."""

    objects: list[str]
    message: str


class PortOnHost(Reply):
    """A port, and the host of its attachment."""

    port: str
    node: str


class Outcome(Reply):
    """The changes that were made, or that a dry run would make."""

    revision: int
    changes: list[Change]
    widens: list[Widening]
    """See `ovenbird docs security-groups#review-changes-that-widen-access`."""
    attached: list[PortOnHost]
    detached: list[PortOnHost]
    rollback_to: int | None
    """The revision to roll back to in order to undo the changes.

    Null in a dry run, if no network object changed, or if the history does not have the change.
    """
    warnings: list[Problem]


class Assigned(Reply, total=False):
    """The addresses that were allocated to an object."""

    address: str
    mac: str
    others: list[str]
    bfd_failover: bool
    """Present for an active-active router that fails over by BFD."""


class DeclaredObject(Reply):
    """A declared object."""

    kind: Kind
    name: str
    spec: dict[str, Any]
    """It depends on the kind: see `ovenbird docs kinds`."""
    assigned: Assigned
    revision: int


class Objects(Reply):
    """Declared objects, sorted by name within each kind."""

    revision: int
    objects: list[DeclaredObject]


class Realisation(Reply):
    """Whether NB matches an object; null if NB cannot be read."""

    nb: bool | None
    detail: str


class NorthboundRow(Reply):
    """A row of NB."""

    table: str
    uuid: str
    columns: dict[str, Any]


class TargetHealth(Reply):
    """The result of a load balancer's health check; null while it is unknown."""

    port: str
    address: str
    answers: bool | None


class KindDetails(Reply, total=False):
    """The keys that only some kinds of object have."""

    addresses6: list[str]
    """Of a Router or a Port: its IPv6 addresses, if it has any."""
    legs: list[GatewayPort]
    """Of a Router: its gateway ports."""
    attachment: Placement | None
    """Of a Port; null if it is not attached."""
    host: str | None
    """Of a Port: the host that it is bound to; "" if it is unbound, null if unknown."""
    held_by: str
    """Of a virtual IP: the port that holds it now."""
    floating_ips: list[FloatingAddresses]
    """Of a Port."""
    security_groups: list[str]
    """Of a Port, including its network's. Of a virtual IP: the groups that it is a member of as a peer."""
    pool_usage: PoolUsage
    """Of a Network or an ExternalNetwork."""
    targets: list[TargetHealth]
    """Of a LoadBalancer: the results of its health check, if it has one."""


class ObjectDetails(DeclaredObject, KindDetails):
    """An object with its status, the objects that refer to it, and its rows in NB."""

    realised: Realisation
    problems: list[ObjectProblem]
    used_by: list[str]
    rows: list[NorthboundRow]


class ForeignObject(Reply):
    """A port, router or network that another system created."""

    kind: str
    name: str
    """Its name in NB."""
    label: str
    """Its name in Neutron, or ""."""
    rows: list[NorthboundRow]
    legs: NotRequired[list[GatewayPort]]
    """Of a Router: its gateway ports."""
    network: NotRequired[str]
    """Of a Port."""
    addresses: NotRequired[list[str]]
    """Of a Port."""
    external_addresses: NotRequired[list[str]]
    """Of a Port: its floating IPs."""
    host: NotRequired[str | None]
    """Of a Port: the host that it is bound to; "" if it is unbound, null if unknown."""


class ChassisProgress(Reply):
    """Whether one chassis has applied a revision."""

    name: str
    state: Realised
    nb_cfg: int | None
    took_ms: int | None
    detail: str


class RevisionProgress(Reply):
    """Whether every chassis has applied a revision."""

    revision: int
    nb_cfg: int
    state: Realised
    detail: str
    chassis: list[ChassisProgress]


Revision = Annotated[int, Field(ge=0, lt=2**63)]


class Rollback(Body):
    """The revision to return to."""

    revision: Revision
    """The state at this revision is restored; all later revisions are undone."""
    dry_run: DryRun = False
    force: Force = False


class RolledBack(Outcome):
    """The changes that a rollback made, or that its dry run would make."""

    from_revision: int
    """The latest revision that is undone."""


class RevisionChanges(Reply):
    """The changes that a revision made. The fields of a deleted object have their last values."""

    revision: int
    changes: list[Change]


class OneRevision(Query):
    """The revision to show."""

    revision: Revision
