"""The health of the cluster."""

from typing import NotRequired

from ovenbird.api.gateways.schemas import GatewayPriority
from ovenbird.model.records.pause import Pause
from ovenbird.model.replies import ActiveSince, OperationInfo, Reply
from ovenbird.model.reports.facts import NorthdState
from ovenbird.plan.capabilities import FeatureSupport
from ovenbird.plan.status.backups import ClusterBackups
from ovenbird.plan.status.impact.autonomy import CentralDependency
from ovenbird.plan.status.observation import Autonomy as GatewayAutonomy
from ovenbird.plan.status.observation import Drift, GatewayHealthView, MemberState, Problem, Reach
from ovenbird.plan.status.reason import HealthStatus, Repair
from ovenbird.plan.status.views.advice import Diagnosis


class FiredRule(Reply):
    """A finding of the status."""

    rule: str
    subject: str
    message: str
    hint: str
    repair: Repair | None


class Reason(FiredRule):
    """A health rule that has fired."""

    verdict: HealthStatus
    unknown: bool


class DatabaseServer(Reply):
    """A database server."""

    host: str
    remote: str
    state: MemberState
    why: str


class MemberStatus(DatabaseServer):
    """The database server of a central host."""

    term: int | None
    term_age_s: float | None
    behind_s: NotRequired[int]
    """The replication lag of an active-backup standby."""


class StaleMember(DatabaseServer):
    """A Raft member that belongs to no central host."""

    sid: str


class DatabaseStatus(Reply):
    """A database and its members."""

    verdict: HealthStatus
    leader: str | None
    term: int | None
    cid: str | None
    quorum: bool | None
    members: list[MemberStatus]
    counted: int
    """The number of voters."""
    majority: int
    strangers: list[StaleMember]


class NorthdInstance(Reply):
    """The ovn-northd of a central host."""

    host: str
    state: NorthdState
    why: str
    age_s: float | None


class NorthdStatus(Reply):
    """The instances of ovn-northd."""

    active: str | None
    standbys: list[str]
    hosts: list[NorthdInstance]


class ControllerStatus(Reply):
    """The active controller and its progress."""

    leader: str | None
    epoch: int | None
    nb_epoch: int | None
    declared_revision: int | None
    nb_revision: int | None
    confirmed_age_s: float | None
    taken: str
    why: str


class Contact(Reply):
    """The result of connecting to a host that sends no heartbeats."""

    reach: Reach
    why: str


class ChassisStatus(Reply):
    """A gateway or compute host."""

    name: str
    verdict: HealthStatus
    declared: bool
    registered: bool | None
    nb_cfg: int | None
    nb_cfg_lag: int | None
    heartbeat_age_s: float | None
    bfd_up: list[str]
    bfd_down: list[str]
    why: str


class BfdSession(Reply):
    """One end of a BFD session."""

    host: str
    peer: str
    up: bool | None
    age_s: float


class RouterGateway(GatewayPriority):
    """A gateway in a router's HA chassis group, with its health."""

    alive: bool | None
    fit: bool | None


class RouterStatus(ActiveSince):
    """A router's gateway port."""

    name: str
    verdict: HealthStatus
    mode: str
    binding: str
    active: str | None
    gateways: list[RouterGateway]
    why: str


class Autonomy(Reply):
    """Whether gateways can fail over without the central hosts."""

    works_without_central: bool | None
    gateways: list[GatewayAutonomy]
    exceptions: list[CentralDependency]
    """The failovers that need the central hosts in this cluster, even if `works_without_central` is true."""


class NewestBackup(Reply):
    """The newest backup on the responding host; null if it has none."""

    host: str
    made_s: float | None


class Activity(Reply):
    """The part of the status that is read from the responding host, not from a snapshot."""

    pause: Pause | None
    """Null unless the cluster is paused."""
    operations: list[OperationInfo]
    """The operations in progress, oldest first."""
    backup: NewestBackup
    """The newest backup on `observer`; `made_s` is null if it has none."""
    backups: ClusterBackups


class StatusSummary(Activity):
    """The cluster's health as `observer` sees it."""

    verdict: HealthStatus
    impact: str
    """What users have lost; empty if no loss of external traffic or of changes is known."""
    cluster: str
    observer: str
    at_s: float
    cut_off: bool
    """Whether the observer is partitioned from the other central hosts."""
    matters: list[Diagnosis]
    """The `reasons`, grouped by cause."""
    warnings: list[str]


class Status(StatusSummary):
    """The health of the cluster and its components. Null means unknown, and the adjacent `why` gives the reason."""

    cluster_uuid: str
    installations: dict[str, str]
    """Host -> the UUID of its installation."""
    reasons: list[Reason]
    warning_details: list[FiredRule]
    """The `warnings`, in the same order."""
    databases: dict[str, DatabaseStatus]
    northd: NorthdStatus
    controller: ControllerStatus
    contacts: dict[str, Contact]
    sb_cfg: int | None
    chassis: list[ChassisStatus]
    bfd: list[BfdSession]
    bfd_detect_ms: int
    ipsec: str
    """The Cluster's `ipsec`."""
    routers: list[RouterStatus] | None
    fitness: list[GatewayHealthView]
    autonomy: Autonomy
    """Whether gateways can fail over without the central hosts."""
    apart: list[str]
    """Pairs of gateways that are kept out of the same HA chassis group, such as `partition g1 g2` or `unpaired g1 g2`.

    A dead gateway is named first.
    """
    problems: list[Problem] | None
    drift: list[Drift] | None
    tasks: list[FeatureSupport]
