"""Allocates IP and MAC addresses to objects that do not request one. The result is deterministic and stable.

Objects get the lowest free address in the natural order of their names ("vm2" before "vm10"), so the order in a file
does not matter. A MAC address is derived from the object's identity and salted until it is unique. A MAC address that
is visible on a physical network also depends on the IP address, so that two clusters on one physical network do not
generate the same one.

This module does not validate anything; it receives only objects that have passed the checks.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from itertools import count

from ovenbird.model.addresses import (
    Range,
    derived_mac,
    format_address,
    gateway_address,
    parse_address,
    parse_range,
    parse_subnet,
)
from ovenbird.model.objects.kinds import (
    CLUSTER_KINDS,
    KINDS,
    Assigned,
    Declared,
    ExternalNetwork,
    FloatingIP,
    Key,
    LoadBalancer,
    Network,
    Port,
    Router,
    SecurityGroup,
    Spec,
)
from ovenbird.plan.objects.gateway_ports import ACTIVE_ACTIVE, gateway_port_networks
from ovenbird.plan.objects.inventory import Draft, InventoryView
from ovenbird.plan.objects.load_balancers import allocate_probe_sources, lacks_addresses, retained_probe_sources

_KIND_ORDER = {kind: at for at, kind in enumerate(KINDS)}
_DIGITS = re.compile(r"(\d+)")
_UNASSIGNED = Assigned()


def kind_order(key: Key) -> int:
    """Return a sort key that puts networks before the objects that take addresses from them."""
    return _KIND_ORDER[key.kind]


def natural_order(key: Key) -> tuple[int, list[str | int]]:
    """Return a sort key that orders by kind and then by name, comparing numbers numerically."""
    parts: list[str | int] = list(_DIGITS.split(key.name))  # text, digits, text, ...
    parts[1::2] = map(int, parts[1::2])
    return _KIND_ORDER[key.kind], parts


def pool_of(external: ExternalNetwork) -> tuple[Range, ...]:
    """Return the addresses of an external network that may be allocated."""
    subnet = parse_subnet(external.cidr)
    return tuple(map(parse_range, external.pool)) or (Range(subnet.first, subnet.last),)


def retained_assignment(old: Declared | None, spec: Spec, view: InventoryView) -> Assigned:
    """Return an object's assignment before allocation: what its spec requests, plus what it already had.

    An address that no longer fits, because the network, its cidr or its gateway has changed, is dropped and will be
    reallocated.
    """
    had = old.assigned if old else _UNASSIGNED
    match spec:
        case Network():
            return Assigned(address=gateway_address(spec.cidr, spec.gateway), mac=had.mac)
        case Port():
            same = bool(old and isinstance(old.spec, Port) and old.spec.network == spec.network)
            address = spec.address or (had.address if same and _fits(had.address, spec, view) else "")
            mac = spec.mac or had.mac
            return Assigned(address=address, mac=mac) if address or mac else _UNASSIGNED
        case FloatingIP() | LoadBalancer():
            others = retained_probe_sources(old, spec, view) if isinstance(spec, LoadBalancer) else ()
            same = bool(old and isinstance(old.spec, type(spec)) and old.spec.network == spec.network)
            address = spec.address or (had.address if same and _fits(had.address, spec, view) else "")
            return Assigned(address=address, mac=had.mac, others=others)
        case Router(external=external) if external:
            addresses = _retained_router_addresses(old, spec, view)
            bfd_failover = spec.gateways.mode == ACTIVE_ACTIVE
            return Assigned(address=addresses[0], mac=had.mac, others=addresses[1:], bfd_failover=bfd_failover)
    return _UNASSIGNED


def _retained_router_addresses(old: Declared | None, spec: Router, view: InventoryView) -> tuple[str, ...]:
    """Return each gateway port's address: the requested one, else its previous one, else "" for allocation."""
    had: dict[str, list[str]] = {}
    if old and isinstance(old.spec, Router):
        for network, address in zip(
            gateway_port_networks(old.spec), (old.assigned.address, *old.assigned.others), strict=False
        ):
            had.setdefault(network, []).append(address)
    requested = [external.address or "" for external in spec.externals]
    found: list[str] = []
    for at, network in enumerate(gateway_port_networks(spec)):
        space = Key("ExternalNetwork", network)
        wanted = requested[at] if at < len(requested) else ""
        left = [each for each in had.get(network, ()) if each not in requested and each not in found]
        found.append(wanted or next((each for each in left if _is_usable(each, space, view)), ""))
    return tuple(found)


def _fits(address: str, spec: Spec, view: InventoryView) -> bool:
    return _is_usable(address, allocation_ranges(spec, view)[0], view)


