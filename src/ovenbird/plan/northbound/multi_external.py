"""Routers with several external networks: which one has the default route, and how replies use the right one.

A floating IP on an additional network is translated only at that network's gateway port. The workload's packets would
follow the default route to another gateway port, which does not know the connection. A routing policy therefore
reroutes packets that are headed for the default gateway port to the upstream router of the floating IP's network. Other
traffic is not affected.

NAT rows do not set `gateway_port`, because ovn-northd finds the port by the subnet of the external address. Adding a
second gateway port therefore leaves the rows of the first unchanged.
"""

from __future__ import annotations

from collections.abc import Iterator

from ovenbird.model.objects.kinds import Declared, ExternalNetwork, FloatingIP, Router
from ovenbird.plan.objects import names
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

_REROUTE_PRIORITY = 1000
"""Priority of the routing policy."""


def default_network(spec: Router, inventory: InventoryView, *, ipv6: bool = False) -> str | None:
    """Return the network of the default route: the router's first external network that has an upstream router."""
    for gateway_port in spec.externals:
        external = inventory.spec(ExternalNetwork, gateway_port.network)
        if external is not None and (external.gateway6 if ipv6 else external.gateway):
            return gateway_port.network
    return None


def reroute_policy(
    declared: Declared, spec: FloatingIP, router: Declared, inside: str, inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the routing policy for a floating IP whose network does not have the default route.

    `inside` is the address of its port.
    """
    external = inventory.spec(ExternalNetwork, spec.network)
    if not isinstance(router.spec, Router) or not router.spec.further or external is None or not external.gateway:
        return
    default = default_network(router.spec, inventory)
    if default is None or default == spec.network:
        return
    yield NbRow(
        "Logical_Router_Policy",
        row_uuid("Logical_Router_Policy", f"{declared.key}"),
        {
            "priority": _REROUTE_PRIORITY,
            "match": f'ip4.src == {inside} && outport == "{names.router_port(router.name, default)}"',
            "action": "reroute",
            "nexthops": frozenset((external.gateway,)),
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        Parent("Logical_Router", names.logical_router(router.name), "policies"),
    )
