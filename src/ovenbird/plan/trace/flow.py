"""Builds the first packet of a connection for ovn-trace: its ingress port and its addresses.

This module detects why a packet cannot be sent at all. It does not determine what happens to a packet that is sent.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Key, LoadBalancer, Network, Port, Router
from ovenbird.plan.northbound.dhcp import router_port_mac
from ovenbird.plan.northbound.reply_routes import target_address
from ovenbird.plan.northbound.virtual_ips import held_addresses
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import GatewayPort, floating_ip_gateway_port, gateway_ports_of
from ovenbird.plan.objects.index_terms import target_ports
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import gateway_port_address6, port_address6
from ovenbird.plan.objects.load_balancers import balancers_at
from ovenbird.plan.objects.mtu import is_bridged
from ovenbird.plan.objects.port_settings import routed_prefixes
from ovenbird.plan.objects.reachability import router_between
from ovenbird.plan.objects.route_snat import route_translation
from ovenbird.plan.status.reason import Finding
from ovenbird.plan.trace.endpoints import Endpoint, external_of, is_in, owner_in, route_to

MAX_ROUTERS = 6
"""More than a packet can pass: two distributed routers, each with a gateway router."""
SOURCE_PORT = 40000
"""The TCP or UDP source port, from the ephemeral range."""


@dataclass(frozen=True, slots=True)
class DropReason(Finding):
    """The reason why a packet is not delivered."""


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

    def microflow(self, ttl: int) -> str:
        """Return the packet as a microflow for ovn-trace(8)."""
        is_ipv6 = ":" in self.target
        ip = "ip6" if is_ipv6 else "ip4"
        return " && ".join(
            (
                f"inport == {json.dumps(self.inport)}",
                f"eth.src == {self.from_mac}",
                f"eth.dst == {self.to_mac}",
                f"{ip}.src == {self.source}",
                f"{ip}.dst == {self.target}",
                f"ip.ttl == {ttl}",
                self.protocol.match(ipv6=is_ipv6),
            )
        )


def flow_of(source: Endpoint, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    """Return the packet, or the reason why it cannot be sent."""
    port = view.get(source.key) if source.key is not None else None
    if port is None:
        return _from_outside(source, target, protocol, view)
    assert isinstance(port.spec, Port)
    network, is_ipv6 = view.get(Key("Network", port.spec.network)), ":" in target.address
    is_given = source.address and (":" in source.address) == is_ipv6
    own = source.address if is_given else target_address(port, view, ipv6=is_ipv6)
    if network is None or not own:
        hint = "virtual IPs support only IPv4" if port.spec.holders else f"set `cidr6` on Network/{port.spec.network}"
        return DropReason("no_address", f"{port.key} has no {'IPv6' if is_ipv6 else 'IPv4'} address", hint)
    sender = _workload(port, source.holder, view)
    if isinstance(sender, DropReason):
        return sender
    to_mac = _lost_at_gateway(port, own, target, view) or _first_hop(port, network, target, view)
    if isinstance(to_mac, DropReason):
        return to_mac
    return Flow(
        inport=sender.name,
        from_mac=sender.assigned.mac,
        to_mac=to_mac,
        source=own,
        target=target.address,
        protocol=protocol,
    )


def _workload(port: Declared, holder: str, view: InventoryView) -> Declared | DropReason:
    """Return the port of the workload that has a port's address."""
    if not isinstance(port.spec, Port) or not port.spec.holders:
        return port
    return view.get(Key("Port", holder)) or not_held(port.key)


def not_held(*virtual_ips: Key) -> DropReason:
    """Return the drop reason for a virtual IP without a holder. It is one of these."""
    hint = "add the address to one of its holders, and announce it with a gratuitous ARP"
    return DropReason("not_attached", f"no workload holds the virtual IP {' or '.join(map(str, virtual_ips))}", hint)


def bridged_floating_ip(port: str, source: str, target: Endpoint, view: InventoryView) -> FloatingIP | None:
    """Return the target if it is a floating IP of the port's own router, and is reached by `redirect: bridged`.

    The gateway then receives the packet from the external network, which ovn-trace does not simulate.
    """
    floating = view.spec(FloatingIP, target.key.name) if target.key and target.key.kind == "FloatingIP" else None
    router = router_between(floating.network, floating.port, view) if floating else None
    if (
        not floating
        or not is_bridged(view.spec(Router, router))
        or router_between(floating.network, port, view) != router
    ):
        return None
    declared, is_ipv6 = view.get(Key("Port", port)), ":" in source
    own = (view.spec(FloatingIP, user.name) for user in view.users(Key("Port", port)) if user.kind == "FloatingIP")
    is_distributed = any(each and each.distributed and (each.address6 or not is_ipv6) for each in own)
    return None if is_distributed and declared and source == target_address(declared, view, ipv6=is_ipv6) else floating


def _lost_at_gateway(port: Declared, source: str, target: Endpoint, view: InventoryView) -> DropReason | None:
    floating = bridged_floating_ip(port.name, source, target, view)
    if floating is None or not floating.distributed:
        return None
    message = f"with redirect 'bridged', the router's own workloads cannot connect to the distributed {target.key}"
    return DropReason("no_way_in", message, f"use the internal address of Port/{floating.port}")


