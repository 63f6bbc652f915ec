"""Allocates the source addresses of load balancer health checks, one in each network that has targets. Pure.

ovn-controller sends the probes and receives the responses itself, so the address must be in the target's network and
must be otherwise unused (ovn-nb(5), Load_Balancer.ip_port_mappings). All load balancers share this address.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ovenbird.model.addresses import Range, format_address, parse_address, parse_subnet
from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port
from ovenbird.plan.objects.index_terms import probe_sources, target_ports
from ovenbird.plan.objects.inventory import Draft, InventoryView


def retained_probe_sources(old: Declared | None, spec: LoadBalancer, view: InventoryView) -> tuple[str, ...]:
    """Return a load balancer's assignment for each network of its targets, keeping addresses that are still valid."""
    had = probe_sources(old) if old is not None else {}
    return tuple(f"{name} {_if_still_valid(had.get(name, ''), name, view)}" for name in _probed_networks(spec, view))


def lacks_addresses(others: tuple[str, ...]) -> bool:
    """Whether any of an object's additional addresses still has to be allocated."""
    return any(not each or each.endswith(" ") for each in others)


def allocate_probe_sources(declared: Declared, draft: Draft) -> tuple[str, ...]:
    """Return a load balancer's assignments, with a source address for each network that has one available."""
    found = []
    for name, address in probe_sources(declared).items():
        others = (draft.get(key) for key in draft.probing_balancers(Key("Network", name)))
        shared = next((there for other in others if other and (there := probe_sources(other).get(name))), "")
        found.append(f"{name} {address or shared or _lowest_free(name, draft)}")
    return tuple(found)


def balancers_to_reassign(base: InventoryView, draft: Draft, changing: Iterable[Key]) -> Iterator[Key]:
    """Yield the load balancers with a target that moved to another network or whose network changed its subnet."""
    for key in changing:
        old, new = base.get(key), draft.get(key)
        match (old.spec if old else None, new.spec if new else None):
            case (Port(network=before), Port(network=after)) if before != after:
                users = draft.users(key)
            case (Network(cidr=before), Network(cidr=after)) if before != after:
                users = draft.probing_balancers(key)
            case _:
                continue
        yield from (user for user in users if user.kind == "LoadBalancer")


def _probed_networks(spec: LoadBalancer, view: InventoryView) -> tuple[str, ...]:
    ports = (view.spec(Port, name) for name in target_ports(spec)) if spec.health_check is not None else ()
    return tuple(dict.fromkeys(port.network for port in ports if port is not None))


def _if_still_valid(address: str, name: str, view: InventoryView) -> str:
    network = view.spec(Network, name)
    if not address or network is None:
        return ""
    subnet = parse_subnet(network.cidr)
    if not subnet.first <= parse_address(address) <= subnet.last:
        return ""
    owners = view.address_owners(Key("Network", name), parse_address(address))
    return address if all(owner.kind == "LoadBalancer" for owner in owners) else ""


def _lowest_free(name: str, draft: Draft) -> str:
    network = draft.spec(Network, name)
    if network is None:
        return ""
    subnet = parse_subnet(network.cidr)
    free = draft.lowest_free(Key("Network", name), (Range(subnet.first, subnet.last),))
    return "" if free is None else format_address(free)
