"""What a lab consists of: its nodes, their roles and addresses, and the outside world. Pure.

It does not change for the whole life of a lab. `spec` reads it. This module must never touch a file or the system.
"""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass, field

from ovenbird.model.cluster import Bfd, Bgp, Cluster, GatewayTimes, Host, Neighbor, Role, Timers
from ovenbird.plan.pacemaker.site import RISK

PHYSNET = "ext"
UNDERLAY_INTERFACE = "eth0"
UPLINK_INTERFACE = "eth1"
ROUTED_PHYSNET = "routed"
ROUTED_INTERFACE = "eth2"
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
    """False: a chassis that has no leg to the outside switch."""
    zone: str = ""
    """Availability zone, as in the cluster file."""
    weight: int = 1
    """Of a gateway, as in the cluster file."""

    @property
    def has_uplink(self) -> bool:
        """Whether the node has a leg to the outside switch (computes too: distributed floating IPs leave there)."""
        return self.uplink and bool(self.roles & {Role.GATEWAY, Role.COMPUTE})


@dataclass(frozen=True, slots=True, kw_only=True)
class OutsideAddress:
    """One address of the outside host, which plays the upstream router."""

    address: str
    """With prefix length: 172.16.0.254/24."""
    vlan: int | None = None
    """Tag on the physical network; None: untagged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutedLink:
    """A gateway's own wire to the outside host: a subnet of two, over which both speak BGP."""

    node: str
    address: str
    """The gateway's, without prefix length."""
    neighbor: str
    """The outside host's."""
    prefix_length: int = 30

    @property
    def interface(self) -> str:
        """The outside host's interface; the gateway's is `LEG_INTERFACE`."""
        return f"r-{self.node}"


@dataclass(frozen=True, slots=True, kw_only=True)
class LabSpec:
    """A whole lab."""

    name: str
    nodes: tuple[NodeSpec, ...]
    outside: tuple[OutsideAddress, ...] = (OutsideAddress(address="172.16.0.254/24"),)
    underlay: str = "10.99.0.0/24"
    underlay_mtu: int = 1500
    election_timer_ms: int = 1000
    timers: Timers = Timers.NORMAL
    bfd: Bfd | None = None
    """None: those of `timers`."""
    gateways: GatewayTimes = field(default_factory=GatewayTimes)
    """As in the cluster file."""
    encrypted: bool = True
    """Whether the databases speak TLS, as clusters that `ovenbird init` has made do."""
    one_card: bool = False
    """Whether the hosts' only interface leads to the outside, too: underlay and outside are one network then."""
    routed: bool = False
    """Whether gateways have legs of their own to the outside host, which learns by BGP what each of them carries."""
    databases: str = RAFT
    """As in the cluster file."""

    @property
    def is_active_backup(self) -> bool:
        """Whether Pacemaker runs on the central nodes, and one of them has the active databases."""
        return self.databases == ACTIVE_BACKUP

    @property
    def address(self) -> str:
        """The last one of the underlay, which goes with active databases."""
        return str(ipaddress.ip_network(self.underlay)[-2]) if self.is_active_backup else ""

    @property
    def routed_links(self) -> tuple[RoutedLink, ...]:
        """The gateways' routed legs, in the order of the nodes; 10.98.1.0/30 is the first one's."""
        gateways = [node.name for node in self.nodes if Role.GATEWAY in node.roles] if self.routed else []
        return tuple(
            RoutedLink(node=name, address=f"10.98.{number}.2", neighbor=f"10.98.{number}.1")
            for number, name in enumerate(gateways, start=1)
        )

    def routed_link(self, node: str) -> RoutedLink | None:
        """Return the routed leg of a node, or None."""
        return next((leg for leg in self.routed_links if leg.node == node), None)

    @property
    def uplink_interface(self) -> str:
        """The interface of a node that leads to the outside switch."""
        return UNDERLAY_INTERFACE if self.one_card else UPLINK_INTERFACE

    @property
    def underlay_prefix_length(self) -> int:
        """Prefix length of the underlay network."""
        return ipaddress.ip_network(self.underlay).prefixlen

    def cluster(self) -> Cluster:
        """Return the cluster description that every node's agent reads."""
        hosts = tuple(
            Host(
                name=node.name,
                address=node.address,
                roles=node.roles,
                uplinks={PHYSNET: self.uplink_interface} if node.has_uplink else {},
                underlay_interface="" if self.one_card else UNDERLAY_INTERFACE,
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
            tls=TLS_DIRECTORY if self.encrypted else "",
            databases=self.databases,
            address=self.address,
            accepted_risk=RISK if self.is_active_backup else "",
        )


def _bgp(leg: RoutedLink | None) -> Bgp | None:
    if leg is None:
        return None
    neighbor = Neighbor(address=leg.neighbor, asn=OUTSIDE_ASN)
    return Bgp(asn=GATEWAY_ASN, physnets=(ROUTED_PHYSNET,), neighbors=(neighbor,))
