"""Admission checks for workloads that are directly on a physical network. They record their problems in `Findings`."""

from collections.abc import Collection, Iterator

from ovenbird.model.addresses import is_outside_ranges, parse_address
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key, Network, Port, Router
from ovenbird.plan.admission.allocation import pool_of
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import ports_in


def check_untagged_networks(view: InventoryView, changing: Collection[Key], found: Findings) -> None:
    """Check the addresses in each untagged network that a change may affect."""
    physnets = {physnet for key in changing if (declared := view.get(key)) for physnet in _physnets(declared, view)}
    for physnet in sorted(physnets):
        there = sorted(view.networks_on(physnet, None))
        externals = {key: spec for key in there if (spec := view.spec(ExternalNetwork, key.name))}
        for network in (key for key in there if key.kind == "Network"):
            for port in sorted(ports_in(network.name, view)):
                _check_port(Key("Port", port), network, externals, view, found)


def _physnets(declared: Declared, view: InventoryView) -> Iterator[str]:
    """Yield the physical networks on which an object has untagged addresses."""
    networks: list[Network | ExternalNetwork | None] = []
    match declared.spec:
        case Port(network=name):
            networks = [view.spec(Network, name)]
        case Router() as router:  # only a router may have addresses outside the pool
            networks = [view.spec(ExternalNetwork, each.network) for each in router.externals]
        case Network() | ExternalNetwork() as network:
            networks = [network]
    return (each.physnet for each in networks if each and each.physnet and each.vlan is None)


def _check_port(
    key: Key, network: Key, externals: dict[Key, ExternalNetwork], view: InventoryView, found: Findings
) -> None:
    spec, place = view.spec(Port, key.name), FieldRef(key, ("address",))
    if spec is None or spec.address is None:
        message = f"needs an 'address', because {network} is untagged and other machines have addresses there"
        found.problem(message, place, FieldRef(network, ("untagged",)), hint="choose one that is free on that network")
        return
    number = parse_address(spec.address)
    for space, external in externals.items():
        if owner := min(view.address_owners(space, number), default=None):
            message = f"{spec.address} is used by both {key} and {owner}, which are on the same physical network"
            found.problem(message, place, FieldRef(owner), FieldRef(network), hint="choose another address")
        elif not is_outside_ranges(pool_of(external), number):
            message = f"{spec.address} of {key} is in the pool of {space}, which is on the same physical network"
            hint = f"choose an address outside the pool, or narrow the 'pool' of {space}"
            found.problem(message, place, FieldRef(space, ("pool",)), FieldRef(network), hint=hint)
