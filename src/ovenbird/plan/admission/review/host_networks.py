"""Concerns about objects that share an address, a subnet or a VLAN with the hosts. Pure."""

from collections.abc import Iterator

from ovenbird.model.addresses import format_address, parse_subnet
from ovenbird.model.objects.kinds import Declared, ExternalNetwork, Key, Network, Port
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.host_addresses import answering_objects, physical_network
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.index_terms import ADDRESS, claims_of

_OWN_SEGMENT = "use a VLAN and a subnet that the hosts do not use"


def address_of_host(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse an object that would answer for the address of a host."""
    if not site.host_addresses:
        return
    if isinstance(declared.spec, Port) and not physical_network(Key("Network", declared.spec.network), site.view):
        return
    for term in claims_of(declared):
        match term:
            case (index, Key() as network, int() as address) if index == ADDRESS and address in site.host_addresses:
                if declared.key in answering_objects(network, address, site.view):
                    field = "gateway" if network == declared.key else "address"
                    yield Concern(
                        rule="host.address_taken",
                        message=f"{format_address(address)} is {site.host_addresses[address].description}",
                        places=(FieldRef(declared.key, (field,)), FieldRef(network)),
                        hint=f"set another '{field}', or the host will lose traffic",
                        is_refused=True,
                    )


def network_of_hosts(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn about workloads in a network of the hosts, and about routers in their tunnel network.

    An external network may contain the hosts' management addresses, as it does on hosts with one NIC.
    """
    spec = physical_network(declared.key, site.view)
    if spec is None:
        return
    subnet = parse_subnet(spec.cidr)
    shared = [
        f"{format_address(address)}, {use.description}"
        for address, use in sorted(site.host_addresses.items())
        if address in subnet and (use.is_in_tunnel_network or isinstance(spec, Network))
    ]
    if shared:
        message, field = f"{subnet} contains {shared[0]}", "cidr"
    elif not isinstance(spec, ExternalNetwork) and (user := site.host_vlans.get(f"{spec.physnet}:{spec.vlan or 0}")):
        message, field = f"{spec.segment} is that of {user}", "vlan" if spec.vlan else "untagged"
    else:
        return
    yield Concern(
        rule="host.shared_network",
        message=f"{message}, so workloads could reach the hosts there and forge tunnel packets",
        places=(FieldRef(declared.key, (field,)),),
        hint=_OWN_SEGMENT,
    )
