"""The host report that an agent writes to `Node.facts`, and that all other components read.

The field names are the JSON keys (docs/reference/files.md, "Host report"). An agent of another version may report fewer
or more fields, so a field never changes its name or meaning, and its default means unknown. A value may change only
when something has happened: counters and ages would turn every check into a database write.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ovenbird.model.cluster import Access, Database
from ovenbird.model.lenient_json import NOT_KNOWN, from_json, to_json
from ovenbird.model.records.bundle import LogReport
from ovenbird.model.records.requests import FlowCountReport
from ovenbird.model.reports.address_conflicts import AddressesReport
from ovenbird.model.reports.connectivity import EchoReport, EndpointReport
from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.model.reports.ipsec import IpsecCheckReport, IpsecReport
from ovenbird.model.reports.loss import LossReport
from ovenbird.model.reports.replication import ReplicationReport
from ovenbird.model.reports.sections import (
    BondReport,
    CpuPressureReport,
    HostFinding,
    TunnelsReport,
    UsageReport,
    WorkloadsReport,
)
from ovenbird.model.untrusted_json import read_object

NORTHD = "ovn-northd"
MEMBER = "cluster member"
"""The `RaftStatus.status` of a member that participates in its cluster."""
PENDING = "pending"
DIVERGED, OUTDATED = "diverged", "outdated"
"""Statuses of a member that is kept stopped: it has entries that its cluster lacks, or it has forgotten some."""
CONNECTED = "connected"
DISK_STALLED = "it has stalled: a write does not complete"


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonReport:
    """The state of a daemon that should be running."""

    pid: int | None = None
    """0 if there is no process."""
    alive: bool | None = None
    """None if the process exists but does not respond."""
    activity: str | None = None
    """What it does instead of responding."""
    not_repaired: str | None = None
    """What is wrong with it, and why the agent withholds the repair or has given up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberReport:
    """The state of the host's member of one database."""

    status: str = ""
    role: str = ""
    term: int | None = None
    leader: str = ""
    """The leader's address."""
    servers: int | None = None
    cid: str = ""
    sid: str = ""
    members: Mapping[str, str] | None = None
    """Short server ID -> address, according to the database's own member list."""
    strangers: tuple[str, ...] = ()
    """The members that are not central hosts in this host's cluster configuration."""
    replaced: tuple[str, ...] | None = None
    """IDs of the Raft clusters that this host has replaced with a new one (`ovenbird db recover`), each also as
    ID@INDEX with the last entry that the new one has."""
    behind_s: int | None = None
    """For an active-backup standby: its replication lag in seconds, rounded to a bucket."""
    has_long_log: bool | None = None
    """True if the database file holds far more log entries than compaction would leave."""
    is_consistent: bool | None = None
    """Whether the member could apply every entry of its log."""
    lineage: str | None = None
    """The terms and indexes of its committed entries. Between elections, it is up to 30 s old."""

    @property
    def is_leader(self) -> bool:
        """Whether the member is the leader of its cluster."""
        return self.role == "leader" and self.status == MEMBER


class NorthdState(Enum):
    """The state of an ovn-northd."""

    ACTIVE = "active"
    STANDBY = "standby"
    PAUSED = "paused"
    STOPPED = "not running"
    UNKNOWN = "unknown"


def parse_northd(text: str) -> NorthdState:
    """Parse the output of `ovn-appctl -t ovn-northd status`, e.g. `Status: active`."""
    word = text.rpartition(":")[2].strip().lower()
    return next((state for state in NorthdState if state.value == word), NorthdState.UNKNOWN)


@dataclass(frozen=True, slots=True, kw_only=True)
class BfdReport:
    """The local state of the BFD session on one tunnel."""

    chassis: str
    """The remote chassis."""
    state: str = NOT_KNOWN
    """As reported by ovs-vswitchd (ovs-vswitchd.conf.db(5), `bfd_status`)."""
    flaps: int = 0
    """How often it has gone up or down."""

    @property
    def is_up(self) -> bool | None:
        """Whether the session is up."""
        return {"up": True, "down": False, "init": False, "admin_down": False}.get(self.state)


