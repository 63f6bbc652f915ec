"""Computes the entries that an object contributes to the indexes of an inventory. Pure.

This module holds no state; see `ovenbird.plan.objects.inventory`.
"""

from collections.abc import Iterable

from ovenbird.model.addresses import gateway_address, parse_address
from ovenbird.model.ipv6 import address6_to_int
from ovenbird.model.objects.kinds import (
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Router,
    SecurityGroup,
)
from ovenbird.plan.objects.gateway_ports import gateway_port_networks

Term = tuple[object, ...]
"""An index key: a tuple whose first item names the index."""

USER, MAC, ADDRESS, SEGMENT, VLAN_BACKED, TRANSLATED = "user", "mac", "address", "segment", "backed", "translated"
PROBING, GROUPED, PEER = "asking", "grouped", "peer"
MEMBER, WITH_MEMBERS, WITH_DEFAULT = "member", "with members", "with default"
"""The names of the indexes."""
NAT_KINDS = frozenset({"FloatingIP", "LoadBalancer"})
"""The kinds that translate an address to ports."""


def references(declared: Declared) -> tuple[Key, ...]:
    """Return the objects that this one refers to by name."""
    match declared.spec:
        case Network(router=router, security_groups=groups):
            return (*((Key("Router", router),) if router else ()), *_groups(groups))
        case Router() as router:
            return tuple(Key("ExternalNetwork", gateway_port.network) for gateway_port in router.externals)
        case Port(network=network, security_groups=groups) as spec:
            return (Key("Network", network), *_groups(groups or ()), *_carriers(spec))
        case SecurityGroup() as spec:
            return _groups(name for name in spec.referenced_groups if name != declared.name)
        case FloatingIP(network=network, port=port):
            return (Key("ExternalNetwork", network), Key("Port", port))
        case LoadBalancer(network=network) as spec:
            return (*_either_network(network), *(Key("Port", port) for port in target_ports(spec)))
    return ()


def _carriers(spec: Port) -> tuple[Key, ...]:
    """Return the ports whose workloads carry the packets of a virtual IP, or of a port in a trunk."""
    return tuple(Key("Port", name) for name in ((spec.parent,) if spec.parent else spec.holders))


def _either_network(name: str) -> tuple[Key, Key]:
    """Return both keys that a load balancer's network can have. Admission lets at most one of them exist."""
    return Key("ExternalNetwork", name), Key("Network", name)


def _groups(names: Iterable[str]) -> tuple[Key, ...]:
    return tuple(Key("SecurityGroup", name) for name in names)


def target_ports(spec: LoadBalancer) -> tuple[str, ...]:
    """Return the names of a load balancer's target ports in order, without duplicates."""
    return tuple(dict.fromkeys(target.port for listener in spec.ports for target in listener.targets))


def claimed_address(declared: Declared) -> tuple[Key, str] | None:
    """Return the network and address that an object occupies: the assigned address, otherwise the requested one."""
    spec, address = declared.spec, declared.assigned.address
    match spec:
        case Port():
            space, address = Key("Network", spec.network), address or spec.address or ""
        case Network():
            space, address = declared.key, address or gateway_address(spec.cidr, spec.gateway)
        case FloatingIP() | LoadBalancer():
            space, address = Key("ExternalNetwork", spec.network), address or spec.address or ""
        case Router(external=external) if external is not None:
            space, address = Key("ExternalNetwork", external.network), address or external.address or ""
        case ExternalNetwork():
            space, address = declared.key, spec.gateway or ""
        case _:
            return None
    return (space, address) if address else None


def claimed_mac(declared: Declared) -> str:
    """Return the MAC address that an object occupies: the assigned one, otherwise the requested one, otherwise ""."""
    requested = declared.spec.mac if isinstance(declared.spec, Port) else None
    return declared.assigned.mac or (requested or "").lower()


