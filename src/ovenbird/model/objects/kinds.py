"""The declarable kinds as frozen, typed specs, and the record that stores a declared object.

Specs are pydantic models because they are parsed from users' YAML: unknown fields are rejected, all problems of a
document are reported at once, and the JSON Schema for editors is exported from the same definition
(docs/adr/0002-specs-and-yaml.md). After parsing, they are immutable values. Rules that involve several objects
(references, overlaps, pools) are in `ovenbird.plan.admission.admit`.
"""

from dataclasses import dataclass
from typing import Annotated, Any, Literal, NamedTuple, Self

from pydantic import Field, model_validator

from ovenbird.model.addresses import gateway_address
from ovenbird.model.input.address_fields import (
    Address,
    Address6,
    Cidr,
    Cidr6,
    Destination,
    Hop,
    Mac,
    NextHop6,
    PoolRange,
)
from ovenbird.model.ipv6 import is_link_local, is_within
from ovenbird.model.names import Domain, Name, Physnet
from ovenbird.model.objects.cluster import ClusterSettings, HostSettings
from ovenbird.model.objects.load_balancers import BalancedPort, LoadBalancer, Target
from ovenbird.model.objects.metadata import NetworkObject
from ovenbird.model.objects.qos import Qos
from ovenbird.model.objects.router_external import RouterExternal
from ovenbird.model.objects.security_groups import GroupNames, GroupRules
from ovenbird.model.objects.spec import Spec, since

__all__ = [
    "CLUSTER_KINDS",
    "KINDS",
    "Assigned",
    "BalancedPort",
    "Cluster",
    "Declared",
    "ExternalNetwork",
    "FloatingIP",
    "Host",
    "Key",
    "LoadBalancer",
    "Network",
    "Port",
    "Route",
    "Router",
    "RouterExternal",
    "RouterGateways",
    "SecurityGroup",
    "Spec",
    "Target",
]


class Key(NamedTuple):
    """Identity of a declared object: its kind and its name."""

    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind}/{self.name}"


MAX_MONITORS = 4


class ExternalNetwork(NetworkObject):
    """A provider network: a physical network, or one VLAN of it, with its upstream router."""

    physnet: Physnet
    """Name of the physical network, as used in the `uplinks` of the hosts."""
    vlan: Annotated[int, Field(ge=1, le=4094)] | None = None
    """VLAN ID on the physical network. Untagged by default."""
    cidr: Cidr
    """IPv4 subnet of the network, in CIDR notation."""
    gateway: Address | None = None
    """IPv4 address of the upstream router. Routers on this network use it as their default gateway."""
    pool: tuple[PoolRange, ...] = ()
    """Addresses available to routers, floating IPs and load balancers, each "first-last" or a single address.

    Defaults to the whole subnet. A router may request an address outside the pool. Floating IPs and load balancers may
    not, except that a load balancer may share its router's address.
    """
    mtu: Annotated[int, Field(ge=576, le=9216)] = 1500
    """MTU of the physical network."""
    cidr6: Cidr6 | None = None
    """IPv6 prefix of the network, for dual stack. Must be a /64."""
    gateway6: NextHop6 | None = None
    """IPv6 address of the upstream router: a link-local address, or an address in `cidr6`."""
    monitors: tuple[Hop, ...] | None = since("0.2.0", None)
    """Up to four outside addresses that reply to ping. Gateways probe them to verify that they forward IP traffic.

    A gateway works if any address of a family replies. Defaults to the upstream router, or to the BGP neighbors of a
    routed network. An empty list turns these probes off.
    """

    @model_validator(mode="after")
    def _check_monitors(self) -> Self:
        monitors = self.monitors or ()
        if len(monitors) > MAX_MONITORS:
            raise ValueError(f"monitors has {len(monitors)} addresses; list at most {MAX_MONITORS}")
        for address in monitors:
            field, gateway = ("gateway6", self.gateway6) if ":" in address else ("gateway", self.gateway)
            if gateway is None:
                raise ValueError(f"monitor {address} requires {field}, because the probes are sent through it")
        return self

    @model_validator(mode="after")
    def _check_gateway6(self) -> Self:
        if self.gateway6 is None:
            return self
        if self.cidr6 is None:
            raise ValueError("gateway6 requires cidr6; without it, routers have no IPv6 address on this network")
        if not is_link_local(self.gateway6) and not is_within(self.gateway6, self.cidr6):
            raise ValueError(f"gateway6 {self.gateway6} is outside {self.cidr6} and is not link-local")
        return self


