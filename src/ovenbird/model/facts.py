"""What an agent reports of its host (`Node.facts`): the agent writes these classes, and everybody else reads them.

The fields are the keys of the JSON (docs/files.md, "Facts of a host"). An agent of another version may report
less or more, so a field never changes its name or meaning, and each has a default: not known. Only what changes when
something happened may be in here: counters and ages would make every look a write to the database.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ovenbird.model.address_facts import AddressesReport
from ovenbird.model.cluster import Access, Database
from ovenbird.model.cpu_pressure_facts import CpuPressureReport
from ovenbird.model.echoes import EchoReport
from ovenbird.model.flow_counts import FlowCountReport
from ovenbird.model.lenient_json import NOT_KNOWN, from_json, to_json
from ovenbird.model.log_requests import LogReport
from ovenbird.model.tunnel_facts import TunnelsReport
from ovenbird.model.untrusted_json import read_object
from ovenbird.model.workload_facts import WorkloadsReport

NORTHD = "ovn-northd"
MEMBER = "cluster member"
"""Status of a member that takes part (`RaftStatus.status`)."""
CONNECTED = "connected"


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonReport:
    """A daemon that should run."""

    pid: int | None = None
    """0: there is no process."""
    alive: bool | None = None
    """None: the process is there and does not answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberReport:
    """The host's member of one RAFT database."""

    status: str = ""
    role: str = ""
    term: int | None = None
    leader: str = ""
    """Its address."""
    servers: int | None = None
    cid: str = ""
    sid: str = ""
    members: Mapping[str, str] | None = None
    """First digits of server ids -> addresses, by the database's own list."""
    strangers: tuple[str, ...] = ()
    """Those of them that are no central host by this host's description of the cluster."""
    replaced: tuple[str, ...] | None = None
    """Ids of clusters in whose place this host has made another one (`ovenbird recover`)."""
    behind_s: int | None = None
    """Of a copy that follows the active database: how late it gets changes, in whole seconds; a class."""
    has_long_log: bool | None = None
    """True where its file holds far more single changes than compacting ever leaves there."""
    is_consistent: bool | None = None
    """Whether it could apply every change of its log."""

    @property
    def is_leader(self) -> bool:
        """Whether it leads its cluster."""
        return self.role == "leader" and self.status == MEMBER


class NorthdState(Enum):
    """What an ovn-northd is."""

    ACTIVE = "active"
    STANDBY = "standby"
    PAUSED = "paused"
    STOPPED = "not running"
    UNKNOWN = "unknown"


def parse_northd(text: str) -> NorthdState:
    """Return the state that `ovn-appctl -t ovn-northd status` tells: `Status: active`."""
    word = text.rpartition(":")[2].strip().lower()
    return next((state for state in NorthdState if state.value == word), NorthdState.UNKNOWN)


@dataclass(frozen=True, slots=True, kw_only=True)
class BfdReport:
    """The host's end of a tunnel with BFD."""

    chassis: str
    """At the other end."""
    state: str = NOT_KNOWN
    """As ovs-vswitchd has it (ovs-vswitchd.conf.db(5), `bfd_status`)."""

    @property
    def is_up(self) -> bool | None:
        """Whether the session is up."""
        return {"up": True, "down": False, "init": False, "admin_down": False}.get(self.state)


@dataclass(frozen=True, slots=True, kw_only=True)
class SouthboundReport:
    """Whom a gateway's ovn-controller gets SB from, and whether the gateway fails over with the central tier away."""

    path: str = NOT_KNOWN
    """members or copy."""
    relay: str = NOT_KNOWN
    """connected or not connected."""
    works_alone: bool | None = None
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class BgpReport:
    """A BGP session of a gateway that routes."""

    neighbor: str
    state: str = NOT_KNOWN
    default_route: bool = False
    """Whether the neighbor gives one."""


class State(Enum):
    """What a measurement says."""

    OK = "ok"
    BAD = "bad"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that was measured on a gateway."""

    state: State = State.UNKNOWN
    evidence: str = ""
    since_s: float = 0.0
    """Unix seconds by that host's clock; 0: not told."""
    unanswered_probes: int | None = None
    """Set for a next hop that has never answered, once it has ignored this many probes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayHealthReport:
    """What was measured of a gateway's way outside."""

    host: Mapping[str, Finding] = field(default_factory=dict)
    """What concerns all physical networks."""
    physnets: Mapping[str, Mapping[str, Finding]] = field(default_factory=dict)
    next_hops: Mapping[str, str] = field(default_factory=dict)
    """ExternalNetwork -> hardware address of its upstream router."""
    neighbors: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """ExternalNetwork -> address of a next hop -> its hardware address."""

    def by_physnet(self) -> dict[str, dict[str, Finding]]:
        """Return all findings that concern each physical network."""
        return {physnet: {**self.host, **found} for physnet, found in self.physnets.items()}


