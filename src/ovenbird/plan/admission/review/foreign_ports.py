"""The addresses that other systems' ports have in declared networks. Pure."""

from collections.abc import Iterator

from ovenbird.model.addresses import format_address
from ovenbird.model.objects.kinds import Declared, Key, Network
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.index_terms import ADDRESS, MAC, claims_of, references


def address_of_foreign_port(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse an object that has the IP or MAC address of another system's port in the same network."""
    if not site.foreign or (isinstance(declared.spec, Network) and not declared.spec.router):
        return  # without a router, nothing of Ovenbird's has the gateway address
    for term in claims_of(declared):
        match term:
            case (index, Key() as network, int() as address) if index == ADDRESS:
                is_upstream = network == declared.key and network.kind == "ExternalNetwork"
                if not is_upstream and (port := site.foreign.get(network, {}).get(address)):
                    field = "gateway" if network == declared.key else "address"
                    yield _taken(declared, field, format_address(address), port, network)
            case (index, str() as mac) if index == MAC:
                for network in references(declared):
                    if port := site.foreign.get(network, {}).get(mac):
                        yield _taken(declared, "mac", mac, port, network)


def _taken(declared: Declared, field: str, address: str, port: str, network: Key) -> Concern:
    return Concern(
        rule="foreign.address_taken",
        message=f"{address} is used in {network} by the port {port}, which Ovenbird does not manage",
        places=(FieldRef(declared.key, (field,)),),
        hint=f"set another '{field}', or first remove that port",
        is_refused=True,
    )
