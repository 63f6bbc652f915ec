"""Keeps declared objects off the addresses and VLANs that the hosts themselves use. Pure.

Only external networks and VLAN networks reach the wire. Any other network may reuse a host's address.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.addresses import format_address, parse_address, parse_subnet
from ovenbird.model.cluster import Cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Host, Key, Network, Port
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.index_terms import probe_sources, references
from ovenbird.plan.objects.inventory import Draft, InventoryView


@dataclass(frozen=True, slots=True)
class HostAddress:
    """What an address is used for."""

    description: str
    is_in_tunnel_network: bool = False


HostAddresses = Mapping[int, HostAddress]


def host_addresses(cluster: Cluster, documents: Iterable[Document] = ()) -> HostAddresses:
    """Return the addresses that the cluster's machines have, and those that the documents would give them."""
    hosts = [(host.name, host.address, host.tunnel_address) for host in cluster.hosts]
    hosts += [
        (document.name, document.spec.address, document.spec.tunnel_address)
        for document in documents
        if document.kind == "Host" and isinstance(document.spec, Host)
    ]
    uses = {
        cluster.address: HostAddress("the virtual IP of the databases"),
        cluster.witness: HostAddress("the witness"),
    }
    for name, address, tunnel_address in hosts:
        uses[tunnel_address] = HostAddress(f"the tunnel address of {name}", is_in_tunnel_network=True)
        uses[address] = HostAddress(f"the address of {name}")
    return {parse_address(address): use for address, use in uses.items() if address}


def physical_network(key: Key, view: InventoryView) -> ExternalNetwork | Network | None:
    """Return the spec of an external network or a VLAN network; None for any other object."""
    declared = view.get(key)
    if declared and isinstance(declared.spec, ExternalNetwork | Network) and declared.spec.physnet is not None:
        return declared.spec
    return None


def reserve_host_addresses(draft: Draft, keys: Iterable[Key], addresses: HostAddresses) -> None:
    """Exclude the hosts' addresses from the allocation for these objects."""
    networks = set[Key]()
    for declared in filter(None, map(draft.get, keys)) if addresses else ():
        networks.update(_networks_allocated_from(declared))
    for key in networks:
        if network := physical_network(key, draft):
            subnet = parse_subnet(network.cidr)
            for address in filter(subnet.__contains__, addresses):
                draft.reserve(key, address)


def _networks_allocated_from(declared: Declared) -> Iterator[Key]:
    if isinstance(declared.spec, Port):
        yield Key("Network", declared.spec.network)
    else:
        yield from (key for key in references(declared) if key.kind in ("ExternalNetwork", "Network"))
        yield from (Key("Network", name) for name in probe_sources(declared))


def answering_objects(network: Key, address: int, view: InventoryView) -> list[Key]:
    """Return the objects for which OVN answers at an address on the wire. A host may well be the upstream router."""
    spec = physical_network(network, view)
    if spec is None:
        return []
    has_router_port = isinstance(spec, Network) and spec.router is not None
    return sorted(owner for owner in view.address_owners(network, address) if owner != network or has_router_port)


def check_new_host_addresses(
    base: InventoryView, view: InventoryView, changing: Mapping[Key, Document], found: Findings
) -> None:
    """Reject a host's new address if a declared object has it."""
    for key, field, address in _new_host_addresses(base, changing):
        networks = (declared.key for kind in ("ExternalNetwork", "Network") for declared in view.of_kind(kind).values())
        for network in networks:
            for owner in answering_objects(network, address, view)[:1]:
                message = f"{format_address(address)} is already used by {owner} in {network}"
                hint = f"give the host another address, or first set another one in {owner}"
                found.problem(message, FieldRef(key, (field,)), hint=hint)


def _new_host_addresses(base: InventoryView, changing: Mapping[Key, Document]) -> Iterator[tuple[Key, str, int]]:
    for key, document in changing.items():
        if key.kind != "Host" or not isinstance(document.spec, Host):
            continue
        before = base.spec(Host, key.name)
        known = (before.address, before.tunnel_address) if before else ()
        for field, address in (("address", document.spec.address), ("tunnel_address", document.spec.tunnel_address)):
            if address and address not in known:
                yield key, field, parse_address(address)
