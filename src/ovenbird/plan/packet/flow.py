"""Builds the first packet of a connection for ovn-trace: its ingress port and its addresses.

This module detects why a packet cannot be sent at all. It does not determine what happens to a packet that is sent.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer, Network, Port, Router
from ovenbird.plan.declared import names
from ovenbird.plan.declared.gateway_ports import GatewayPort, floating_ip_gateway_port, gateway_ports_of
from ovenbird.plan.declared.index_terms import target_ports
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.reachability import router_between
from ovenbird.plan.northbound.network import router_port_mac
from ovenbird.plan.northbound.pinning import target_address
from ovenbird.plan.packet.endpoints import Endpoint, owner_in

SOURCE_PORT = 40000
"""The TCP or UDP source port, from the ephemeral range."""


@dataclass(frozen=True, slots=True)
class DropReason:
    """The reason why a packet is not delivered."""

    rule: str
    """A short identifier of the reason, for scripts."""
    message: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class Protocol:
    """The protocol and destination port of a packet."""

    name: str = "icmp"
    """icmp, tcp or udp."""
    port: int = 0

    def __str__(self) -> str:
        return f"{self.name} {self.port}" if self.port else self.name

    def match(self, *, ipv6: bool) -> str:
        """Return the protocol as an OVN match expression (ovn-sb(5))."""
        if self.name == "icmp":
            return "icmp6.type == 128 && icmp6.code == 0" if ipv6 else "icmp4.type == 8 && icmp4.code == 0"
        return f"{self.name} && {self.name}.src == {SOURCE_PORT} && {self.name}.dst == {self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Flow:
    """A packet at its ingress port."""

    inport: str
    from_mac: str
    to_mac: str
    source: str
    target: str
    protocol: Protocol

    def microflow(self) -> str:
        """Return the packet as a microflow for ovn-trace(8)."""
        is_ipv6 = ":" in self.target
        ip = "ip6" if is_ipv6 else "ip4"
        return " && ".join(
            (
                f'inport == "{self.inport}"',
                f"eth.src == {self.from_mac}",
                f"eth.dst == {self.to_mac}",
                f"{ip}.src == {self.source}",
                f"{ip}.dst == {self.target}",
                "ip.ttl == 64",
                self.protocol.match(ipv6=is_ipv6),
            )
        )


def flow_of(source: Endpoint, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    """Return the packet, or the reason why it cannot be sent."""
    port = view.get(source.key) if source.key is not None else None
    return _from_port(port, target, protocol, view) if port else _from_outside(source, target, protocol, view)


def _from_port(port: Declared, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    assert isinstance(port.spec, Port)
    name = port.spec.network
    network = view.get(Key("Network", name))
    own = target_address(port, view, ipv6=":" in target.address)
    if network is None or not isinstance(network.spec, Network) or not own:
        family = "IPv6" if ":" in target.address else "IPv4"
        return DropReason("no_address", f"{port.key} has no {family} address", f"set `cidr6` on Network/{name}")
    cidr = network.spec.cidr6 if ":" in target.address else network.spec.cidr
    if cidr and ip_address(target.address) in ip_network(cidr):
        owner = owner_in(name, target.address, view)
        if owner is None:
            return unknown_address(name, target.address)
        if target.key is not None and owner != target.key and target.key.kind == "Port":
            return DropReason(
                "same_addresses",
                f"{target.key} is in another network that overlaps Network/{name}, where {target.address} belongs "
                f"to {owner}",
                "give the destination a FloatingIP",
            )
        found = view.get(owner)
        to_mac = found.assigned.mac if found is not None and owner.kind == "Port" else router_port_mac(network)
    elif network.spec.router is None:
        return DropReason(
            "no_router",
            f"Network/{name} has no router, so {port.key} can reach only addresses in {cidr}",
            "set `router` on the Network",
        )
    else:
        to_mac = router_port_mac(network)
    return Flow(
        inport=port.name,
        from_mac=port.assigned.mac,
        to_mac=to_mac,
        source=own,
        target=target.address,
        protocol=protocol,
    )


def unknown_address(network: str, address: str) -> DropReason:
    """Return the drop reason for an unused address in a Network."""
    hint = "`ovenbird port list` shows the addresses in use"
    return DropReason("unknown_address", f"no port of Network/{network} has the address {address}", hint)


def _from_outside(source: Endpoint, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    """Return a packet that arrives from the external network in which the target has its address."""
    found = view.get(target.key) if target.key is not None else None
    if found is None:  # deleted in the meantime
        return DropReason("unknown_address", f"no declared object has the address {target.address}")
    entry = _entry(found, view)
    if isinstance(entry, DropReason):
        return entry
    external, mac = entry
    return Flow(
        inport=names.localnet_port(external),
        from_mac=derived_mac("outside", source.address),
        to_mac=mac,
        source=source.address,
        target=target.address,
        protocol=protocol,
    )


def _entry(target: Declared, view: InventoryView) -> tuple[str, str] | DropReason:
    """Return the external network through which an object is reached, and the MAC address that answers for it."""
    match target.spec:
        case FloatingIP(network=network, distributed=True):
            return network, target.assigned.mac
        case FloatingIP(network=network, port=port):
            gateway_port = _gateway_port_for(network, (port,), view, of_port=True)
        case LoadBalancer(network=network) as spec:
            gateway_port = _gateway_port_for(network, target_ports(spec), view)
        case Router():
            gateway_port = next(gateway_ports_of(target), None)
        case Port(network=name):
            network_spec = view.spec(Network, name)
            router = view.get(Key("Router", network_spec.router)) if network_spec and network_spec.router else None
            gateway_port = next(gateway_ports_of(router), None) if router else None
            if (
                router is None
                or gateway_port is None
                or not isinstance(router.spec, Router)
                or router.spec.externals[0].snat
            ):
                message = f"{target.key} is not reachable from an external network: it has no floating IP"
                return DropReason("no_way_in", message, "declare a FloatingIP for this port")
        case _:
            gateway_port = None
    if gateway_port is None:
        hint = f"see `ovenbird describe {target.kind.lower()}/{target.name}`"
        return DropReason("no_way_in", f"{target.key} is not reachable from an external network", hint)
    return gateway_port.network, gateway_port.mac


def _gateway_port_for(
    network: str, ports: Iterable[str], view: InventoryView, *, of_port: bool = False
) -> GatewayPort | None:
    """Return the gateway port that receives inbound traffic for ports. With `of_port`, use the floating IP's one."""
    for port in ports:
        name = router_between(network, port, view)
        if name and (router := view.get(Key("Router", name))):
            own = floating_ip_gateway_port(router, port) if of_port else None
            return (
                own
                if own and own.pinned
                else next(gateway_port for gateway_port in gateway_ports_of(router) if gateway_port.network == network)
            )
    return None


def external_of(address: str, view: InventoryView) -> str:
    """Return the ExternalNetwork that contains an address, or ""."""
    for name in view.of_kind("ExternalNetwork"):
        spec = view.spec(ExternalNetwork, name)
        cidr = (spec.cidr6 if ":" in address else spec.cidr) if spec else None
        if cidr and ip_address(address) in ip_network(cidr):
            return name
    return ""
