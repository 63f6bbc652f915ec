"""Addresses that wander between workloads: a port of type "virtual", and what port security lets its holders do.

ovn-controller sees a holder announce the address, binds the virtual port to that host, and routers then send to the MAC
of the holder's port (ovn-nb(5), Logical_Switch_Port.type). Frames for a MAC of the address's own are not bound so: OVN
hands them to all holders, of which one listens.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects import Declared, Key, Port
from ovenbird.plan.declared.inventory import InventoryView


def holder_keys(declared: Declared | None) -> Iterator[Key]:
    """Yield the ports that may hold a port's address."""
    if declared is not None and isinstance(declared.spec, Port):
        yield from (Key("Port", name) for name in declared.spec.holders)


def virtual_columns(declared: Declared, spec: Port) -> dict[str, Any]:
    """Return what makes a switch port one without a workload of its own."""
    return {
        "type": "virtual",
        # Not a MAC of its own: frames for it would be led to this port, behind which nobody is.
        "addresses": frozenset((f"{derived_mac('virtual', declared.name)} {declared.assigned.address}",)),
        "options": {"virtual-ip": declared.assigned.address, "virtual-parents": ",".join(spec.holders)},
    }


def held_addresses(port: Key, inventory: InventoryView) -> tuple[list[str], list[str]]:
    """Return the addresses that a port may hold beside its own, and "MAC ADDRESS" of those with a MAC of their own."""
    users = inventory.users(port)
    if not users:  # nearly all ports
        return [], []
    found = (inventory.get(user) for user in sorted(users) if user.kind == "Port")
    held = [each for each in found if each and each.assigned.address and isinstance(each.spec, Port)]
    own = [
        f"{each.assigned.mac} {each.assigned.address}" for each in held if isinstance(each.spec, Port) and each.spec.mac
    ]
    return [each.assigned.address for each in held], own
