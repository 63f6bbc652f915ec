"""The cluster configuration: the hosts, their roles, and the settings that they share.

Every host has the same configuration, as /etc/ovenbird/cluster.yaml or as declared objects. This module holds its typed
form and the ports and remotes derived from it. It never reads a file; `cluster_file.py` parses the text.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from zlib import crc32

INTEGRATION_BRIDGE = "br-int"
UNDERLAY_BRIDGE = "br-phy"
TUNNEL_BRIDGE_PREFIX = "br-t-"
INTERFACE_NAME_LIMIT = 15
"""The maximum length of a Linux interface name (IFNAMSIZ - 1)."""


def provider_bridge(physnet: str) -> str:
    """Return the default name of a physical network's bridge; `Host.bridge` returns the actual one."""
    return interface_name("br-", physnet)


def tunnel_bridge(interface: str) -> str:
    """Return the bridge for an interface in a separate tunnel network. Only the userspace datapath needs one."""
    return interface_name(TUNNEL_BRIDGE_PREFIX, interface)


def interface_name(prefix: str, name: str) -> str:
    """Build an interface name from a prefix and a name. If it is too long, its end is replaced by a checksum."""
    whole = f"{prefix}{name}"
    if len(whole) <= INTERFACE_NAME_LIMIT:
        return whole
    return f"{whole[: INTERFACE_NAME_LIMIT - 6]}{crc32(name.encode()) & 0xFFFFFF:06x}"


JOIN_PORT = 6660
"""TCP port of the join endpoint on central hosts."""
REPLICATION_PORT = 6665
"""TCP port on which a gateway receives the connections of other gateways."""
MIGRATION_PORT = 6666
"""TCP port on which the source of a live migration serves the guest's connections."""
IKE_PORT = 6668
"""UDP port on which chassis negotiate the keys of their tunnels. Port 500 stays free for the host's own IKE daemon."""
ESP_OVERHEAD_BYTES = 37
"""The most that ESP with AES-GCM adds in transport mode: header 8, IV 8, padding 3, trailer 2 and ICV 16."""
KEY_FILES = ("ca.pem", "host.pem", "host-key.pem")
"""The CA certificate, the host certificate, and the host's private key."""
SB_PROBE_MS = 5000
"""ovn-controller detects an unresponsive SB member after twice this time, and then tries the next one."""
CHASSIS_CERTIFICATE = "chassis.pem"
"""For a host with another chassis name: the certificate of its key under that name, which SB's RBAC requires."""


class Role(Enum):
    """The role of a host."""

    CENTRAL = "central"
    """Runs the databases and ovn-northd and is a controller candidate. 1, 3 or 5 hosts have this role."""
    GATEWAY = "gateway"
    """Can be the active gateway between routers and external networks."""
    COMPUTE = "compute"
    """Runs workloads."""


class Access(Enum):
    """The database write permissions of hosts. A cluster that did not begin with RBAC passes through these in order."""

    SHARED = "shared"
    """Every host may write everything."""
    APART = "apart"
    """Like SHARED, but central hosts already connect through their dedicated ports."""
    BY_ROLE = "by-role"
    """RBAC: other hosts may write only their own rows and cannot reach the ports of central hosts."""


class IpsecStage(Enum):
    """How far the tunnels are encrypted. A cluster passes through these in order, in either direction."""

    OFF = "off"
    KEYS = "keys"
    """Hosts negotiate keys and accept encrypted packets, but send plaintext."""
    SENDING = "sending"
    """Hosts send only encrypted packets, but still accept plaintext."""
    ON = "on"

    @property
    def encrypts(self) -> bool:
        """Whether a host must not send plaintext."""
        return self in (IpsecStage.SENDING, IpsecStage.ON)

    @property
    def overhead_bytes(self) -> int:
        """The room that the underlay must have for ESP."""
        return 0 if self is IpsecStage.OFF else ESP_OVERHEAD_BYTES


class Database(Enum):
    """The three databases of a cluster."""

    NB = "OVN_Northbound"
    SB = "OVN_Southbound"
    OVENBIRD = "Ovenbird"

    @property
    def client_port(self) -> int:
        """TCP port that clients use."""
        return {Database.NB: 6641, Database.SB: 6642, Database.OVENBIRD: 6661}[self]

    @property
    def central_port(self) -> int:
        """TCP port with unrestricted write access for central hosts, used once RBAC restricts the others (`Access`)."""
        return {Database.NB: 6641, Database.SB: 6645, Database.OVENBIRD: 6664}[self]

    @property
    def raft_port(self) -> int:
        """TCP port for Raft traffic between members."""
        return {Database.NB: 6643, Database.SB: 6644, Database.OVENBIRD: 6663}[self]

    @property
    def ports(self) -> frozenset[int]:
        """All TCP ports of the database."""
        return frozenset({self.client_port, self.central_port, self.raft_port})

    @property
    def short(self) -> str:
        """The short name shown to users: nb, sb or ovenbird."""
        return {Database.NB: "nb", Database.SB: "sb", Database.OVENBIRD: "ovenbird"}[self]


