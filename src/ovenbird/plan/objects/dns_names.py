"""The names of internal DNS, and the networks that resolve them. Pure."""

from collections import defaultdict
from collections.abc import Mapping

from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import port_address6
from ovenbird.plan.objects.load_balancers import own_addresses


def named_networks(view: InventoryView, router: str) -> list[Declared]:
    """Return a router's networks that have a domain, by name. The list is empty unless they are several."""
    return view.memoized(_named_networks, router)


def _named_networks(view: InventoryView, router: str) -> list[Declared]:
    found = [each for each in view.networks_of(router) if isinstance(each.spec, Network) and each.spec.domain]
    return found if len(found) > 1 else []


def shared_name_count(network: Key, view: InventoryView) -> int:
    """Return the number of names behind a router if this network has the row with all of them, and otherwise 0."""
    spec = view.spec(Network, network.name)
    networks = named_networks(view, spec.router) if spec and spec.router and spec.domain else []
    return sum(len(view.users(each.key)) for each in networks) if networks and networks[0].key == network else 0


def names_in(networks: list[Declared], view: InventoryView) -> Mapping[str, list[Declared]]:
    """Return the full names in networks that have a domain, each with the ports and load balancers that have it."""
    owners = defaultdict[str, list[Declared]](list)
    for network in networks:
        assert isinstance(network.spec, Network)
        for named in filter(None, map(view.get, sorted(view.users(network.key)))):
            owners[f"{named.name}.{network.spec.domain}"].append(named)
    return owners


def addresses_of(named: Declared, view: InventoryView) -> tuple[str, ...]:
    """Return the addresses to which the name of a port or of an internal load balancer resolves."""
    if isinstance(named.spec, LoadBalancer):
        return own_addresses(named)
    network = view.spec(Network, named.spec.network) if isinstance(named.spec, Port) else None
    return tuple(filter(None, (named.assigned.address, port_address6(named, network)))) if network else ()