class SecurityGroup(GroupRules, NetworkObject):
    """Stateful firewall rules for the inbound and outbound traffic of the ports in the group."""


class Network(NetworkObject):
    """A virtual layer 2 network with one subnet."""

    cidr: Cidr
    """IPv4 subnet of the network, in CIDR notation."""
    router: Name | None = None
    """Name of the Router that this network is attached to. The router gets the address `gateway`."""
    gateway: Address | None = None
    """IPv4 address of the router in this network. Defaults to the first usable address.

    In an untagged network, it is the address of the physical router. Without it, workloads there get no default route.
    """
    dhcp: bool = True
    """Whether DHCP assigns workloads their IPv4 addresses."""
    dns: tuple[Address, ...] = ()
    """DNS servers that DHCP advertises to workloads."""
    domain: Domain | None = None
    """Domain for internal DNS. OVN answers queries for PORT.DOMAIN and the matching reverse queries.

    Networks that have a domain and the same router resolve each other's names. All other queries go to the servers in
    `dns` or `dns6`, one of which is required.
    """
    mtu: Annotated[int, Field(ge=576, le=9216)] | None = None
    """MTU that is advertised to workloads.

    Defaults to the underlay MTU minus the Geneve overhead, or to 1500 if the network's traffic is never tunneled.
    """
    physnet: Physnet | None = None
    """Physical network that carries this one; requires `vlan` or `untagged`. By default, Geneve tunnels carry it."""
    vlan: Annotated[int, Field(ge=1, le=4094)] | None = None
    """VLAN ID on `physnet`. No other network may use this VLAN."""
    untagged: bool = since("0.3.0", False)
    """Whether workloads are directly on `physnet`, without a VLAN tag. Each port then needs an `address`."""
    cidr6: Cidr6 | None = None
    """IPv6 prefix of the network, for dual stack. Must be a /64.

    The router gets the first address and advertises the prefix, from which workloads configure their addresses by
    SLAAC.
    """
    dhcp6: bool = False
    """Whether workloads get their IPv6 address by DHCPv6 instead of SLAAC. The address is the same either way."""
    dns6: tuple[Address6, ...] = ()
    """IPv6 DNS servers that DHCPv6 advertises to workloads. Router advertisements include only the first."""
    security_groups: GroupNames = ()
    """Default SecurityGroups, for ports that do not set their own. With "none", all traffic is allowed."""

    @model_validator(mode="after")
    def _require_cidr6(self) -> Self:
        if self.cidr6 is None and (self.dhcp6 or self.dns6):
            raise ValueError(f"{'dhcp6' if self.dhcp6 else 'dns6'} requires cidr6")
        return self

    @model_validator(mode="after")
    def _require_dns_for_domain(self) -> Self:
        if self.domain is not None and not self.dns and not self.dns6:
            raise ValueError(
                "domain requires dns or dns6: OVN intercepts queries to a DNS server, so workloads must be given one"
            )
        return self

    @model_validator(mode="after")
    def _check_physnet(self) -> Self:
        if self.untagged and self.vlan is not None:
            raise ValueError("untagged cannot be combined with vlan")
        if self.untagged and self.router is not None:
            raise ValueError("untagged cannot be combined with router; set gateway to the physical router's address")
        if self.physnet is None and (self.untagged or self.vlan is not None):
            raise ValueError(f"{'untagged' if self.untagged else 'vlan'} requires physnet, the physical network's name")
        if self.physnet is not None and not self.untagged and self.vlan is None:
            raise ValueError("physnet requires vlan, or `untagged: true` for workloads directly on that network")
        return self

    @property
    def default_gateway(self) -> str:
        """The IPv4 address through which workloads reach other networks, or "" if there is none."""
        if self.router:
            return gateway_address(self.cidr, self.gateway)
        return (self.gateway or "") if self.untagged else ""

    @property
    def segment(self) -> str:
        """A description of the part of `physnet` that the network is on."""
        return f"the untagged part of {self.physnet}" if self.untagged else f"VLAN {self.vlan} of {self.physnet}"


