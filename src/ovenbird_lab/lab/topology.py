"""The topology of a lab: its nodes, their roles and addresses, and the external network. Pure.

The topology is fixed for the lifetime of a lab and is parsed by `spec`. This module must not access files or the
system.
"""

import ipaddress
import re
from dataclasses import dataclass, field

from ovenbird.model.cluster import Access, Bfd, Bgp, Cluster, GatewaySettings, Host, Neighbor, Role, Timers
from ovenbird.plan.pacemaker.site import RISK

PHYSNET = "ext"
UNDERLAY_INTERFACE = "eth0"
UPLINK_INTERFACE = "eth1"
ROUTED_PHYSNET = "routed"
ROUTED_INTERFACE = "eth2"
TUNNEL_INTERFACE = "eth3"
BOND, BOND_MEMBERS, BOND_KINDS = "bond0", (UPLINK_INTERFACE, "eth4"), ("ovs", "linux")
GATEWAY_ASN = 64601
OUTSIDE_ASN = 64600
RAFT, ACTIVE_BACKUP = "raft", "active-backup"
FABRIC = "fabric"
OUTSIDE = "outside"
TLS_DIRECTORY = "/etc/ovenbird/tls"
RESERVED = frozenset({FABRIC, OUTSIDE})


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSpec:
    """One node that runs an agent."""

    name: str
    roles: frozenset[Role]
    address: str
    """Underlay address, without prefix length."""
    uplink: bool = True
    """If False, the chassis has no link to the external switch."""
    zone: str = ""
    """Availability zone, as in the Host object."""
    weight: int = 1
    """The gateway weight, as in the Host object."""
    bond: str = ""
    """If set, the uplink is an active-backup bond of this kind, with a member on each of two external switches."""

    @property
    def has_uplink(self) -> bool:
        """Whether the node has a link to the external switch. Compute nodes need one for distributed floating IPs."""
        return self.uplink and bool(self.roles & {Role.GATEWAY, Role.COMPUTE})


@dataclass(frozen=True, slots=True, kw_only=True)
class OutsideAddress:
    """One address of the upstream host, which acts as the upstream router."""

    address: str
    """Includes the prefix length, for example 172.16.0.254/24."""
    vlan: int | None = None
    """VLAN tag on the physical network, or None for untagged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutedLink:
    """A point-to-point link between a gateway and the upstream host, which carries a BGP session."""

    node: str
    address: str
    """The gateway's address, without prefix length."""
    neighbor: str
    """The upstream host's address."""
    prefix_length: int = 30

    @property
    def interface(self) -> str:
        """The upstream host's interface. The gateway's is `ROUTED_INTERFACE`."""
        return f"r-{self.node}"


@dataclass(frozen=True, slots=True, kw_only=True)
class LabSpec:
    """The specification of a lab."""

    name: str
    nodes: tuple[NodeSpec, ...]
    outside: tuple[OutsideAddress, ...] = (OutsideAddress(address="172.16.0.254/24"),)
    underlay: str = "10.99.0.0/24"
    tunnel_network: str = ""
    """A second network for the tunnels, on a switch of its own."""
    underlay_mtu: int = 1500
    election_timer_ms: int = 1000
    timers: Timers = Timers.NORMAL
    bfd: Bfd | None = None
    """If None, the BFD timers follow from `timers`."""
    gateways: GatewaySettings = field(default_factory=GatewaySettings)
    """As in the Cluster object."""
    encrypted: bool = True
    """Whether the databases use TLS, as in clusters created by `ovenbird init`."""
    cluster_file: bool = False
    """Whether the nodes are configured by a static cluster file, instead of by `ovenbird init` and `join`."""
    one_card: bool = False
    """Whether hosts have a single NIC, so that the underlay and the external network are one segment."""
    routed: bool = False
    """Whether each gateway has a routed link to the upstream host and advertises its active routers over BGP."""
    databases: str = RAFT
    """As in the Cluster object."""

    @property
    def declared(self) -> bool:
        """Whether `init` and `join` build the cluster. They always enable TLS, so plain TCP needs a cluster file."""
        return self.encrypted and not self.cluster_file

    @property
    def is_active_backup(self) -> bool:
        """Whether the databases run in active-backup mode, with Pacemaker on the central nodes."""
        return self.databases == ACTIVE_BACKUP

    @property
    def address(self) -> str:
        """The virtual IP of active-backup databases, which is the last host address of the underlay."""
        return str(ipaddress.ip_network(self.underlay)[-2]) if self.is_active_backup else ""

    @property
    def routed_links(self) -> tuple[RoutedLink, ...]:
        """The gateways' routed links, in node order. The first one is 10.98.1.0/30."""
        gateways = [node.name for node in self.nodes if Role.GATEWAY in node.roles] if self.routed else []
        return tuple(
            RoutedLink(node=name, address=f"10.98.{number}.2", neighbor=f"10.98.{number}.1")
            for number, name in enumerate(gateways, start=1)
        )

    def routed_link(self, node: str) -> RoutedLink | None:
        """Return the routed link of a node, or None."""
        return next((link for link in self.routed_links if link.node == node), None)

    def uplink_of(self, node: NodeSpec) -> str:
        """Return the interface that connects a node to the external network."""
        return UNDERLAY_INTERFACE if self.one_card else BOND if node.bond else UPLINK_INTERFACE

    def tunnel_address(self, node: str) -> str:
        """Return a node's address in the tunnel network, or ""."""
        number = [each.name for each in self.nodes].index(node) + 1
        return self.tunnel_network and str(ipaddress.ip_network(self.tunnel_network)[number])

    @property
    def underlay_prefix_length(self) -> int:
        """Prefix length of the underlay network."""
        return ipaddress.ip_network(self.underlay).prefixlen

    def cluster(self) -> Cluster:
        """Return the cluster configuration that the lab starts with."""
        hosts = tuple(
            Host(
                name=node.name,
                address=node.address,
                tunnel_address=self.tunnel_address(node.name),
                roles=node.roles,
                uplinks={PHYSNET: self.uplink_of(node)} if node.has_uplink else {},
                underlay_interface="" if self.one_card or self.declared else UNDERLAY_INTERFACE,
                zone=node.zone,
                weight=node.weight,
                bgp=_bgp(self.routed_link(node.name)),
            )
            for node in self.nodes
        )
        return Cluster(
            name=self.name,
            hosts=hosts,
            underlay_mtu=self.underlay_mtu,
            election_timer_ms=self.election_timer_ms,
            timers=self.timers,
            own_bfd=self.bfd,
            gateways=self.gateways,
            declared=self.declared,
            access=Access.BY_ROLE if self.declared and not self.is_active_backup else Access.SHARED,
            tls=TLS_DIRECTORY if self.encrypted else "",
            databases=self.databases,
            address=self.address,
            accepted_risk=RISK if self.is_active_backup else "",
        )


def _bgp(link: RoutedLink | None) -> Bgp | None:
    if link is None:
        return None
    neighbor = Neighbor(address=link.neighbor, asn=OUTSIDE_ASN)
    return Bgp(asn=GATEWAY_ASN, physnets=(ROUTED_PHYSNET,), neighbors=(neighbor,))


LAB_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")
