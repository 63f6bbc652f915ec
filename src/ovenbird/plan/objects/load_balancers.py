"""Which network and router a load balancer is on, and the source addresses of its health checks. Pure.

Each network with targets has one such address, which all load balancers share. ovn-controller sends the probes and
receives the responses itself, so it must be otherwise unused (ovn-nb(5), Load_Balancer.ip_port_mappings).
"""

from collections.abc import Iterable, Iterator
from ipaddress import ip_address

from ovenbird.model.addresses import Range, format_address, parse_address, parse_subnet
from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port, Router
from ovenbird.plan.objects.index_terms import probe_sources, target_ports
from ovenbird.plan.objects.inventory import Draft, InventoryView
from ovenbird.plan.objects.reachability import router_between


def is_internal(spec: LoadBalancer, view: InventoryView) -> bool:
    """Whether a load balancer has its address in a Network instead of an ExternalNetwork."""
    return view.spec(Network, spec.network) is not None


def address_space(spec: LoadBalancer, view: InventoryView) -> Key:
    """Return the Network or ExternalNetwork of a load balancer's address."""
    return Key("Network" if is_internal(spec, view) else "ExternalNetwork", spec.network)


def router_to_target(spec: LoadBalancer, target: str, view: InventoryView) -> str | None:
    """Return the router that connects a load balancer's network to a port, if there is one."""
    own = view.spec(Network, spec.network)
    if own is None:
        return router_between(spec.network, target, view)
    port = view.spec(Port, target)
    network = view.spec(Network, port.network) if port else None
    return own.router if network and network.router == own.router and view.spec(Router, own.router) else None


def router_of_balancer(spec: LoadBalancer, view: InventoryView) -> str | None:
    """Return the router of a load balancer's first target that its network is connected to."""
    return next(filter(None, (router_to_target(spec, port, view) for port in target_ports(spec))), None)


def external_balancers_of(port: str, view: InventoryView) -> list[Key]:
    """Return the load balancers that have a port as a target and need its replies at a gateway, sorted by name."""
    users = sorted(user for user in view.users(Key("Port", port)) if user.kind == "LoadBalancer")
    return [user for user in users if (spec := view.spec(LoadBalancer, user.name)) and not is_internal(spec, view)]


def balancers_in(network: Key, view: InventoryView) -> list[Declared]:
    """Return the load balancers that have their address in a network, sorted by name."""
    users = sorted(user for user in view.users(network) if user.kind == "LoadBalancer")
    return [declared for user in users if (declared := view.get(user))]


def balancers_at(network: Key, address: str, view: InventoryView) -> dict[Key, LoadBalancer]:
    """Return the load balancers that serve an address of a network. Others only send health checks from it."""
    balancers = {}
    for owner in sorted(view.address_owners(network, int(ip_address(address)))):
        declared = view.get(owner)
        spec = declared.spec if declared else None
        if (
            declared
            and isinstance(spec, LoadBalancer)
            and spec.network == network.name
            and address in own_addresses(declared)
        ):
            balancers[owner] = spec
    return balancers


def own_addresses(balancer: Declared) -> tuple[str, ...]:
    """Return a load balancer's IPv4 address and, if it has one, its IPv6 address."""
    assert isinstance(balancer.spec, LoadBalancer)
    return tuple(filter(None, (balancer.assigned.address, balancer.spec.address6)))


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
