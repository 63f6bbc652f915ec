"""The first packet of a connection as OVN's own tracer takes it: where it enters, and with which addresses.

What keeps a packet from being sent at all is found here. It must never say what becomes of one that is sent.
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
"""Of the sender, with TCP and UDP: one of those that systems choose."""


@dataclass(frozen=True, slots=True)
class DropReason:
    """Why a packet gets no further."""

    rule: str
    """Short name of the reason, for scripts."""
    message: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class Protocol:
    """What is sent."""

    name: str = "icmp"
    """icmp, tcp or udp."""
    port: int = 0

    def __str__(self) -> str:
        return f"{self.name} {self.port}" if self.port else self.name

    def match(self, *, ipv6: bool) -> str:
        """Return it as OVN's expressions have it (ovn-sb(5))."""
        if self.name == "icmp":
            return "icmp6.type == 128 && icmp6.code == 0" if ipv6 else "icmp4.type == 8 && icmp4.code == 0"
        return f"{self.name} && {self.name}.src == {SOURCE_PORT} && {self.name}.dst == {self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Flow:
    """A packet at the port where it enters."""

    inport: str
    from_mac: str
    to_mac: str
    source: str
    target: str
    protocol: Protocol

    def microflow(self) -> str:
        """Return it as ovn-trace(8) takes it."""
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
    """Return the packet, or why there cannot be one."""
    port = view.get(source.key) if source.key is not None else None
    return _from_port(port, target, protocol, view) if port else _from_outside(source, target, protocol, view)


def _from_port(port: Declared, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    assert isinstance(port.spec, Port)
    name = port.spec.network
    network = view.get(Key("Network", name))
    own = target_address(port, view, ipv6=":" in target.address)
    if network is None or not isinstance(network.spec, Network) or not own:
        family = "IPv6" if ":" in target.address else "IPv4"
        return DropReason(
            "no_address", f"{port.key} has no {family} address", f"`cidr6` of Network/{name} would give it one"
        )
    cidr = network.spec.cidr6 if ":" in target.address else network.spec.cidr
    if cidr and ip_address(target.address) in ip_network(cidr):
        owner = owner_in(name, target.address, view)
        if owner is None:
            return unknown_address(name, target.address)
        if target.key is not None and owner != target.key and target.key.kind == "Port":
            return DropReason(
                "same_addresses",
                f"{target.key} is in another network with the addresses of Network/{name}, where {target.address} is "
                f"{owner}",
                "give it a FloatingIP",
            )
        found = view.get(owner)
        to_mac = found.assigned.mac if found is not None and owner.kind == "Port" else router_port_mac(network)
    elif network.spec.router is None:
        return DropReason(
            "no_router",
            f"Network/{name} has no router, so {port.key} reaches only what has an address in {cidr}",
            "`router` of the Network names one",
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
    """Return that nobody answers for an address of a Network."""
    hint = "`ovenbird port list` shows the addresses in use"
    return DropReason("unknown_address", f"no port of Network/{network} has the address {address}", hint)


def _from_outside(source: Endpoint, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    """Return a packet that comes in over the external network in which the target has its address."""
    found = view.get(target.key) if target.key is not None else None
    if found is None:  # it went meanwhile
        return DropReason("unknown_address", f"nothing declared has the address {target.address}")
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
    """Return the external network by which something is reached, and the hardware address that answers for it there."""
    match target.spec:
        case FloatingIP(network=network, distributed=True):
            return network, target.assigned.mac
        case FloatingIP(network=network, port=port):
            leg = _gateway_port_for(network, (port,), view, of_port=True)
        case LoadBalancer(network=network) as spec:
            leg = _gateway_port_for(network, target_ports(spec), view)
        case Router():
            leg = next(gateway_ports_of(target), None)
        case Port(network=name):
            network_spec = view.spec(Network, name)
            router = view.get(Key("Router", network_spec.router)) if network_spec and network_spec.router else None
            leg = next(gateway_ports_of(router), None) if router else None
            if router is None or leg is None or not isinstance(router.spec, Router) or router.spec.externals[0].snat:
                message = f"nothing outside leads to {target.key}: it has no floating IP"
                return DropReason("no_way_in", message, "declare a FloatingIP with this port")
        case _:
            leg = None
    if leg is None:
        hint = f"see `ovenbird describe {target.kind.lower()}/{target.name}`"
        return DropReason("no_way_in", f"nothing outside leads to {target.key}", hint)
    return leg.network, leg.mac


def _gateway_port_for(
    network: str, ports: Iterable[str], view: InventoryView, *, of_port: bool = False
) -> GatewayPort | None:
    """Return the leg that answers for what leads to ports; each port's own one where a router has several."""
    for port in ports:
        name = router_between(network, port, view)
        if name and (router := view.get(Key("Router", name))):
            own = floating_ip_gateway_port(router, port) if of_port else None
            return (
                own if own and own.pinned else next(leg for leg in gateway_ports_of(router) if leg.network == network)
            )
    return None


def external_of(address: str, view: InventoryView) -> str:
    """Return the ExternalNetwork that an address lies in, "" for none."""
    for name in view.of_kind("ExternalNetwork"):
        spec = view.spec(ExternalNetwork, name)
        cidr = (spec.cidr6 if ":" in address else spec.cidr) if spec else None
        if cidr and ip_address(address) in ip_network(cidr):
            return name
    return ""