def _also_accept_list(schema: dict[str, Any]) -> None:
    """Extend a JSON Schema so that it also accepts a list of its values."""
    one = schema["anyOf"][0]
    schema["anyOf"].insert(1, {"type": "array", "items": one})


class RouterGateways(Spec):
    """Gateway selection and failover settings of a router."""

    mode: Literal["active-standby", "shared", "gateway-router", "active-active"] = "active-standby"
    """Gateway mode. docs/explanation/gateway-modes.md compares the modes.

    "active-standby": one gateway is active and the others are standbys, in a priority order specific to this router.
    "shared": like active-standby, but all shared routers on a physical network use the same order.
    "gateway-router": an OVN gateway router is pinned to one gateway, and the controller moves it on failure.
    "active-active": several gateways are active, each with its own address, and connections are spread over them.
    """
    active: Annotated[int, Field(ge=2, le=5)] | None = None
    """Number of gateways that are active at the same time. Only for mode "active-active"; defaults to 2."""
    failover: Literal["bfd"] | None = since("0.2.0", None)
    """What moves a gateway port after a failure. Only for mode "active-active", in which it is always OVN's BFD."""
    count: Annotated[int, Field(ge=1, le=5)] = 5
    """Maximum number of gateways for each gateway port, including standbys."""
    zones: tuple[Name, ...] = ()
    """Availability zones that the router's gateways must be in (the `zone` of a host).

    If empty, any zone is allowed.
    """
    failback: Literal["preempt", "delayed", "manual"] = "delayed"
    """When the router returns to its preferred gateway after a failover or a drain.

    "preempt": as soon as the gateway is back, which is OVN's own behavior.
    "delayed": after the gateway has been healthy for `failback_delay_s`.
    "manual": only when an operator moves it.
    """
    failback_delay_s: Annotated[int, Field(ge=1, le=86400)] | None = None
    """Seconds that the preferred gateway must be healthy before failback. Only for "delayed"; defaults to 60."""

    redirect: Literal["overlay", "bridged"] = "overlay"
    """How other hosts send outbound traffic to the active gateway.

    "overlay": through Geneve tunnels.
    "bridged": over the external network itself, at its full MTU. This requires that the router's networks are VLAN
    networks, and that every host with a workload behind the router has an uplink to the external network.
    """

    @model_validator(mode="after")
    def _delay_only_when_delayed(self) -> Self:
        if self.failback_delay_s is not None and self.failback != "delayed":
            raise ValueError(f'failback_delay_s applies only to failback "delayed", not "{self.failback}"')
        return self

    @model_validator(mode="after")
    def _only_when_active_active(self) -> Self:
        for name, value in (("active", self.active), ("failover", self.failover)):
            if value is not None and self.mode != "active-active":
                raise ValueError(f'{name} applies only to mode "active-active", not "{self.mode}"')
        return self


class Route(Spec):
    """A static route."""

    to: Destination
    """Destination prefix, IPv4 or IPv6."""
    via: Hop
    """Next hop, in the same address family as `to` and in one of the router's networks. Must not be IPv6 link-local."""
    snat: bool | None = None
    """Whether outbound traffic from `to` is translated (SNAT), to the same address as the next hop's network.

    If unset, it is not translated, and there is a warning if the next hop's network is.
    """

    @model_validator(mode="after")
    def _require_same_family(self) -> Self:
        if self.is_ipv6 != (":" in self.via):
            raise ValueError(f"the route to {self.to} via {self.via} mixes IPv4 and IPv6")
        return self

    @property
    def is_ipv6(self) -> bool:
        """Whether this is an IPv6 route."""
        return ":" in self.to