def _first_hop(port: Declared, network: Declared, target: Endpoint, view: InventoryView) -> str | DropReason:
    """Return the MAC address to which a port sends a packet."""
    assert isinstance(network.spec, Network)
    if _is_for_physical_machine(network, target.address, view):
        return derived_mac("outside", target.address)
    if not is_in(target.address, network.spec):
        if network.spec.router is not None:
            return router_port_mac(network)
        cidr = network.spec.cidr6 if ":" in target.address else network.spec.cidr
        message = f"{network.key} has no router, so {port.key} can reach only addresses in {cidr}"
        field = "gateway" if network.spec.untagged else "router"
        return DropReason("no_router", message, f"set `{field}` on the Network")
    owner = owner_in(network.name, target.address, view)
    is_proxied = bool(balancers_at(network.key, target.address, view))
    if owner is not None and (owner.kind == "Network" or is_proxied) and network.spec.router is not None:
        return router_port_mac(network)
    found = view.get(owner) if owner is not None and owner.kind == "Port" else None
    if found is None:
        return unknown_address(network.name, target.address)
    if target.key is not None and owner != target.key and target.key.kind in ("Port", "LoadBalancer"):
        return DropReason(
            "same_addresses",
            f"{target.key} is in another network that overlaps {network.key}, where {target.address} belongs "
            f"to {owner}",
            "give the destination a FloatingIP" if target.key.kind == "Port" else "use an external load balancer",
        )
    receiver = _workload(found, target.holder, view)
    return receiver if isinstance(receiver, DropReason) else receiver.assigned.mac


def _is_for_physical_machine(network: Declared, address: str, view: InventoryView) -> bool:
    """Return whether a workload in an untagged network sends a packet to a machine that OVN does not know."""
    if not isinstance(network.spec, Network) or not network.spec.untagged:
        return False
    if is_in(address, network.spec):
        return owner_in(network.name, address, view) in (None, network.key)
    return ":" in address or bool(network.spec.gateway)  # IPv6 routers advertise themselves


def routed_prefix(port: str, address: str, view: InventoryView) -> str:
    """Return the prefix by which port security lets a workload use an address behind it, or ""."""
    declared = view.get(Key("Port", port))
    spec = declared.spec if declared else None
    network = view.spec(Network, spec.network) if isinstance(spec, Port) and spec.port_security else None
    if declared is None or network is None:
        return ""
    own = [declared.assigned.address, port_address6(declared, network), *held_addresses(declared.key, view)[0]]
    return next((each for each in routed_prefixes(network, own, view) if ip_address(address) in ip_network(each)), "")


def unknown_address(network: str, address: str) -> DropReason:
    """Return the drop reason for an unused address in a Network."""
    hint = "`ovenbird port list` shows the addresses in use"
    return DropReason("unknown_address", f"no port of Network/{network} has the address {address}", hint)


def _from_outside(source: Endpoint, target: Endpoint, protocol: Protocol, view: InventoryView) -> Flow | DropReason:
    """Return a packet that arrives from the external network in which the target has its address."""
    found = view.get(target.key) if target.key is not None else None
    if found is None:  # deleted in the meantime
        return DropReason("unknown_address", f"no declared object has the address {target.address}")
    entry = _entry(found, target.address, view)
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


def _entry(target: Declared, address: str, view: InventoryView) -> tuple[str, str] | DropReason:
    """Return the network through which an object is reached, and the MAC address that answers for it."""
    match target.spec:
        case FloatingIP(network=network, distributed=True):
            return network, target.assigned.mac
        case FloatingIP(network=network, port=port):
            gateway_port = _gateway_port_for(network, (port,), view, of_port=True)
        case LoadBalancer(network=network) as spec:
            gateway_port = _gateway_port_for(network, target_ports(spec), view)
        case Router():
            gateway_port = _gateway_port_with(address, target, view)
        case Port(network=name) if (own := view.spec(Network, name)) and own.untagged:
            return name, target.assigned.mac
        case Port(network=name):
            gateway_port = _untranslated_gateway_port(address, name, view)
            if gateway_port is None:
                has_one = any(user.kind == "FloatingIP" for user in view.users(target.key))
                why = f"{address} is translated" if has_one else "it has no floating IP"
                hint = "use the address of its FloatingIP" if has_one else "declare a FloatingIP for this port"
                return DropReason("no_way_in", f"{target.key} is not reachable from an external network: {why}", hint)
        case _:
            gateway_port = None
    if gateway_port is None:
        hint = f"see `ovenbird describe {target.kind.lower()}/{target.name}`"
        return DropReason("no_way_in", f"{target.key} is not reachable from an external network", hint)
    return gateway_port.network, gateway_port.mac


def _gateway_port_with(address: str, router: Declared, view: InventoryView) -> GatewayPort | None:
    """Return the router's gateway port that has an address, or else one in the address's network."""
    network = external_of(address, view)
    candidates = [each for each in gateway_ports_of(router) if each.network == network]
    external = view.spec(ExternalNetwork, network)
    assert isinstance(router.spec, Router)
    for each in candidates:
        if external and address in (each.address, gateway_port_address6(each, router.spec, external)):
            return each
    return next(iter(candidates), None)


def _untranslated_gateway_port(address: str, network: str, view: InventoryView) -> GatewayPort | None:
    """Return a gateway port at which an internal address is not translated, so that upstream can route to it."""
    spec = view.spec(Network, network)
    router = view.get(Key("Router", spec.router)) if spec and spec.router else None
    if spec is None or router is None or not isinstance(router.spec, Router):
        return None
    if not is_in(address, spec) and (route := route_to(address, router.spec)):
        translated = set(route_translation(router.name, router.spec, route, view) if route.snat else ())
    else:
        translated = {each.network for each in router.spec.externals if (each.snat6 if ":" in address else each.snat)}
    for each in gateway_ports_of(router):
        external = view.spec(ExternalNetwork, each.network)
        if each.network not in translated and external and (external.cidr6 or ":" not in address):
            return each
    return None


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
                if own and own.is_on_edge_router
                else next(gateway_port for gateway_port in gateway_ports_of(router) if gateway_port.network == network)
            )
    return None
