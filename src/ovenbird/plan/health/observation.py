"""What was seen of a cluster at one moment, as `ovenbird.plan.health.assessment` judges it. Values only.

None always means "could not be asked", and a `why` beside it says why: it must never be filled with a guess, nor with
False. What was seen earlier carries its age.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ovenbird.model.cluster import Host
from ovenbird.model.facts import CertificateReport, HostFacts, NorthdState
from ovenbird.plan.health.load_balancer_view import LoadBalancerView
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.raft.quorum import majority
from ovenbird.plan.workloads.workload_inventory import WorkloadInventory

HEARTBEAT_STALE_S = 15.0
"""Three times the agents' period."""


class MemberState(Enum):
    """What a database member is, by its own word or by that of its host."""

    LEADER = "leader"
    FOLLOWER = "follower"
    DISCONNECTED = "disconnected"
    """It answers and says that it is in contact with no majority (`_Server.Database.connected` is false)."""
    ABSENT = "not serving"
    """Its host refused the connection, or its server lacks the database: the host is there, the member is not."""
    GONE = "gone for good"
    """Another member serves at its address: its host lost the file and joined anew."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One member of a database."""

    host: str
    """Its central host; of a member that no declared host has, its IP address."""
    remote: str
    state: MemberState = MemberState.UNKNOWN
    why: str = ""
    """Why it is unknown or absent."""
    cid: str = ""
    sid: str = ""
    """Server id; of members on a database's list the first digits."""
    term: int | None = None
    term_age_s: float | None = None
    """Age of `term` when it was told by the host's agent instead of asked now."""
    behind_s: int | None = None
    """Of a copy that follows: how late it gets changes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseView:
    """One RAFT database; `members` are those that the cluster's description expects."""

    name: str
    """nb, sb or ovenbird."""
    members: tuple[Member, ...]
    listed: tuple[Member, ...] | None = None
    """Those on the database's own list, dead ones included: they count for the majority. None: not known."""
    is_active_backup: bool = False
    """Whether one host has it and the others follow; no majority is needed then."""
    promotion_blocker: str = ""
    """With backups: why the observer's own copy must not become the active one."""
    inconsistent: tuple[str, ...] = ()
    """Hosts whose members are known to lack a change."""

    @property
    def voters(self) -> tuple[Member, ...]:
        """Return the members that count; the expected ones while the list is not known."""
        return self.members if self.listed is None else self.listed

    @property
    def stale_members(self) -> tuple[Member, ...]:
        """Return members on the list that no declared host has."""
        hosts = {member.host for member in self.members}
        return tuple(one for one in self.listed or () if one.state is MemberState.GONE or one.host not in hosts)

    @property
    def quorum(self) -> int:
        """Members that are needed."""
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
    """Its process is there and does not answer."""
    age_s: float | None = None
    """Age of this when it was told by the host's agent instead of asked now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Controller:
    """The acting controller, by what is written in the databases."""

    holder: str | None = None
    """"" when nobody acts."""
    epoch: int | None = None
    """Epoch in the Ovenbird database."""
    nb_epoch: int | None = None
    """Epoch that NB is fenced with."""
    declared_revision: int | None = None
    nb_revision: int | None = None
    """Declared revision that NB holds."""
    confirmed_age_s: float | None = None
    """Age of the last write to NB that was confirmed, as far as this observer saw."""
    taken: str = ""
    """From whom the holder took its place, and on what evidence; "" when it was free."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Chassis:
    """One host that should be a chassis (or one in SB that nobody declared)."""

    name: str
    declared: bool = True
    registered: bool | None = None
    nb_cfg: int | None = None
    heartbeat_age_s: float | None = None
    """Age of its agent's last sign; None when it never gave one, or could not be asked."""
    heartbeat_why: str = ""
    dead_daemons: tuple[str, ...] = ()
    """Daemons that its agent says do not run."""
    connected: bool | None = None
    """Whether its ovn-controller is connected to SB, by its agent's word."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bfd:
    """One end of a tunnel's BFD session, as the agent of `host` tells it."""

    host: str
    peer: str
    up: bool | None
    age_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterView:
    """A leg of a router; one with several has a view for each."""

    name: str
    mode: str = "active-standby"
    binding: str
    """Its logical port in SB, whose chassis carries it: `cr-ROUTER_NETWORK`, or a gateway router's port."""
    active: str | None = None
    """Chassis that has claimed it; "" when none has, None when it could not be asked."""
    gateways: tuple[tuple[str, int], ...] = ()
    """(chassis, priority), most wanted first."""
    physnet: str = ""
    """Physical network of its external leg; "" when not known."""
    peers: frozenset[str] = frozenset()
    """Chassis that need to see its gateways' liveness: those with workloads behind it (`ref_chassis`)."""
    measured: frozenset[str] = frozenset()
    """Names of the next hops' measurements that it depends on."""
    lacking: Mapping[str, str] | None = None
    """Gateway -> what it lacks of what this router needs, or for what it is held down; None: not known."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayHealthView:
    """A gateway on one physical network, by what its agent measured and the acting controller made of it."""

    name: str
    physnet: str
    bad: tuple[str, ...] = ()
    """What its agent found bad, each with its evidence."""
    unfit: str | None = ""
    """Why it comes last for routers of that network; "" when it does not, None when another host's controller acts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Autonomy:
    """Whether a gateway fails over with the central tier away, by its agent's word (`plan.host.southbound_path`)."""

    name: str
    works_alone: bool | None = None
    path: str = "unknown"
    """Whom its ovn-controller gets SB from: members, copy, or unknown."""
    relay: str = "unknown"
    """Whether its relay of SB is connected to a member: connected, not connected, or unknown."""
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnlearnedAddress:
    """An address that a gateway carries, and to which what its next hop sends does not arrive there."""

    gateway: str
    address: str
    mac: str
    next_hop: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BadDisk:
    """A disk under a host's databases with which something is wrong, by its agent's word."""

    host: str
    directory: str
    trouble: str


