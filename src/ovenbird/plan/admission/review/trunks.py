"""What a port in a VLAN trunk cannot do, because it has no interface of its own. Pure."""

from collections import Counter
from collections.abc import Iterator

from ovenbird.model.objects.kinds import Declared, Key, Network, Port, Router
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.layouts.trunks import trunk_ports
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.port_settings import next_hop_ports


def trunk_concerns(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse the migration of a trunk on older OVN, and an ECMP next hop in a trunk."""
    spec, view = declared.spec, site.view
    if not isinstance(spec, Port):
        return
    if spec.parent:
        network = view.spec(Network, spec.network)
        router = Key("Router", network.router) if network and network.router else None
        if router and declared.key in view.memoized(_trunk_hops, router):
            yield _unprobed(declared.key, FieldRef(declared.key, ("parent",)))
    if len(set(spec.hosts)) > 1 and not site.capabilities.migrates_trunks and trunk_ports(view, declared.key):
        yield Concern(
            rule="trunk.migration",
            message="before OVN 25.03, both hosts claim the ports in a trunk during the live migration of its guest",
            places=(FieldRef(declared.key, ("hosts",)),),
            hint="stop the guest and start it on the other host, or upgrade OVN",
            is_refused=True,
        )


def next_hops_in_trunks(declared: Declared, site: Site) -> Iterator[Concern]:
    """Refuse a router's ECMP routes through a port in a trunk."""
    for port in sorted(site.view.memoized(_trunk_hops, declared.key)):
        yield _unprobed(port, FieldRef(declared.key, ("routes",)))


def _trunk_hops(view: InventoryView, router: Key) -> frozenset[Key]:
    """Return the ports in trunks that are one of several next hops of a prefix."""
    routes = spec.routes if (spec := view.spec(Router, router.name)) else ()
    counts = Counter(route.to for route in routes)
    if not (shared := [route for route in routes if counts[route.to] > 1]):
        return frozenset()
    hops = next_hop_ports(shared, (each.key for each in view.networks_of(router.name)), view)
    return frozenset(hop for hop in hops if (port := view.spec(Port, hop.name)) and port.parent)


def _unprobed(port: Key, place: FieldRef) -> Concern:
    return Concern(
        rule="trunk.next_hop",
        message=f"{port} is in a trunk and cannot be probed, so it cannot be one of several next hops of a prefix",
        places=(place,),
        hint="give the guest an interface of its own in that network",
        is_refused=True,
    )
