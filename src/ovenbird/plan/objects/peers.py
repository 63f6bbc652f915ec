"""Where the addresses of a security group's members identify them, for `from_groups` and `to_groups`. Pure.

An address is unique only within a scope: behind one router, or in one network without a router. In another scope, it
identifies a member only if no other network has the same prefix, and if the member can send from it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from ovenbird.model.objects.kinds import ExternalNetwork, Key, Network, Router, SecurityGroup
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import is_bridged


@dataclass(frozen=True, slots=True, kw_only=True)
class Spread:
    """Where the members of a security group are. It is empty for a group that no rule relates to a group."""

    group: str
    networks: Mapping[str, Key] = field(default_factory=dict)
    """Each network that has members, with its scope."""
    scopes: frozenset[Key] = frozenset()
    entrances: tuple[tuple[Key, str, str], ...] = ()
    """Of a peer: the gateway ports of its scopes, each as the scope, the UUID of its logical router, and its name."""

    @property
    def is_split(self) -> bool:
        """Whether the group needs another port group for each scope."""
        return len(self.scopes) > 1

    def name_in(self, scope: Key) -> str:
        """Return the name of the port group that has the members in a scope."""
        return names.scoped_group_name(self.group, scope) if self.is_split else names.port_group_name(self.group)


def spread_of(group: str, view: InventoryView) -> Spread:
    """Return where the members of a group are."""
    return view.memoized(_spread, group)


def _spread(view: InventoryView, group: str) -> Spread:
    spec, is_peer = view.spec(SecurityGroup, group), bool(view.groups_with_peer(group))
    if spec is None or not (is_peer or spec.referenced_groups):
        return Spread(group=group)
    networks = {
        key.name: Key("Router", network.router) if network.router else key
        for key in sorted(view.networks_with_group(group))
        if (network := view.spec(Network, key.name))
    }
    scopes = frozenset(networks.values())
    entrances = (each for scope in sorted(scopes) if is_peer for each in _entrances(scope, view))
    return Spread(group=group, networks=networks, scopes=scopes, entrances=tuple(entrances))


def _entrances(scope: Key, view: InventoryView) -> Iterator[tuple[Key, str, str]]:
    """Yield the gateway ports of a scope, unless it is bridged: then its own workloads' packets arrive there too."""
    router = view.get(scope)
    if router and isinstance(router.spec, Router) and not is_bridged(router.spec):
        ports = (each for each in gateway_ports_of(router) if view.spec(ExternalNetwork, each.network))
        yield from ((scope, each.logical_router, each.port) for each in ports if each.address)


def prefixes_of(group: str, view: InventoryView, *, ipv6: bool) -> dict[str, bool]:
    """Return the prefixes in which a group has members, and whether each identifies them in all scopes."""
    shared = view.memoized(_shared_prefixes, ipv6)
    networks = filter(None, (view.spec(Network, name) for name in spread_of(group, view).networks))
    return {
        prefix: prefix not in shared and _can_send_from(network, prefix, view, ipv6=ipv6)
        for network in networks
        if (prefix := network.cidr6 if ipv6 else network.cidr)
    }


def _shared_prefixes(view: InventoryView, ipv6: bool) -> frozenset[str]:
    """Return the prefixes of all networks that overlap another one."""
    specs = (each.spec for kind in ("Network", "ExternalNetwork") for each in view.of_kind(kind).values())
    texts = (spec.cidr6 if ipv6 else spec.cidr for spec in specs if isinstance(spec, Network | ExternalNetwork))
    prefixes = sorted(((ip_network(text), text) for text in texts if text), key=lambda each: each[0])
    shared = set[str]()
    widest: tuple[IPv4Network | IPv6Network, str] | None = None
    for prefix, text in prefixes:
        if widest and prefix.network_address in widest[0]:
            shared |= {widest[1], text}
        else:
            widest = prefix, text
    return frozenset(shared)


def _can_send_from(network: Network, prefix: str, view: InventoryView, *, ipv6: bool) -> bool:
    """Whether the packets of a network can reach another scope with their own source addresses."""
    if network.router and view.memoized(_passes_addresses, (network.router, ipv6)):
        return True
    if network.physnet and not network.router:  # a physical router may serve it
        return True
    own = ip_network(prefix)
    return any(own.overlaps(routed) for routed in view.memoized(_behind_workloads, ipv6))


def _passes_addresses(view: InventoryView, which: tuple[str, bool]) -> bool:
    """Whether packets of one IP version can leave a router untranslated: at a gateway port, or through a workload."""
    name, ipv6 = which
    router = view.spec(Router, name)
    if router is None:
        return False
    is_translated = all(each.snat6 if ipv6 else each.snat for each in router.externals)
    return not is_translated or any(_routes_to_workloads(name, router, view, ipv6=ipv6))


def _behind_workloads(view: InventoryView, ipv6: bool) -> tuple[IPv4Network | IPv6Network, ...]:
    """Return the prefixes that any router reaches through a workload, such as a firewall of an isolated network."""
    routers = ((name, each.spec) for name, each in view.of_kind("Router").items() if isinstance(each.spec, Router))
    routed = (prefix for name, router in routers for prefix in _routes_to_workloads(name, router, view, ipv6=ipv6))
    return tuple(prefix for prefix in routed if prefix.prefixlen)


def _routes_to_workloads(
    name: str, router: Router, view: InventoryView, *, ipv6: bool
) -> Iterator[IPv4Network | IPv6Network]:
    specs = (each.spec for each in view.networks_of(name) if router.routes)
    texts = (spec.cidr6 if ipv6 else spec.cidr for spec in specs if isinstance(spec, Network))
    inside = [ip_network(text) for text in texts if text]
    return (ip_network(route.to) for route in router.routes if any(ip_address(route.via) in each for each in inside))