@dataclass(frozen=True, slots=True, kw_only=True)
class SouthboundReport:
    """Where a gateway's ovn-controller reads SB from, and whether failover works while the central hosts are down."""

    path: str = NOT_KNOWN
    """"members" or "copy"."""
    relay: str = NOT_KNOWN
    """"connected" or "not connected"."""
    works_alone: bool | None = None
    why: str = ""
    failed_peer: str = ""
    """The only other gateway, if it has fallen silent on both the underlay and the external network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BgpReport:
    """A BGP session of a gateway."""

    neighbor: str
    state: str = NOT_KNOWN
    default_route: bool = False
    """Whether the neighbor advertises a default route."""


class State(Enum):
    """The result of a check."""

    OK = "ok"
    BAD = "bad"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check on a host, with its evidence."""

    state: State = State.UNKNOWN
    evidence: str = ""
    since_s: float = 0.0
    """Unix time in seconds, by the host's clock; 0 if not reported."""
    unanswered_probes: int | None = None
    """Set for a next hop that has never answered, once it has ignored this many probes."""
    missed_probes: int | None = None
    """Set for a next hop that is not down yet, while it has missed at least this many probes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayHealthReport:
    """The health checks of a gateway's external connectivity."""

    host: Mapping[str, CheckResult] = field(default_factory=dict)
    """Findings that apply to all physical networks."""
    physnets: Mapping[str, Mapping[str, CheckResult]] = field(default_factory=dict)
    next_hops: Mapping[str, str] = field(default_factory=dict)
    """ExternalNetwork -> MAC address of its upstream router."""
    shared_next_hops: Mapping[str, str] = field(default_factory=dict)
    """Measurement -> the MAC addresses of two machines that answer for that next hop, the one in use first."""
    loss: LossReport = field(default_factory=LossReport)
    ip_paths: Mapping[str, IpPath] = field(default_factory=dict)

    def by_physnet(self) -> dict[str, dict[str, CheckResult]]:
        """Return the findings for each physical network, including the host-wide ones."""
        return {physnet: {**self.host, **found} for physnet, found in self.physnets.items()}


