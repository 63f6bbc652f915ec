"""The IPv6 addresses of declared objects. They are derived from prefixes and MAC addresses, not allocated. Pure."""

from ovenbird.model.ipv6 import derived_address6
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, LoadBalancer, Network, Port, Router
from ovenbird.plan.objects.gateway_ports import (
    GatewayPort,
    floating_ip_gateway_port,
    gateway_port_networks,
    gateway_ports_of,
)
from ovenbird.plan.objects.inventory import InventoryView


def gateway_port_address6(gateway_port: GatewayPort, spec: Router, external: ExternalNetwork) -> str:
    """Return a gateway port's IPv6 address in its external network, or "" if it has none.

    If a router has several gateway ports on one network, the first gets the requested address, as with IPv4.
    """
    if external.cidr6 is None:
        return ""
    requested = next((each.address6 for each in spec.externals if each.network == gateway_port.network), None)
    if requested and gateway_port.network not in gateway_port_networks(spec)[: gateway_port.number - 1]:
        return requested
    return derived_address6(external.cidr6, gateway_port.mac)


def port_address6(port: Declared, network: Network) -> str:
    """Return a workload's SLAAC address in its network, or "" if it has none."""
    if isinstance(port.spec, Port) and port.spec.holders:
        return ""
    return derived_address6(network.cidr6, port.assigned.mac) if network.cidr6 and port.assigned.mac else ""


def addresses6_of(declared: Declared, view: InventoryView) -> list[str]:
    """Return the IPv6 addresses of a router's gateway ports, or of a port."""
    match declared.spec:
        case Port(network=name):
            network = view.spec(Network, name)
            found = [port_address6(declared, network)] if network else []
        case Router() as spec:
            gateway_ports = [
                (gateway_port, view.spec(ExternalNetwork, gateway_port.network))
                for gateway_port in gateway_ports_of(declared)
            ]
            found = [
                gateway_port_address6(gateway_port, spec, external)
                for gateway_port, external in gateway_ports
                if external
            ]
        case _:
            return []
    return [address for address in found if address]


def translated_addresses6(router: Declared, gateway_port: GatewayPort, view: InventoryView) -> list[str]:
    """Return the sorted IPv6 addresses of the floating IPs and load balancers that a gateway port answers for."""
    found: set[str] = set()
    for each in (*view.floating_ips_of(router.name), *view.load_balancers_of(router.name)):
        match each.spec:
            case FloatingIP(address6=str() as address, distributed=False) as spec:
                own = floating_ip_gateway_port(router, spec.port) if gateway_port.is_on_edge_router else gateway_port
            case LoadBalancer(address6=str() as address) as spec:
                own = next(gateway_ports_of(router))
            case _:
                continue
        if own == gateway_port and spec.network == gateway_port.network:
            found.add(address)
    return sorted(found)


def announced_addresses6(declared: Declared, gateway_port: GatewayPort, own: str, view: InventoryView) -> str:
    """Return "MAC ADDRESS...": the IPv6 addresses that a gateway port answers for, starting with its own."""
    return " ".join((gateway_port.mac, own, *translated_addresses6(declared, gateway_port, view)))
