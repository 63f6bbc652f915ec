"""How virtual IPs relate to their holders, to security groups and to load balancers. Pure.

ACLs filter by logical port, and the packets of a virtual IP use the port of its holder. The groups of the virtual port
itself therefore filter nothing; they only decide which `from_groups` and `to_groups` match its address.
"""

from collections.abc import Iterator, Mapping

from ovenbird.model.objects.kinds import Key, Network, Port
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of


def groups_by_holder(spec: Port, network: Network, view: InventoryView) -> dict[str, tuple[str, ...]]:
    """Return the security groups of each holder of a virtual IP."""
    holders = ((name, view.spec(Port, name)) for name in spec.holders)
    return {name: groups_of(port, network) if port and port.network == spec.network else () for name, port in holders}


def common_groups(spec: Port, network: Network, view: InventoryView) -> tuple[str, ...]:
    """Return the security groups that all holders of a virtual IP have."""
    first, *others = groups_by_holder(spec, network, view).values()
    return tuple(group for group in first if all(group in other for other in others))


def peer_groups(spec: Port, network: Network, view: InventoryView) -> tuple[str, ...]:
    """Return the security groups that have a port's addresses as members."""
    if spec.holders and spec.security_groups is None:
        return common_groups(spec, network, view)
    return groups_of(spec, network)


def current_holder(name: str, spec: Port, announced: Mapping[str, str]) -> str:
    """Return the port that holds a virtual IP, or "". `announced` maps virtual IPs to the holders that OVN has bound.

    A secondary address needs no announcement, because only one port can have it.
    """
    if len(spec.holders) == 1:
        return spec.holders[0]
    return holder if (holder := announced.get(name, "")) in spec.holders else ""


def virtual_ips_of(port: Key, view: InventoryView) -> Iterator[Key]:
    """Yield the virtual IPs that a port may hold."""
    users = (user for user in view.users(port) if user.kind == "Port")
    return (user for user in users if (spec := view.spec(Port, user.name)) and spec.holders)


def balancers_of(port: Key, view: InventoryView) -> Iterator[Key]:
    """Yield the load balancers whose target is a port, or a virtual IP that it may hold."""
    for target in (port, *virtual_ips_of(port, view)):
        yield from (user for user in view.users(target) if user.kind == "LoadBalancer")


def ports_in_group(group: Key, view: InventoryView) -> Iterator[Key]:
    """Yield the ports that name a security group, and all ports of the networks that have it as a default."""
    for user in view.users(group):
        if user.kind == "Port":
            yield user
        elif user.kind == "Network":
            yield from (port for port in view.users(user) if port.kind == "Port")


def balancers_in_group(group: Key, view: InventoryView) -> set[Key]:
    """Return the load balancers that may have a target which a security group filters."""
    return {balancer for port in ports_in_group(group, view) for balancer in balancers_of(port, view)}