class ClaimState(Enum):
    """Whether the external network has learned that a MAC address is now on this gateway."""

    WAITING = "waiting"
    ANSWERED = "answered"
    SILENT = "silent"
    """The next hop answers other probes but not those from this address, so its traffic does not arrive here."""
    UNKNOWN = "unknown"
    """There is no next hop to probe, or it does not answer such probes at all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimReport:
    """A MAC address that a gateway has recently taken over."""

    address: str = ""
    next_hop: str = ""
    taken_ms: int | None = None
    """Unix time in milliseconds."""
    state: ClaimState | None = None
    answered_ms: int | None = None
    """Time from the takeover until the next hop answered."""
    lost: Mapping[str, int] = field(default_factory=dict)
    """Peer whose BFD session went down before the takeover -> how many milliseconds before."""
    gap_ms: int | None = None
    """How long this gateway did not serve the address, if it had released it after losing a BFD peer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnouncementsReport:
    """The MAC addresses that a gateway has announced on, or released from, its external networks."""

    claims: Mapping[str, ClaimReport] = field(default_factory=dict)
    """Keyed by MAC address."""
    released: Mapping[str, int] = field(default_factory=dict)
    """MAC address -> when it was released (Unix time in milliseconds)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateReport:
    """The host's TLS certificate."""

    host: str = ""
    """The host name in the certificate. Without a serial number, this host is waiting for its first certificate."""
    addresses: tuple[str, ...] = field(default_factory=tuple)
    issuer: str = ""
    serial: str = ""
    """Hexadecimal, as openssl(1) prints it."""
    begins_s: int | None = None
    """Unix time in seconds."""
    ends_s: int | None = None
    trusted: tuple[str, ...] = field(default_factory=tuple)
    """The CAs that the host trusts, as fingerprint prefixes. The first one signs new certificates."""
    signed_by: str = ""
    """The trusted CA that signed the certificate."""
    signs: bool = False
    """Whether the host has the private key of the cluster's CA."""
    trouble: str = ""
    """Why renewal failed; "" if it succeeded or was not due."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessReport:
    """How a central host restricts the write access of other hosts to its databases."""

    access: Access
    """The access mode that the agent is using."""
    unreached: tuple[str, ...] = field(default_factory=tuple)
    """Central hosts that this host cannot reach in their current access mode, or their ports that the next mode needs.
    """
    trouble: str = ""
    """Why the restriction is not in effect; "" if it is, or if it is not due yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairReport:
    """A repair that an agent has made automatically."""

    at_ms: int
    """Unix time in milliseconds; unique among the host's repairs."""
    text: str
    is_loss: bool = False
    """Whether acknowledged changes were lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnrealisedReport:
    """Why a declared object cannot be realised."""

    object: str
    """Kind/name."""
    code: str
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveControllerReport:
    """State known only to the active controller. Its host publishes it so that all central hosts report the same."""

    epoch: int
    """The controller's leadership epoch."""
    problems: tuple[UnrealisedReport, ...] = field(default_factory=tuple)
    """Limited to the first few."""
    unfit: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Gateway -> physical network -> why the gateway is unhealthy there and is used only as a last resort."""
    lossy: tuple[str, ...] = field(default_factory=tuple)
    """The gateways that routers avoid because they lose packets."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PackagesReport:
    """The work that remains after an upgrade of the host's packages."""

    half_upgraded: bool = False
    """Whether dpkg has left packages partly installed."""
    outdated: bool = False
    """Whether a daemon is running a binary that has been replaced on disk, so that the host must reboot."""

    @property
    def are_settled(self) -> bool:
        """Whether no work remains."""
        return not (self.half_upgraded or self.outdated)


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskReport:
    """An agent task that keeps failing or is stuck."""

    error: str = ""
    """Why it keeps failing."""
    waits_for: str = ""
    """What it is stuck on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Withheld:
    """Why an agent has stopped a daemon, or does not start it."""

    why: str = ""
    hint: str = ""
    is_paused: bool = False
    """Whether only maintenance mode keeps the agent from starting it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupReport:
    """The backups of a central host. Times are Unix seconds, and None if there is no such backup."""

    made_s: int | None = None
    exported_s: int | None = None
    """When the newest backup was made that has been copied off site."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts:
    """The complete host report. Sections that do not apply to the host's roles are empty."""

    versions: Mapping[str, str] = field(default_factory=dict)
    daemons: Mapping[str, DaemonReport] = field(default_factory=dict)
    withheld: Mapping[str, Withheld] = field(default_factory=dict)
    databases: Mapping[str, MemberReport] = field(default_factory=dict)
    """Keyed by `Database.short`."""
    disks: Mapping[str, str] = field(default_factory=dict)
    """Database directory -> the problem with its disk."""
    corosync: str | None = None
    """With active-backup: `PENDING` until Corosync runs with the declared central hosts."""
    northd: NorthdState | None = None
    controller: str | None = None
    """The connection of ovn-controller to SB: "connected", "not connected" or "unknown"."""
    bfd: tuple[BfdReport, ...] = field(default_factory=tuple)
    datapath: str | None = None
    """"system" or "netdev"."""
    chassis: str | None = None
    """The name of its chassis, which is still needed after the host was removed."""
    clients: str | None = None
    """On a central host: the `access_digest` of the clients for which its ports are open."""
    southbound: SouthboundReport | None = None
    bgp: tuple[BgpReport, ...] = field(default_factory=tuple)
    leaving: bool = False
    """Whether the host is about to shut down and is handing over its active routers."""
    packages: PackagesReport = field(default_factory=PackagesReport)
    held: bool | None = False
    """Whether tunnel traffic to ovs-vswitchd is still blocked. Agents of 0.1 omit this, which means False."""
    yielded: str | None = None
    """Why a gateway keeps its BFD sessions down on purpose."""
    fitness: GatewayHealthReport = field(default_factory=GatewayHealthReport)
    outside: AnnouncementsReport = field(default_factory=AnnouncementsReport)
    strain: CpuPressureReport = field(default_factory=CpuPressureReport)
    certificate: CertificateReport | None = None
    """None if the databases use plain TCP."""
    reads_schema: str | None = None
    """The newest Ovenbird database schema that the agent supports."""
    access: AccessReport | None = None
    """None on a host that is not central, and in a cluster without per-host certificates."""
    acting: ActiveControllerReport | None = None
    """None unless the host runs the active controller."""
    echoes: EchoReport | None = None
    """Present only during a connectivity check."""
    endpoint: EndpointReport | None = None
    """Present only while a new tunnel address is checked."""
    reads_tunnel_address: bool = False
    reads_router_failover: bool = False
    reads_move_on_loss: bool = False
    reads_ipsec: bool = False
    """Without these four, a central host of version 0.2.0 refuses the fields that they name."""
    is_isolated: bool = False
    """Whether a gateway has lost all its tunnels, or still holds back its traffic after that."""
    is_offloaded: bool = False
    """Whether Open vSwitch has `other_config:hw-offload`, or has not restarted since its removal."""
    ipsec: IpsecReport | None = None
    """None unless this chassis uses IPsec."""
    ipsec_check: IpsecCheckReport | None = None
    bonds: Mapping[str, BondReport] = field(default_factory=dict)
    """The bonds that the host's uplinks and addresses depend on."""
    flow_counts: FlowCountReport | None = None
    """Present only while flow counters are requested."""
    logs: LogReport | None = None
    """Present only while logs are requested."""
    workload_hops: Mapping[str, CheckResult] = field(default_factory=dict)
    """Port of a workload that is a next hop -> whether it answers probes."""
    stray_guests: tuple[str, ...] = field(default_factory=tuple)
    """Ports that a guest is plugged into, but that are not bound on this host or keep losing their binding."""
    guest_macs: Mapping[str, str] = field(default_factory=dict)
    """Port -> MAC address of the guest that is plugged into it, if libvirt provides it."""
    workloads: WorkloadsReport | None = None
    """None on a host that is not a chassis."""
    tunnels: TunnelsReport | None = None
    """None on a host that is not a chassis."""
    addresses: AddressesReport | None = None
    """None on a host that is not a chassis."""
    replication: ReplicationReport | None = None
    """None on a host that is not a gateway, and if connections are not replicated."""
    heartbeat_locks: str | None = None
    """"held" while a lock replaces this host's heartbeats; "watched" on a central host that understands that."""
    tasks: Mapping[str, TaskReport] = field(default_factory=dict)
    """The tasks that keep failing or are stuck, keyed by name."""
    unknown: Mapping[str, str] = field(default_factory=dict)
    """Required measurement that has been missing for longer than the grace period -> why."""
    switch: Mapping[str, CheckResult] = field(default_factory=dict)
    """Checks of the flows in br-int and, on a host that is not a gateway, of the uplinks."""
    upstream: Mapping[str, CheckResult] = field(default_factory=dict)
    """The next hops of external networks, as probed from a host that has uplinks and is not a gateway."""
    vlans: Mapping[str, bool] = field(default_factory=dict)
    """`PHYSNET:VLAN` of a VLAN network that is connected to this host -> whether it hears another host there."""
    interfaces: tuple[str, ...] | None = None
    """The interfaces that could be uplinks. None if unknown or too many."""
    bond_members: Mapping[str, str] = field(default_factory=dict)
    """Interface -> the bond that it is a member of."""
    own_vlans: Mapping[str, str] = field(default_factory=dict)
    """`PHYSNET:VLAN` -> the host's own interface in that VLAN of an uplink."""
    repairs: tuple[RepairReport, ...] = field(default_factory=tuple)
    """The most recent repairs, oldest first."""
    features_off: Mapping[str, str] = field(default_factory=dict)
    """Feature -> how the daemons differ from what it relies on."""
    findings: tuple[HostFinding, ...] = field(default_factory=tuple)
    flow_based_tunnels: str | None = None
    """The key of `Open_vSwitch.external_ids` that enables them, if one does."""
    backups: BackupReport | None = None
    """None on a host that is not central."""
    usage: UsageReport | None = None
    """None on a host that is not a chassis."""
    no_priority: str | None = None
    """Why the daemons have no precedence over other processes that want the CPUs."""
    ignores_cluster_file: bool = False
    """Whether the host has a static cluster file although its configuration is declared."""

    def to_text(self) -> str:
        """Serialize the report for the `facts` column. Equal reports give identical text."""
        return json.dumps(to_json(self), sort_keys=True)

    @property
    def running(self) -> dict[str, bool]:
        """Daemon -> whether it is running. Daemons in an unknown state are omitted."""
        return {name: one.alive for name, one in self.daemons.items() if one.alive is not None}

    @property
    def terms(self) -> dict[Database, int]:
        """The Raft terms of the host's members."""
        reported = {database: self.databases.get(database.short, MemberReport()).term for database in Database}
        return {database: term for database, term in reported.items() if term is not None}

    @property
    def northd_state(self) -> NorthdState:
        """The state of the host's ovn-northd."""
        if self.running.get(NORTHD) is False:
            return NorthdState.STOPPED
        return self.northd or NorthdState.UNKNOWN

    @property
    def is_connected(self) -> bool | None:
        """Whether ovn-controller is connected to SB."""
        return {CONNECTED: True, "not connected": False}.get(self.controller or "")

    @property
    def bfd_up(self) -> dict[str, bool | None]:
        """Peer -> whether the local BFD session with it is up."""
        return {one.chassis: one.is_up for one in self.bfd}


NO_FACTS = HostFacts()


def read_facts(text: str) -> HostFacts:
    """Parse a host report as far as possible. Nothing that an agent writes may make a reader fail."""
    return from_json(HostFacts, read_object(text)) or NO_FACTS
