"""A snapshot of a cluster's observed state, which `ovenbird.plan.status.assessment` evaluates. Values only.

None always means that the query failed, and an adjacent `why` gives the reason. It must never be replaced by a guess or
by False. Values that were observed earlier include their age.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ovenbird.model.cluster import Host, IpsecStage
from ovenbird.model.records.operations import Operation
from ovenbird.model.reports.facts import CertificateReport, HostFacts, NorthdState, Withheld
from ovenbird.model.reports.load_balancers import Exclusion, Listener, TargetView
from ovenbird.plan.pacemaker.promotion import PromotionBlocker
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.raft.quorum import majority
from ovenbird.plan.status.clients import Need
from ovenbird.plan.status.impact.autonomy import CentralDependency
from ovenbird.plan.status.reason import StatusFinding
from ovenbird.plan.workloads.inventory import WorkloadInventory


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadBalancerView:
    """One load balancer."""

    name: str
    router: str = ""
    """The router that it is attached to; "" if no router connects its targets to its network."""
    is_internal: bool = False
    """Whether its address is in a Network, so that it needs no gateway."""
    listeners: tuple[Listener, ...] = ()
    first_result_s: float | None = None
    """The longest time that its health check needs for a first result; None: it has no health check."""
    excluded: frozenset[Exclusion] = frozenset()
    unserved_network: str = ""
    """Its own network, if that is a VLAN in which this version of OVN cannot answer ARP for it."""

    def is_excluded(self, target: TargetView) -> bool:
        """Return whether a listener avoids a target because its host is, or was recently, unreachable."""
        return any((listener.socket, target.socket) in self.excluded for listener in self.listeners)

    @property
    def is_checked(self) -> bool:
        """Whether it has a health check."""
        return self.first_result_s is not None

    @property
    def targets(self) -> tuple[TargetView, ...]:
        """The targets of all listeners, each once."""
        return tuple(dict.fromkeys(target for listener in self.listeners for target in listener.targets))


class MemberState(Enum):
    """The state of a database member, as reported by the member or its host."""

    LEADER = "leader"
    FOLLOWER = "follower"
    DISCONNECTED = "disconnected"
    """It responds, and reports no contact with a majority (`_Server.Database.connected` is false)."""
    ABSENT = "not serving"
    """Its host is up, but refused the connection or does not serve this database."""
    GONE = "gone for good"
    """Permanently lost: its host lost the file and rejoined as a new member at the same address."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One member of a database."""

    host: str
    """Its central host, or its IP address if it belongs to no declared host."""
    remote: str
    state: MemberState = MemberState.UNKNOWN
    why: str = ""
    """Why it is unknown or absent."""
    cid: str = ""
    sid: str = ""
    """Server ID; only a prefix for members that come from the Raft configuration."""
    term: int | None = None
    term_age_s: float | None = None
    """Age of `term` if it comes from the host report instead of a direct query."""
    behind_s: int | None = None
    """Replication lag of an active-backup standby."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseView:
    """One database. `members` are those that the cluster configuration expects."""

    name: str
    """nb, sb or ovenbird."""
    members: tuple[Member, ...]
    listed: tuple[Member, ...] | None = None
    """The members in the Raft configuration, including failed ones, which count toward quorum. None: unknown."""
    is_active_backup: bool = False
    """Whether one host is active and the others replicate it, in which case no majority is needed."""
    promotion_blocker: PromotionBlocker | None = None
    """In active-backup mode: why the observer's own replica must not be promoted."""
    inconsistent: tuple[str, ...] = ()
    """Hosts whose members are known to be inconsistent."""
    withdrawn: Mapping[str, str] = field(default_factory=dict)
    """Host -> why its member must never run again: `DIVERGED` or `OUTDATED`."""

    @property
    def voters(self) -> tuple[Member, ...]:
        """The members that count toward quorum; the expected ones while the Raft configuration is unknown."""
        return self.members if self.listed is None else self.listed

    @property
    def stale_members(self) -> tuple[Member, ...]:
        """The members in the Raft configuration that are permanently lost or belong to no declared host."""
        hosts = {member.host for member in self.members}
        return tuple(one for one in self.listed or () if one.state is MemberState.GONE or one.host not in hosts)

    @property
    def quorum(self) -> int:
        """The number of members needed for a write."""
        return 1 if self.is_active_backup else majority(len(self.voters))

    def members_in(self, *states: MemberState) -> list[Member]:
        """Return the members in one of these states."""
        return [member for member in self.members if member.state in states]