class ClaimState(Enum):
    """What is known of one MAC address that a gateway carries."""

    WAITING = "waiting"
    ANSWERED = "answered"
    SILENT = "silent"
    """The next hop answers, only not to this address: what is sent to it does not come here."""
    UNKNOWN = "unknown"
    """Nobody can be asked, or the next hop answers no such question at all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimReport:
    """A MAC address that a gateway has taken lately."""

    address: str = ""
    next_hop: str = ""
    taken_ms: int | None = None
    """Unix milliseconds."""
    state: ClaimState | None = None
    answered_ms: int | None = None
    """From the claim until the next hop answered."""
    lost: Mapping[str, int] = field(default_factory=dict)
    """Peer whose BFD session went down just before -> how many milliseconds before."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnouncementsReport:
    """What the outside has learnt of a gateway."""

    claims: Mapping[str, ClaimReport] = field(default_factory=dict)
    """By MAC address."""
    released: Mapping[str, int] = field(default_factory=dict)
    """MAC address -> when it was let go (unix milliseconds)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateReport:
    """The certificate by which a host proves who it is."""

    host: str = ""
    """Whom it names; without a serial number, who waits for a first one."""
    addresses: tuple[str, ...] = field(default_factory=tuple)
    issuer: str = ""
    serial: str = ""
    """Hexadecimal, as openssl(1) prints it."""
    begins_s: int | None = None
    """Unix seconds."""
    ends_s: int | None = None
    trusted: tuple[str, ...] = field(default_factory=tuple)
    """Authorities that the host trusts, by the first digits of their fingerprints. The first one signs."""
    signed_by: str = ""
    """Which of them has signed it."""
    signs: bool = False
    """Whether the host has the key of the cluster's authority beside it."""
    trouble: str = ""
    """Why it could not be renewed; "" when it needed not, or was."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessReport:
    """How a central host keeps apart what others may write to its databases."""

    access: Access
    """What its agent works by."""
    unreached: tuple[str, ...] = field(default_factory=tuple)
    """Central hosts that it does not reach as they let it in, or ports of theirs that it needs for the next step."""
    trouble: str = ""
    """Why other hosts may write more than they should; "" when they may not, or still may."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairReport:
    """Something that an agent has put right by itself."""

    at_ms: int
    """Unix milliseconds; no other repair of the host has the same."""
    text: str
    is_loss: bool = False
    """Whether changes were lost that somebody had been told are stored."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnrealisedReport:
    """Why a declared object cannot be realised."""

    object: str
    """Kind/name."""
    code: str
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveControllerReport:
    """What the acting controller alone finds out; its host tells it, so that all central hosts say the same."""

    epoch: int
    """Of its leadership."""
    problems: tuple[UnrealisedReport, ...] = field(default_factory=tuple)
    """The first ones."""
    unfit: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Gateway -> physical network -> why it must not carry routers there while others can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PackagesReport:
    """What an upgrade of the host's packages has left to do."""

    half_upgraded: bool = False
    """Whether dpkg has begun with some and not finished."""
    outdated: bool = False
    """Whether a daemon runs a program that was replaced on disk: the host has to reboot."""

    @property
    def are_settled(self) -> bool:
        """Whether nothing is left."""
        return not (self.half_upgraded or self.outdated)


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskReport:
    """A task of the agent that does not work."""

    error: str = ""
    """Why it keeps failing."""
    waits_for: str = ""
    """What it is stuck on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostFacts:
    """All that an agent reports. Sections that the host's roles do not have are empty."""

    versions: Mapping[str, str] = field(default_factory=dict)
    daemons: Mapping[str, DaemonReport] = field(default_factory=dict)
    databases: Mapping[str, MemberReport] = field(default_factory=dict)
    """By `Database.short`."""
    disks: Mapping[str, str] = field(default_factory=dict)
    """Directory of databases -> what is wrong with its disk."""
    northd: NorthdState | None = None
    controller: str | None = None
    """Whether ovn-controller is connected to SB: connected, not connected or unknown."""
    bfd: tuple[BfdReport, ...] = field(default_factory=tuple)
    datapath: str | None = None
    """system or netdev."""
    southbound: SouthboundReport | None = None
    bgp: tuple[BgpReport, ...] = field(default_factory=tuple)
    leaving: bool = False
    """Whether the host is about to be switched off, and hands over what it carries."""
    packages: PackagesReport = field(default_factory=PackagesReport)
    held: bool | None = False
    """Whether ovs-vswitchd is held back from the tunnels. Agents of 0.1 do not tell: nothing speaks for it."""
    fitness: GatewayHealthReport = field(default_factory=GatewayHealthReport)
    outside: AnnouncementsReport = field(default_factory=AnnouncementsReport)
    strain: CpuPressureReport = field(default_factory=CpuPressureReport)
    certificate: CertificateReport | None = None
    """None where the databases speak plain TCP, and of agents of 0.1."""
    reads_schema: str | None = None
    """Newest version of the Ovenbird database's schema that a central host's agent knows. Older ones do not tell."""
    access: AccessReport | None = None
    """None where a host is not central, or its certificate need not name it, and of older agents."""
    acting: ActiveControllerReport | None = None
    """None where the host's controller does not act."""
    echoes: EchoReport | None = None
    """There only while the cluster is told to send pings."""
    flow_counts: FlowCountReport | None = None
    """There only while the cluster is told to count."""
    logs: LogReport | None = None
    """There only while somebody waits for them."""
    workload_hops: Mapping[str, Finding] = field(default_factory=dict)
    """Port of a workload that is a next hop -> whether it answers."""
    stray_guests: tuple[str, ...] = field(default_factory=tuple)
    """Ports that guests are plugged in as and do not get, or lose again and again."""
    guest_macs: Mapping[str, str] = field(default_factory=dict)
    """Port -> MAC address of the guest that is plugged in as it, where libvirt tells it."""
    workloads: WorkloadsReport | None = None
    """None on a host that is not a chassis, and from older agents."""
    tunnels: TunnelsReport | None = None
    """None on a host that is not a chassis, and from older agents."""
    addresses: AddressesReport | None = None
    """None on a host that is not a chassis, and from older agents."""
    tasks: Mapping[str, TaskReport] = field(default_factory=dict)
    """Only those that keep failing or are stuck, by name."""
    unknown: Mapping[str, str] = field(default_factory=dict)
    """Required measurement that has been missing for longer than the grace period -> why."""
    switch: Mapping[str, Finding] = field(default_factory=dict)
    """The flows of br-int, and the uplinks of a host that is not a gateway."""
    upstream: Mapping[str, Finding] = field(default_factory=dict)
    """The next hops of external networks, as probed from a host that has uplinks and is not a gateway."""
    interfaces: tuple[str, ...] | None = None
    """Those that could be an uplink. None: not known, or too many."""
    repairs: tuple[RepairReport, ...] = field(default_factory=tuple)
    """The latest, oldest first."""

    def to_text(self) -> str:
        """Return them as the column has them; the same facts give the same text."""
        return json.dumps(to_json(self), sort_keys=True)

    @property
    def running(self) -> dict[str, bool]:
        """Daemons of which it is known whether they run."""
        return {name: one.alive for name, one in self.daemons.items() if one.alive is not None}

    @property
    def terms(self) -> dict[Database, int]:
        """RAFT terms of the host's members."""
        told = {database: self.databases.get(database.short, MemberReport()).term for database in Database}
        return {database: term for database, term in told.items() if term is not None}

    @property
    def northd_state(self) -> NorthdState:
        """What the host's ovn-northd is."""
        if self.running.get(NORTHD) is False:
            return NorthdState.STOPPED
        return self.northd or NorthdState.UNKNOWN

    @property
    def is_connected(self) -> bool | None:
        """Whether ovn-controller is connected to SB."""
        return {CONNECTED: True, "not connected": False}.get(self.controller or "")

    @property
    def bfd_up(self) -> dict[str, bool | None]:
        """Peer -> whether this host's end of the BFD session with it is up."""
        return {one.chassis: one.is_up for one in self.bfd}


NO_FACTS = HostFacts()


def read_facts(text: str) -> HostFacts:
    """Return the facts of a host, as far as they can be read: nothing that an agent writes may stop who reads it."""
    return from_json(HostFacts, read_object(text)) or NO_FACTS