BFD_KEYS = ("bfd-min-rx", "bfd-min-tx", "bfd-mult")
"""The keys of the timers in `NB_Global.options` (ovn-nb(5))."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bfd:
    """BFD timers. Failure detection takes about `min_rx_ms * mult`."""

    min_rx_ms: int = 200
    min_tx_ms: int = 200
    mult: int = 3

    @property
    def detect_ms(self) -> int:
        """The time that BFD needs to detect the failure of a gateway."""
        return max(self.min_rx_ms, self.min_tx_ms) * self.mult

    @property
    def options(self) -> dict[str, str]:
        """The timers as `NB_Global.options`."""
        return dict(zip(BFD_KEYS, map(str, (self.min_rx_ms, self.min_tx_ms, self.mult)), strict=True))


@dataclass(frozen=True, slots=True, kw_only=True)
class Neighbor:
    """A BGP neighbor (RFC 4271) to which a gateway advertises the addresses of its active routers."""

    address: str
    """An IPv4 address."""
    asn: int
    password: str = field(default="", repr=False)
    """TCP MD5 password of the session (RFC 2385), or "" for none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bgp:
    """A gateway's BGP settings, for physical networks that it reaches by routing instead of over layer 2."""

    asn: int
    """The host's autonomous system number."""
    physnets: tuple[str, ...]
    """The routed physical networks. The host has no interface in them."""
    neighbors: tuple[Neighbor, ...]
    bfd: Bfd | None = None
    """BFD timers for the neighbors. None selects the timers of the tunnels."""


class Timers(Enum):
    """A BFD timer preset: the trade-off between fast failure detection and false alarms on a busy host."""

    CONSERVATIVE = "conservative"
    NORMAL = "normal"
    FAST = "fast"

    @property
    def bfd(self) -> Bfd:
        """The BFD timers to use while no host is too busy to meet them (`ovenbird.plan.gateways.bfd_timers`)."""
        interval_ms = {Timers.CONSERVATIVE: 500, Timers.NORMAL: 200, Timers.FAST: 50}[self]
        return Bfd(min_rx_ms=interval_ms, min_tx_ms=interval_ms)


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySettings:
    """The delays after which a gateway counts as recovered or lost, and its budget for probes."""

    hold_down_s: int = 10
    """How long an unhealthy gateway must be healthy again. Doubles with each new failure within 15 minutes."""
    longest_hold_down_s: int = 600
    lost_after_s: int = 300
    """A gateway not known to be healthy for this long gets the lowest priority wherever it is a standby."""
    arp_frames_per_s: int = 10
    move_on_loss: bool = False
    """Whether partial loss moves routers, although a full link looks the same as a faulty one."""
    prepare_takeover: bool = True


MAX_PROBE_MS = 3_600_000
GATEWAY_BOUNDS = {
    "hold_down_s": (1, 3600),
    "longest_hold_down_s": (1, 86400),
    "lost_after_s": (10, 86400),
    "arp_frames_per_s": (2, 1000),
}
"""The minimum and maximum of each number in `GatewaySettings`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """One host of the cluster."""

    name: str
    address: str
    """The management address, which the databases and the API listen on."""
    roles: frozenset[Role]
    tunnel_address: str = ""
    """Its address in a separate tunnel network, or ""."""
    uplinks: Mapping[str, str] = field(default_factory=dict)
    """Physical network -> the host's interface to it."""
    underlay_interface: str = ""
    """The interface that has `address`. Needed only with the userspace datapath."""
    zone: str = ""
    """The availability zone, or "". Gateways in one zone may fail together; a router can be limited to zones."""
    weight: int = 1
    """For a gateway: its share of the active routers, relative to the other gateways."""
    bgp: Bgp | None = None
    """For a gateway that reaches physical networks by routing: its BGP settings."""
    chassis: str = ""
    """The OVN chassis name, if it differs from `name`."""
    hostname: str = ""
    """The hostname of the chassis, if it differs from `name`."""
    bridges: Mapping[str, str] = field(default_factory=dict)
    """Physical network -> the name of its provider bridge, if that is not the default."""
    bridge_mappings: Mapping[str, str] = field(default_factory=dict)
    """Physical network -> a bridge that the operator manages."""
    cms_options: tuple[str, ...] = ()
    chassis_macs: Mapping[str, str] = field(default_factory=dict)
    """Physical network -> the chassis MAC address, if that is not the derived one."""
    monitor_all: bool = False
    """Whether ovn-controller monitors all of SB even if this host is not a gateway."""
    sb_probe_ms: int = SB_PROBE_MS
    wait_before_clear_ms: int = 0

    @property
    def endpoint(self) -> str:
        """The tunnel endpoint."""
        return self.tunnel_address or self.address

    @property
    def has_tunnel_network(self) -> bool:
        """Whether its tunnels and its management traffic use different addresses."""
        return self.endpoint != self.address

    @property
    def chassis_name(self) -> str:
        """The name of this host's chassis in OVN."""
        return self.chassis or self.name

    def bridge(self, physnet: str) -> str:
        """Return the name of this host's provider bridge for a physical network."""
        return self.bridges.get(physnet) or provider_bridge(physnet)

    @property
    def routed(self) -> tuple[str, ...]:
        """Physical networks that this host reaches by routing."""
        return self.bgp.physnets if self.bgp is not None else ()

    @property
    def physnets(self) -> frozenset[str]:
        """Physical networks that this host reaches, by an uplink or by routing."""
        return frozenset((*self.uplinks, *self.routed))

    @property
    def is_central(self) -> bool:
        """Whether this host runs the databases."""
        return Role.CENTRAL in self.roles

    @property
    def is_compute_only(self) -> bool:
        """Whether this host only runs workloads, so that no other host's tasks are built from its settings."""
        return self.roles == {Role.COMPUTE}

    @property
    def is_chassis(self) -> bool:
        """Whether ovs-vswitchd and ovn-controller run on this host."""
        return bool(self.roles & {Role.GATEWAY, Role.COMPUTE})