@dataclass(frozen=True, slots=True, kw_only=True)
class Northd:
    """The ovn-northd of one central host."""

    host: str
    state: NorthdState = NorthdState.UNKNOWN
    why: str = ""
    hangs: bool = False
    """Its process exists but does not respond."""
    age_s: float | None = None
    """Age of this state if it comes from the host report instead of a direct query."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Controller:
    """The active controller, as recorded in the databases."""

    holder: str | None = None
    """Its host; "" if no controller is active."""
    epoch: int | None = None
    """Epoch in the Ovenbird database."""
    nb_epoch: int | None = None
    """The fencing epoch in NB."""
    declared_revision: int | None = None
    nb_revision: int | None = None
    """The revision of the desired state that NB holds."""
    confirmed_age_s: float | None = None
    """Age of the last confirmed NB write that this observer saw."""
    taken: str = ""
    """The controller that this one preempted, with the evidence; "" if the lock was free."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Chassis:
    """A host that should be a chassis, or a chassis in SB that is not a declared host."""

    name: str
    declared: bool = True
    addresses: frozenset[str] = frozenset()
    """Its tunnel endpoints in SB."""
    registered: bool | None = None
    nb_cfg: int | None = None
    heartbeat_age_s: float | None = None
    """Age of its agent's last heartbeat; None if there never was one, or the query failed."""
    heartbeat_why: str = ""
    dead_daemons: tuple[str, ...] = ()
    """Daemons that its agent reports as not running."""
    connected: bool | None = None
    """Whether its ovn-controller is connected to SB, as reported by its agent."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bfd:
    """One end of a tunnel's BFD session, as reported by the agent on `host`."""

    host: str
    peer: str
    up: bool | None
    age_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterView:
    """A router's gateway port. A router with several has one view for each."""

    name: str
    mode: str = "active-standby"
    binding: str
    """The SB port whose chassis is the active gateway: `cr-ROUTER_NETWORK`, or a gateway router's port."""
    active: str | None = None
    """The chassis that has claimed the port; "" if none has, None if the query failed."""
    gateways: tuple[tuple[str, int], ...] = ()
    """(chassis, priority), highest priority first."""
    physnet: str = ""
    """Physical network of the gateway port; "" if unknown."""
    peers: frozenset[str] = frozenset()
    """Chassis that need BFD to its gateways, because they have workloads behind the router (`ref_chassis`)."""
    measured: frozenset[str] = frozenset()
    """Names of the next-hop checks that it depends on."""
    next_hops: frozenset[str] = frozenset()
    """Those of its default routes."""
    lacking: Mapping[str, str] | None = None
    """Gateway -> the failed check that this router needs, or the cause of its hold-down; None: unknown."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayHealthView:
    """A gateway's health on one physical network, from its agent's checks and the active controller's decision."""

    name: str
    physnet: str
    bad: tuple[str, ...] = ()
    """The failed checks, each with its evidence. A cause comes before its consequences."""
    unfit: str | None = ""
    """Why it has the lowest priority on that network; "" if it does not, None if the controller is elsewhere."""
    is_avoided_for_loss: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Autonomy:
    """Whether a gateway can fail over without the central hosts, per its agent (`plan.chassis.southbound_path`)."""

    name: str
    works_alone: bool | None = None
    path: str = "unknown"
    """The source of SB for its ovn-controller: members, copy, or unknown."""
    relay: str = "unknown"
    """Whether its SB relay is connected to a member: connected, not connected, or unknown."""
    why: str = ""
    failed_peer: str = ""
    """The only other gateway, if it has failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnlearnedAddress:
    """An address that is active on a gateway, but for which the next hop's replies do not arrive there."""

    gateway: str
    address: str
    mac: str
    next_hop: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BadDisk:
    """A database disk for which the host's agent reports a problem."""

    host: str
    directory: str
    trouble: str


@dataclass(frozen=True, slots=True)
class Problem:
    """A declared object that cannot be realised."""

    subject: str
    """Kind/name."""
    detail: str


@dataclass(frozen=True, slots=True)
class Drift:
    """A difference between NB and the desired state that was repaired."""

    at_s: float
    """Unix seconds."""
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CutOffFloatingIP:
    """A distributed floating IP on a host that cannot reach the upstream router through its uplink."""

    host: str
    floating_ip: str
    evidence: str


class Reach(Enum):
    """The result of a connection attempt to a host's agent port."""

    NO_ANSWER = "no answer"
    REACHABLE = "reachable"
    REJECTED = "certificate rejected"