class Router(NetworkObject):
    """A distributed router. With `external`, it has a gateway port that fails over between gateway hosts."""

    external: Annotated[RouterExternal | None, Field(json_schema_extra=_also_accept_list)] = None
    """Gateway port on an external network; none by default. In a list, items after the first go to `further`."""
    further: tuple[RouterExternal, ...] = ()
    """Gateway ports on additional external networks, each with its own gateways.

    Not supported in the modes "gateway-router" and "active-active".
    """
    gateways: RouterGateways = RouterGateways()
    """Gateway selection and failover settings."""
    routes: tuple[Route, ...] = ()
    """Static routes. The default route through the external network's gateway is added automatically."""
    max_connections: int | None = since("0.2.0", None, ge=1, le=2**31, strict=True)
    """Limit on the connections through the router's NAT and load balancers, on each host. Unlimited by default."""

    @model_validator(mode="before")
    @classmethod
    def _list_of_externals(cls, given: Any) -> Any:
        if isinstance(given, dict) and isinstance(given.get("external"), list | tuple) and "further" not in given:
            first, *others = given["external"] or (None,)
            return {**given, "external": first, "further": tuple(others)}
        return given

    @model_validator(mode="after")
    def _check_externals(self) -> Self:
        if self.further and self.external is None:
            raise ValueError("further requires external, which is the router's first external network")
        names = [each.network for each in self.externals]
        if repeated := sorted({name for name in names if names.count(name) > 1}):
            raise ValueError(
                f"ExternalNetwork/{repeated[0]} is given twice; a router can have only one gateway port on each "
                "external network"
            )
        if self.further and self.gateways.redirect == "bridged":
            raise ValueError(
                'further cannot be combined with redirect "bridged", which OVN supports for only one external network'
            )
        if self.gateways.redirect == "bridged" and self.gateways.mode in ("gateway-router", "active-active"):
            raise ValueError(
                f'redirect "bridged" cannot be combined with mode "{self.gateways.mode}", which uses edge routers'
            )
        if self.gateways.mode in ("gateway-router", "active-active") and any(
            external.outgoing for external in self.externals
        ):
            raise ValueError(
                f'outgoing cannot be combined with mode "{self.gateways.mode}", in which each gateway port has '
                "its own SNAT address"
            )
        if self.further and self.gateways.mode in ("gateway-router", "active-active"):
            raise ValueError(
                f'further cannot be combined with mode "{self.gateways.mode}", which supports only one external network'
            )
        return self

    @property
    def externals(self) -> tuple[RouterExternal, ...]:
        """The settings of every gateway port, starting with `external`."""
        return (self.external, *self.further) if self.external is not None else ()