class ChassisNames:
    """Translates between host names, which Ovenbird uses, and chassis names, which OVN uses. Other names are kept."""

    def __init__(self, hosts: Iterable[Host] = ()) -> None:
        self._chassis = {host.name: host.chassis for host in hosts if host.chassis}
        self._hosts = {chassis: host for host, chassis in self._chassis.items()}

    def chassis(self, host: str) -> str:
        """Return the chassis name of a host."""
        return self._chassis.get(host, host)

    def host(self, chassis: str) -> str:
        """Return the name of the host that has a chassis."""
        return self._hosts.get(chassis, chassis)


SAME_NAMES = ChassisNames()
"""For hosts whose chassis have their names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """The complete cluster configuration."""

    name: str
    hosts: tuple[Host, ...]
    datapath: str = "auto"
    """"system" (kernel), "netdev" (userspace) or "auto" (netdev if the kernel lacks openvswitch)."""
    underlay_mtu: int = 1500
    election_timer_ms: int = 1000
    timers: Timers = Timers.NORMAL
    own_bfd: Bfd | None = None
    """Explicit BFD timers, which override the `timers` preset."""
    gateways: GatewaySettings = GatewaySettings()
    declared: bool = False
    """Whether hosts and settings are declared objects. Otherwise the operator maintains cluster.yaml on every host."""
    tls: str = ""
    """The directory with the host's `KEY_FILES`, which is the same path on every host.

    If set, the databases accept only TLS. If "", they use plain TCP.
    """
    unencrypted: tuple[str, ...] = ()
    """Central hosts whose databases still use plain TCP while TLS is being enabled.

    See `ovenbird.plan.operations.encryption`.
    """
    access: Access = field(default=Access.SHARED, compare=False)
    """The access mode as last seen by this host. It is not a declared setting."""
    uuid: str = field(default="", compare=False)
    """The cluster's UUID as this host knew it when it read the configuration, or "". It is not a declared setting."""
    databases: str = "raft"
    """"raft", or "active-backup": Pacemaker selects one active host, and the others replicate from it."""
    address: str = ""
    """With active-backup: the virtual IP of the active databases."""
    load_balancer: bool = False
    """With active-backup: whether an external load balancer holds the virtual IP."""
    witness: str = ""
    """With active-backup: the address of the witness (quorum device)."""
    accepted_risk: str = ""
    """With active-backup: the name of the risk that the operator has explicitly accepted."""
    inactivity_probe_ms: int = 0
    """With Raft: the minimum inactivity probe of the NB and SB servers."""
    manage_foreign_routers: bool = False
    """Whether the controller sets the gateway priorities of routers that other systems created."""
    connection_replication: str = "planned"
    """When gateways copy connections to each other: before "planned" moves, "continuous" too, or "off"."""
    ipsec: IpsecStage = IpsecStage.OFF

    @property
    def wire_mtu(self) -> int:
        """The MTU that the underlay must have. `underlay_mtu` does not include ESP."""
        return self.underlay_mtu + self.ipsec.overhead_bytes

    @property
    def replicates_connections(self) -> bool:
        """Whether gateways copy connections to each other, which they do only over TLS."""
        return self.connection_replication != "off" and bool(self.tls)

    @property
    def chassis_names(self) -> ChassisNames:
        """The translation between host names and chassis names. It is built on each access."""
        return ChassisNames(self.hosts)

    @property
    def is_active_backup(self) -> bool:
        """Whether the databases run in active-backup mode instead of Raft."""
        return self.databases == "active-backup"

    @property
    def bfd(self) -> Bfd:
        """The BFD timers to use while no host is too busy to meet them."""
        return self.own_bfd or self.timers.bfd

    @property
    def centrals(self) -> tuple[Host, ...]:
        """The central hosts, in configuration order."""
        return tuple(host for host in self.hosts if host.is_central)

    @property
    def physnets(self) -> frozenset[str]:
        """Every physical network that some host reaches."""
        return frozenset[str]().union(*(host.physnets for host in self.hosts))

    @property
    def routed(self) -> frozenset[str]:
        """The physical networks that hosts reach by routing, without a shared layer 2."""
        return frozenset(physnet for host in self.hosts for physnet in host.routed)

    @property
    def has_tunnel_network(self) -> bool:
        """Whether any host has a separate tunnel address."""
        return any(host.has_tunnel_network for host in self.hosts)

    @property
    def has_second_corosync_link(self) -> bool:
        """Whether all central hosts have a tunnel address. Corosync needs the same links on every node."""
        return all(host.has_tunnel_network for host in self.centrals)

    @property
    def gateway_zones(self) -> frozenset[str]:
        """Every availability zone that has a gateway."""
        return frozenset(host.zone for host in self.hosts if host.zone and Role.GATEWAY in host.roles)

    def fixed_part(self, own: str) -> Cluster:
        """Return the part of the configuration whose change restarts the tasks of one host's agent.

        That is the settings except `ipsec`, the host itself, the gateways, and the central hosts of Pacemaker.
        """
        fixed = {Role.GATEWAY, Role.CENTRAL} if self.is_active_backup else {Role.GATEWAY}
        hosts = (host if host.name == own else replace(host, roles=host.roles & fixed) for host in self.hosts)
        return replace(self, hosts=tuple(host for host in hosts if host.roles), ipsec=IpsecStage.OFF)

    def host(self, name: str) -> Host | None:
        """Return the host with this name, or None."""
        return next((host for host in self.hosts if host.name == name), None)

    @property
    def has_host_identities(self) -> bool:
        """Whether every host has a certificate with its own name, which RBAC requires."""
        return self.declared and bool(self.tls) and not self.unencrypted

    def remotes(self, database: Database) -> tuple[str, ...]:
        """Return the OVSDB remotes of all members of a database, e.g. `ssl:10.0.0.1:6641`.

        With active-backup, only the active member listens. A member that is about to switch to TLS has both a tcp and
        an ssl remote, so that a host that was down during the switch can still reach it.
        """
        now = [self.remote(host.address, database) for host in self.centrals]
        soon = [one.replace("tcp:", "ssl:", 1) for one in now if self.tls and one.startswith("tcp:")]
        return (*now, *soon)

    def daemon_remotes(self, database: Database) -> tuple[str, ...]:
        """Return the OVSDB remotes for OVN's daemons. With active-backup, this is the virtual IP.

        Ovenbird's own clients use `remotes`, so that they do not wait for the virtual IP to move or for the packets
        that are lost while it moves.
        """
        return (self.remote(self.address, database),) if self.is_active_backup else self.remotes(database)

    def central_remotes(self, database: Database) -> tuple[str, ...]:
        """Return the OVSDB remotes for clients that need unrestricted write access: ovn-northd and the controllers."""
        if self.access is Access.SHARED:
            return self.remotes(database)
        return tuple(self.central_remote(host, database) for host in self.centrals)

    def central_remote(self, host: Host, database: Database) -> str:
        """Return the OVSDB remote of a host's member on the port reserved for central hosts."""
        return f"{self._protocol(host.address)}:{bracketed(host.address)}:{database.central_port}"

    def remote(self, address: str, database: Database) -> str:
        """Return the OVSDB remote of the member at an address."""
        return f"{self._protocol(address)}:{bracketed(address)}:{database.client_port}"

    def raft_remote(self, host: Host, database: Database) -> str:
        """Return the Raft address of a host's member, e.g. `ssl:10.0.0.1:6643`."""
        return f"{self._protocol(host.address)}:{bracketed(host.address)}:{database.raft_port}"

    def is_encrypted(self, host: Host) -> bool:
        """Whether the databases of a central host use TLS."""
        return bool(self.tls) and host.name not in self.unencrypted

    def _protocol(self, address: str) -> str:
        plain = {host.address for host in self.centrals if not self.is_encrypted(host)}
        return "ssl" if self.tls and address not in plain else "tcp"


def bracketed(address: str) -> str:
    """Return an address in the form that OVSDB remotes need, with IPv6 in brackets."""
    return f"[{address}]" if ":" in address else address