@dataclass(frozen=True, slots=True, kw_only=True)
class Contact:
    """The result of connecting to a host whose agent does not report."""

    reach: Reach
    why: str = ""
    has_other_ca: bool = False
    """Whether its certificate is rejected because the observer does not trust its issuer."""
    answers_on_tunnel_network: bool = False
    is_filtered: bool = False
    """Whether its agent port answers, but packets to a database port are dropped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """A recent report of a host's agent."""

    facts: HostFacts
    host_now_s: float
    """The current time by that host's clock, in Unix seconds."""

    def elapsed_s(self, since_s: float) -> float:
        """Return the time elapsed since a timestamp in the report, regardless of the host's clock skew."""
        return max(0.0, self.host_now_s - since_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The observed state of the whole cluster."""

    cluster: str
    cluster_uuid: str = ""
    observer: str
    """The central host that took the snapshot."""
    at_s: float
    """Unix seconds."""
    late_s: float = 0.0
    """How late the observer's own timers were while it probed the others."""
    withheld: Mapping[str, Mapping[str, Withheld]] = field(default_factory=dict)
    """Host -> the daemons that its agent has stopped or does not start."""
    hosts: tuple[Host, ...] = ()
    """All hosts of the cluster."""
    installations: Mapping[str, str] = field(default_factory=dict)
    """Host -> the UUID of its installation."""
    joining: frozenset[str] = frozenset()
    """The declared hosts that are not in `hosts`, because the observer has not loaded that configuration yet."""
    duplicated: frozenset[str] = frozenset()
    """The hosts whose reports come from two machines."""
    learned: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """MAC_Binding or FDB -> logical port -> its rows in that table."""
    second_cluster: Mapping[str, str] = field(default_factory=dict)
    """Name -> address of the removed hosts that serve the databases of another cluster with this cluster's CA."""
    underlay_mtu: int = 1500
    ipsec: IpsecStage = IpsecStage.OFF
    is_switching_ipsec: bool = False
    reports: Mapping[str, Report] = field(default_factory=dict)
    """By host; only those whose last heartbeat is recent."""
    contacts: Mapping[str, Contact] = field(default_factory=dict)
    """By host; only those whose agents do not report."""
    cut_off: tuple[CutOffFloatingIP, ...] = ()
    running: WorkloadInventory = field(default_factory=WorkloadInventory)
    load_balancers: tuple[LoadBalancerView, ...] = ()
    address_owners: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """Localnet port and an IP or MAC address with a conflict -> Kind/name of its owner."""
    databases: tuple[DatabaseView, ...] = ()
    pacemaker: PacemakerReport | None = None
    """The observer's own Pacemaker, in active-backup mode; None if it was not queried or did not respond."""
    pacemaker_answers: bool = True
    uses_witness: bool = False
    log_entries: Mapping[str, int] = field(default_factory=dict)
    """Database -> log entries since the observer's own member last compacted its file."""
    northds: tuple[Northd, ...] = ()
    controller: Controller = Controller()
    nb_cfg: int | None = None
    """`NB_Global.nb_cfg`, which is incremented to find out when all earlier changes have been applied."""
    sb_has: int | None = None
    """The value that has reached SB (`SB_Global.nb_cfg`)."""
    northd_silent_s: float | None = None
    """How long ovn-northd has been behind that value without progress; None: it is up to date."""
    northd_timeout_s: float = 15.0
    """The limit for `northd_silent_s`, which grows with the number of declared objects."""
    sb_cfg: int | None = None
    """The nb_cfg that ovn-northd has written to SB for the chassis to apply (`NB_Global.sb_cfg`)."""
    sb_cfg_age_s: float | None = None
    """Age of `sb_cfg`."""
    sb_cfg_due: int = 0
    """An earlier `sb_cfg` that every chassis has had time to confirm, however many changes followed."""
    disks: tuple[BadDisk, ...] = ()
    """Only from agents with a recent report."""
    certificates: Mapping[str, CertificateReport] = field(default_factory=dict)
    """By host, from its agent's last report."""
    stuck_operations: tuple[tuple[Operation, str], ...] = ()
    """Each with the reason."""
    manual_tls_dir: str = ""
    """Directory of the hosts' keys, if the operator issues and renews them manually."""
    chassis: tuple[Chassis, ...] = ()
    bfd: tuple[Bfd, ...] = ()
    bfd_detect_ms: int = 0
    """The current BFD detection time for a failed gateway."""
    routers: tuple[RouterView, ...] | None = ()
    routers_why: str = ""
    managed_routers: tuple[RouterView, ...] = ()
    """The gateway ports of the foreign routers that Ovenbird moves; empty while SB is unreadable."""
    client_needs: tuple[Need, ...] = ()
    client_expiry_s: Mapping[str, int] = field(default_factory=dict)
    fitness: tuple[GatewayHealthView, ...] = ()
    """Gateways that have a failed check or are in hold-down."""
    autonomy: tuple[Autonomy, ...] = ()
    central_dependencies: tuple[CentralDependency, ...] = ()
    """One entry for each gateway."""
    unlearned: tuple[UnlearnedAddress, ...] = ()
    """Only from agents with a recent report."""
    drained: frozenset[str] = frozenset()
    """Gateways that an operator has drained."""
    apart: frozenset[str] = frozenset()
    """Pairs of gateways that are kept out of the same group (`ovenbird.plan.gateways.health.partition`)."""
    problems: tuple[Problem, ...] | None = ()
    """Objects that cannot be realised; None if the active controller's host does not report."""
    clock_ahead_s: Mapping[str, float] = field(default_factory=dict)
    """By host: how far its clock is ahead of the observer's."""
    losses: int | None = None
    """The number of losses of changes that no operator has acknowledged."""
    warnings: tuple[StatusFinding, ...] = ()
    """The warnings whose evidence is not part of the snapshot. `Health.warnings` has all."""
    drift: tuple[Drift, ...] | None = ()
    """The latest repairs, oldest first; None if the active controller is on another host. Informational only."""

    @property
    def all_routers(self) -> tuple[RouterView, ...]:
        """The known gateway ports that Ovenbird places: those of declared routers, and the managed foreign ones."""
        return (*(self.routers or ()), *self.managed_routers)

    @property
    def is_store_readable(self) -> bool:
        """Whether the Ovenbird database could be read. If not, host reports and the desired state may be stale."""
        return self.controller.holder is not None