class Port(NetworkObject):
    """A logical switch port that connects a workload to a network."""

    network: Name
    """Name of the Network that the port is in."""
    address: Address | None = None
    """IPv4 address of the port. Allocated from the network by default."""
    mac: Mac | None = None
    """MAC address of the port. Derived from the port's name by default."""
    port_security: bool = True
    """Whether the workload is restricted to its own IP and MAC addresses (anti-spoofing)."""
    security_groups: GroupNames | None = None
    """SecurityGroups of the port. Defaults to those of the network. With "none", all traffic is allowed."""
    qos: Qos | None = None
    """Rate limits and DSCP marking for all traffic of the workload."""
    max_connections: int | None = since("0.2.0", None, ge=1, le=2**31, strict=True)
    """Limit on the workload's connections, in both directions together. Unlimited by default."""
    holders: tuple[Name, ...] = ()
    """Makes this port a virtual IP (VRRP, keepalived): the Ports in the same network that may hold its address.

    One of them holds the address at a time. A virtual IP has no workload of its own, and has its own MAC address only
    if `mac` is set.
    """

    hosts: Annotated[tuple[Name, ...], Field(max_length=2)] = ()
    """Hosts that the workload may run on. If empty, any host is allowed.

    During a live migration, list the source and then the destination. The destination activates the port when the
    virtual machine has arrived.
    """
    parent: Name | None = since("0.3.0", None)
    """Makes this port part of a VLAN trunk: the Port whose guest sends and receives its frames, tagged with `vlan`."""
    vlan: int | None = since("0.3.0", None, ge=1, le=4094, strict=True)
    """VLAN ID of this port on the interface of `parent`. It is not used anywhere else."""

    @model_validator(mode="after")
    def _check_parent(self) -> Self:
        if (self.parent is None) != (self.vlan is None):
            given, missing = ("vlan", "parent") if self.parent is None else ("parent", "vlan")
            raise ValueError(f"{given} requires {missing}: a port in a trunk needs both a parent port and a VLAN ID")
        if self.parent and (self.holders or self.hosts or self.max_connections):
            field = "holders" if self.holders else "hosts" if self.hosts else "max_connections"
            raise ValueError(f"parent cannot be combined with {field}: the port belongs to the guest of its parent")
        return self

    @model_validator(mode="after")
    def _check_holders(self) -> Self:
        if self.holders and self.qos is not None:
            raise ValueError(
                "qos cannot be combined with holders: a virtual IP uses the QoS settings of the port that holds it"
            )
        if self.holders and self.max_connections:
            raise ValueError(
                "max_connections cannot be combined with holders: set it on the ports that hold the address"
            )
        if repeated := sorted({name for name in self.holders if self.holders.count(name) > 1}):
            raise ValueError(f"Port/{repeated[0]} is given twice as a holder")
        return self


class FloatingIP(NetworkObject):
    """An external address that is mapped to one port (1:1 NAT)."""

    network: Name
    """Name of the ExternalNetwork of the address."""
    port: Name
    """Name of the Port that the address is mapped to."""
    address: Address | None = None
    """External IPv4 address. Allocated from the network's pool by default."""
    distributed: bool = False
    """Whether NAT runs on the workload's own host, so that the address works even if all gateways are down."""
    stateless: bool = False
    """Whether NAT works without connection tracking, so that a gateway failover loses no state."""
    address6: Address6 | None = None
    """External IPv6 address, in the network's `cidr6`. It is mapped to the port's IPv6 address."""
    qos: Qos | None = None
    """Rate limits and DSCP marking for the traffic of this floating IP, which does not count toward the router's
    limits.
    """


class Host(HostSettings, Spec):
    """The settings of a host. Hosts are added with `ovenbird join` and removed with `ovenbird host remove`."""


class Cluster(ClusterSettings, Spec):
    """Cluster-wide settings. There is exactly one such object, which has the name of the cluster."""


CLUSTER_KINDS = (Host, Cluster)
"""The kinds that configure the cluster itself. They have no rows in NB."""

KINDS: dict[str, type[Spec]] = {
    cls.__name__: cls
    for cls in (ExternalNetwork, SecurityGroup, Network, Router, Port, FloatingIP, LoadBalancer, *CLUSTER_KINDS)
}
"""All kinds in dependency order: a kind refers only to earlier kinds, except that a Network refers to its Router."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Assigned:
    """The values that admission assigned to an object. They must stay the same for the object's lifetime."""

    address: str = ""
    """The address of a Port, FloatingIP or LoadBalancer, a Router's external address, or a Network's gateway address.
    """
    mac: str = ""
    """The MAC address of a Port, of a Router's gateway port, or of the router's port in a Network.

    For a FloatingIP, the MAC address that is used if it is distributed.
    """
    others: tuple[str, ...] = ()
    """Additional addresses.

    For a Router with several gateway ports (active-active, or `further`): the addresses of all but the first. For a
    LoadBalancer with a health check: "NETWORK ADDRESS", the probe source address in each network of its targets.
    """
    bfd_failover: bool = False
    """Whether a Router is active-active, and has been converted if it is old (`controller.store.migration`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Declared:
    """One declared object as it is stored."""

    kind: str
    name: str
    spec: Spec
    assigned: Assigned = Assigned()
    revision: int = 0
    """The revision of the desired state in which this object last changed."""

    @property
    def key(self) -> Key:
        """The kind and name of the object."""
        return Key(self.kind, self.name)
