"""Which gateway ports translate the prefix of a static route, and to which address. Pure."""

from ipaddress import ip_address, ip_network

from ovenbird.model.objects.kinds import ExternalNetwork, Network, Route, Router, RouterExternal
from ovenbird.plan.objects.inventory import InventoryView


def source_translation(router: str, spec: Router, address: str, view: InventoryView) -> dict[str, str]:
    """Return how a router translates its network that contains `address`.

    The keys are the ExternalNetworks in which it does. The value is the outgoing address, or "" for the router's own.
    """
    if ":" in address:
        return {each.network: "" for each in spec.externals if each.snat6}
    chosen = ((each, _outgoing_address(router, each, address, view)) for each in spec.externals)
    return {each.network: outgoing for each, outgoing in chosen if outgoing or each.snat}


def route_translation(router: str, spec: Router, route: Route, view: InventoryView) -> dict[str, str]:
    """Like `source_translation`, for the prefix of a route with `snat: true`.

    The prefix follows the network of its next hop. If that is translated nowhere, the prefix is translated everywhere.
    """
    return source_translation(router, spec, route.via, view) or {
        each.network: ""
        for each in spec.externals
        if (external := view.spec(ExternalNetwork, each.network)) and (external.cidr6 or not route.is_ipv6)
    }


def _outgoing_address(router: str, external: RouterExternal, address: str, view: InventoryView) -> str:
    for outgoing in external.outgoing:
        for name in outgoing.networks:
            network = view.spec(Network, name)
            if network and network.router == router and ip_address(address) in ip_network(network.cidr):
                return outgoing.address
    return ""
