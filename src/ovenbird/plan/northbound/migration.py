"""Keeps a migrating guest's packets from leaving with the wrong address (ADR 0042).

A distributed floating IP is translated only on its port's main chassis, which changes shortly after the guest has
arrived. Until then, the guest's packets would go to the gateway and get the router's address. A TCP peer answers those
with a reset, which is translated back and closes the connection. If they are dropped, they are sent again.
"""

from collections.abc import Iterable, Iterator

from ovenbird.model.objects.kinds import Declared, Port
from ovenbird.plan.northbound.virtual_ips import holder_keys
from ovenbird.plan.objects import names
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

_PRIORITY = 4000
"""Above the policies that reroute."""


def is_migrating(port: Declared | None) -> bool:
    """Whether a port has two hosts."""
    return port is not None and isinstance(port.spec, Port) and len(set(port.spec.hosts)) > 1


def arrival_policies(
    floating: Declared, router: Declared, port: Declared, addresses: Iterable[str], inventory: InventoryView
) -> Iterator[NbRow]:
    """Yield the routing policies of a distributed floating IP while its port, or a holder of that, is migrating."""
    if not any(map(is_migrating, (port, *map(inventory.get, holder_keys(port))))):
        return
    outward = ", ".join(f'"{each.port}"' for each in gateway_ports_of(router))
    for address in addresses:
        family = "ip6" if ":" in address else "ip4"
        match = f'{family}.src == {address} && outport == {{{outward}}} && !is_chassis_resident("{port.name}")'
        yield NbRow(
            "Logical_Router_Policy",
            row_uuid("Logical_Router_Policy", f"{floating.key} arrival {family}"),
            {"priority": _PRIORITY, "match": match, "action": "drop", "external_ids": {OWNER: str(floating.key)}},
            floating.key,
            Parent("Logical_Router", names.logical_router(router.name), "policies"),
        )