@dataclass(frozen=True, slots=True)
class Problem:
    """Something declared that cannot be realised."""

    subject: str
    """Kind/name."""
    detail: str


@dataclass(frozen=True, slots=True)
class Drift:
    """Something in NB that was not as declared, and was put right."""

    at_s: float
    """Unix seconds."""
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CutOffFloatingIP:
    """A distributed floating IP on a host whose uplink does not lead to the upstream router."""

    host: str
    floating_ip: str
    evidence: str


class Reach(Enum):
    """What a connection to the agent's port of a host showed."""

    NO_ANSWER = "no answer"
    REACHABLE = "reachable"
    REJECTED = "certificate rejected"


@dataclass(frozen=True, slots=True, kw_only=True)
class Contact:
    """The result of connecting to a host whose agent does not report."""

    reach: Reach
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """A recent report of a host's agent."""

    facts: HostFacts
    host_now_s: float
    """The present time by that host's clock, in Unix seconds."""

    def elapsed_s(self, since_s: float) -> float:
        """Return how long ago a time in the facts was, however wrong the host's clock is."""
        return max(0.0, self.host_now_s - since_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """Everything that was seen."""

    cluster: str
    observer: str
    """Central host that looked."""
    at_s: float
    """Unix seconds."""
    hosts: tuple[Host, ...] = ()
    """All hosts of the cluster."""
    underlay_mtu: int = 1500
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
    """The observer's own, beside active-backup databases; None where it was not asked, or did not answer."""
    pacemaker_answers: bool = True
    log_entries: Mapping[str, int] = field(default_factory=dict)
    """Database -> changes since the observer's own member last compacted its file."""
    northds: tuple[Northd, ...] = ()
    controller: Controller = Controller()
    nb_cfg: int | None = None
    """The number that NB asks for; raised when somebody wants to know whether all before it has arrived."""
    sb_has: int | None = None
    """The number that SB itself has of it (`SB_Global.nb_cfg`)."""
    northd_silent_s: float | None = None
    """For how long ovn-northd has owed an answer to that without any progress; None: it owes none."""
    northd_timeout_s: float = 15.0
    """How long it may: it needs longer where more is declared."""
    sb_cfg: int | None = None
    """The nb_cfg that ovn-northd has put before the chassis (`NB_Global.sb_cfg`)."""
    sb_cfg_age_s: float | None = None
    """For how long it has been there."""
    sb_cfg_due: int = 0
    """An earlier `sb_cfg` that every chassis has had time to confirm, however many changes followed."""
    disks: tuple[BadDisk, ...] = ()
    """Only of agents that were heard lately."""
    certificates: Mapping[str, CertificateReport] = field(default_factory=dict)
    """By host, as its agent last told."""
    manual_tls_dir: str = ""
    """Directory of the hosts' keys, where people make and renew them themselves."""
    chassis: tuple[Chassis, ...] = ()
    bfd: tuple[Bfd, ...] = ()
    bfd_detect_ms: int = 0
    """How soon BFD should notice a lost gateway now."""
    routers: tuple[RouterView, ...] | None = ()
    routers_why: str = ""
    fitness: tuple[GatewayHealthView, ...] = ()
    """Gateways with something bad, or that are unfit."""
    autonomy: tuple[Autonomy, ...] = ()
    """Every gateway host's."""
    unlearned: tuple[UnlearnedAddress, ...] = ()
    """Only of agents that were heard lately."""
    drained: frozenset[str] = frozenset()
    """Gateways that operators have told to carry nothing."""
    apart: frozenset[str] = frozenset()
    """Pairs of gateways that are in no group together (`ovenbird.plan.gateways.partition.written`)."""
    problems: tuple[Problem, ...] | None = ()
    """What cannot be realised; None when the acting controller's host, which finds it out, tells nothing."""
    clock_ahead_s: Mapping[str, float] = field(default_factory=dict)
    """By host: how far its clock is ahead of the observer's."""
    warnings: tuple[str, ...] = ()
    """What does not make it ill, but should be known."""
    drift: tuple[Drift, ...] | None = ()
    """The latest repairs, oldest first; None where another host's controller acts. They are news, not illness."""

    @property
    def is_store_readable(self) -> bool:
        """Whether the Ovenbird database could be read: what hosts and operators said last may be old otherwise."""
        return self.controller.holder is not None