def terms_of(declared: Declared | None) -> list[Term]:
    """Return the index entries of an object."""
    if declared is None:
        return []
    spec = declared.spec
    if type(spec) is Port:
        return _terms_of_port(declared, spec)
    terms: list[Term] = [(USER, target) for target in references(declared)]
    terms += claims_of(declared)
    if isinstance(spec, Network):
        terms += [(WITH_DEFAULT, group) for group in spec.security_groups]
    elif isinstance(spec, SecurityGroup):
        terms += [(PEER, group) for group in spec.referenced_groups]
    if isinstance(spec, ExternalNetwork | Network) and spec.physnet is not None:
        terms.append((SEGMENT, spec.physnet, spec.vlan))
        if isinstance(spec, Network) and spec.router is not None:
            terms.append((VLAN_BACKED, spec.router))
    return terms


def _terms_of_port(declared: Declared, spec: Port) -> list[Term]:
    """Return the index entries of a port. This is a fast path, because nearly all objects are ports."""
    space = Key("Network", spec.network)
    terms: list[Term] = [(USER, space)]
    if spec.security_groups:
        terms += [(GROUPED, space), *((USER, group) for group in _groups(spec.security_groups))]
        terms += [(MEMBER, group, space) for group in spec.security_groups]
    if spec.holders or spec.parent:
        terms += [(USER, carrier) for carrier in _carriers(spec)]
    if mac := claimed_mac(declared):
        terms.append((MAC, mac))
    if address := declared.assigned.address or spec.address:
        terms.append((ADDRESS, space, parse_address(address)))
    return terms


def claims_of(declared: Declared) -> list[Term]:
    """Return the index entries for the IP and MAC addresses that an object occupies."""
    terms: list[Term] = []
    if mac := claimed_mac(declared):
        terms.append((MAC, mac))
    if claim := claimed_address(declared):
        spaces = _either_network(claim[0].name) if isinstance(declared.spec, LoadBalancer) else claim[:1]
        terms += [(ADDRESS, space, parse_address(claim[1])) for space in spaces]
    if declared.assigned.others and isinstance(declared.spec, Router):
        gateway_ports = zip(gateway_port_networks(declared.spec)[1:], declared.assigned.others, strict=False)
        terms += [
            (ADDRESS, Key("ExternalNetwork", network), parse_address(other))
            for network, other in gateway_ports
            if other
        ]
    for network, address in probe_sources(declared).items():
        space = Key("Network", network)
        terms += [(PROBING, space), (ADDRESS, space, parse_address(address))] if address else []
    for gateway_port in declared.spec.externals if isinstance(declared.spec, Router) else ():
        terms += [
            (ADDRESS, Key("ExternalNetwork", gateway_port.network), parse_address(one.address))
            for one in gateway_port.outgoing
        ]
    terms += [(ADDRESS, space, address6_to_int(address)) for space, address in claimed_addresses6(declared)]
    return terms


def probe_sources(declared: Declared) -> dict[str, str]:
    """Return a load balancer's health check source address per network; "" if it is not allocated yet."""
    if not isinstance(declared.spec, LoadBalancer):
        return {}
    parts = (each.partition(" ") for each in declared.assigned.others)
    return {network: address for network, _, address in parts}


def claimed_addresses6(declared: Declared) -> list[tuple[Key, str]]:
    """Return an object's explicitly declared IPv6 addresses with their networks. Derived addresses are not included."""
    match declared.spec:
        case ExternalNetwork(gateway6=str() as address):
            return [(declared.key, address)]
        case FloatingIP(network=network, address6=str() as address):
            return [(Key("ExternalNetwork", network), address)]
        case LoadBalancer(network=network, address6=str() as address):
            return [(space, address) for space in _either_network(network)]
        case Router() as spec:
            return [
                (Key("ExternalNetwork", gateway_port.network), gateway_port.address6)
                for gateway_port in spec.externals
                if gateway_port.address6
            ]
    return []


def translated_candidates(key: Key, old: Declared | None, new: Declared | None) -> set[Key]:
    """Return the ports that a change may add to or remove from the TRANSLATED index."""
    if key.kind in NAT_KINDS:
        return {target for each in (old, new) if each for target in references(each) if target.kind == "Port"}
    if key.kind != "Port":
        return set()
    specs = (each.spec for each in (old, new) if each and isinstance(each.spec, Port))
    return {key, *(carrier for spec in specs for carrier in _carriers(spec))}