def _is_usable(address: str, space: Key, view: InventoryView) -> bool:
    """Whether an object can still have an address in a network. Shrinking a pool does not revoke addresses."""
    network = view.spec(Network, space.name) if space.kind == "Network" else view.spec(ExternalNetwork, space.name)
    if not address or network is None:
        return False
    subnet, number = parse_subnet(network.cidr), parse_address(address)
    is_gateway = space in view.address_owners(space, number)
    return subnet.first <= number <= subnet.last and not is_gateway


def allocation_ranges(spec: Spec, view: InventoryView) -> tuple[Key, tuple[Range, ...]]:
    """Return the network that an object takes its address from, and the ranges to allocate from."""
    match spec:
        case Port(network=name):
            network = view.spec(Network, name)
            subnet = parse_subnet(network.cidr) if network else None
            return Key("Network", name), (Range(subnet.first, subnet.last),) if subnet else ()
        case LoadBalancer(network=name) if view.spec(Network, name):
            return allocation_ranges(Port(network=name), view)
        case FloatingIP(network=name) | LoadBalancer(network=name):
            pass
        case Router(external=external) if external:
            name = external.network
        case _:
            return Key("", ""), ()
    external_network = view.spec(ExternalNetwork, name)
    return Key("ExternalNetwork", name), pool_of(external_network) if external_network else ()


def allocate(draft: Draft, keys: Iterable[Key]) -> list[Key]:
    """Allocate the IP and MAC addresses that the objects need. Return the objects for which no address was free."""
    without: list[Key] = []
    cache: dict[tuple[type[Spec], str], tuple[Key, tuple[Range, ...]]] = {}
    for key in sorted(keys, key=natural_order):
        declared = draft.get(key)
        if declared is None or isinstance(declared.spec, (ExternalNetwork, SecurityGroup, *CLUSTER_KINDS)):
            continue
        assigned, spec = declared.assigned, declared.spec
        if isinstance(spec, Router) and not spec.external:
            continue
        address, mac = assigned.address, assigned.mac
        if address and (mac or isinstance(spec, LoadBalancer)) and not lacks_addresses(assigned.others):
            continue
        space, free = key, 0
        if not address:
            space, ranges = _cached_ranges(cache, spec, draft)
            lowest = draft.lowest_free(space, ranges)
            if lowest is None:
                without.append(key)
                continue
            free, address = lowest, format_address(lowest)
        # A load balancer uses its router's MAC address.
        if not mac and not isinstance(spec, LoadBalancer):
            mac = _free_mac(draft, key, spec, address)
        # dataclasses.replace would take three times as long, and a file may have 10,000 objects.
        declared = Declared(
            kind=key.kind,
            name=key.name,
            spec=spec,
            assigned=Assigned(address=address, mac=mac, others=assigned.others, bfd_failover=assigned.bfd_failover),
            revision=declared.revision,
        )
        took_mac = not assigned.mac and bool(mac)
        draft.assign(key, declared, space, free, took_address=not assigned.address, took_mac=took_mac)
        if lacks_addresses(assigned.others) and not _allocate_additional(draft, declared):
            without.append(key)
    return without


def _cached_ranges(
    known: dict[tuple[type[Spec], str], tuple[Key, tuple[Range, ...]]], spec: Spec, view: InventoryView
) -> tuple[Key, tuple[Range, ...]]:
    """Return `allocation_ranges`, cached per network, because thousands of ports share one."""
    if not isinstance(spec, Port | FloatingIP | LoadBalancer):
        return allocation_ranges(spec, view)
    identity = (type(spec), spec.network)
    found = known.get(identity)
    if found is None:
        found = known[identity] = allocation_ranges(spec, view)
    return found


def _allocate_additional(draft: Draft, declared: Declared) -> bool:
    """Allocate a router's additional gateway port addresses, or a load balancer's probe source addresses.

    Return whether all of them could be allocated.
    """
    spec, others = declared.spec, list(declared.assigned.others)
    if isinstance(spec, LoadBalancer):
        sources = allocate_probe_sources(declared, draft)
        draft.put(replace(declared, assigned=replace(declared.assigned, others=sources)))
        return not lacks_addresses(sources)
    for at, network in enumerate(gateway_port_networks(spec)[1:] if isinstance(spec, Router) else ()):
        external = draft.spec(ExternalNetwork, network)
        if others[at] or external is None:
            continue
        free = draft.lowest_free(Key("ExternalNetwork", network), pool_of(external))
        if free is None:
            return False
        others[at] = format_address(free)
        draft.put(replace(declared, assigned=replace(declared.assigned, others=tuple(others))))
    return True


def _free_mac(draft: Draft, key: Key, spec: Spec, address: str) -> str:
    identity: tuple[str | int, ...] = key
    if isinstance(spec, Router | FloatingIP):
        identity = (*key, address)
    elif isinstance(spec, Network):
        identity = ("router-port", key.name)
    mac = derived_mac(*identity)
    if not draft.mac_owners(mac):
        return mac
    salts = count(1)
    while draft.mac_owners(mac):
        mac = derived_mac(*identity, next(salts))
    return mac
