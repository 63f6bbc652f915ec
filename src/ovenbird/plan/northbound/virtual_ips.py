"""Virtual IPs: a port of type "virtual", and the port security entries of its holders.

When ovn-controller sees a holder announce the address, it binds the virtual port to that host, and routers then send to
the MAC address of the holder's port (ovn-nb(5), Logical_Switch_Port.type). If the virtual IP has its own MAC address,
frames for it do not follow the binding: OVN delivers them to all holders, and only the current one accepts them.
"""

from collections.abc import Iterator
from typing import Any

from ovenbird.model.addresses import derived_mac
from ovenbird.model.objects.kinds import Declared, Key, Port
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.virtual_ips import virtual_ips_of


def holder_keys(declared: Declared | None) -> Iterator[Key]:
    """Yield the ports that may hold a virtual IP."""
    if declared is not None and isinstance(declared.spec, Port):
        yield from (Key("Port", name) for name in declared.spec.holders)


def virtual_columns(declared: Declared, spec: Port) -> dict[str, Any]:
    """Return the columns that make a switch port a virtual port."""
    return {
        "type": "virtual",
        # Do not use the virtual IP's own MAC address: its frames would be sent to this port, which has no workload.
        "addresses": frozenset((f"{derived_mac('virtual', declared.name)} {declared.assigned.address}",)),
        "options": {"virtual-ip": declared.assigned.address, "virtual-parents": ",".join(spec.holders)},
    }


def held_addresses(port: Key, inventory: InventoryView) -> tuple[list[str], list[str]]:
    """Return the virtual IPs that a port may hold, and "MAC ADDRESS" for those that have their own MAC address."""
    if not inventory.users(port):  # true for nearly all ports
        return [], []
    found = map(inventory.get, sorted(virtual_ips_of(port, inventory)))
    held = [each for each in found if each and each.assigned.address and isinstance(each.spec, Port)]
    own = [
        f"{each.assigned.mac} {each.assigned.address}" for each in held if isinstance(each.spec, Port) and each.spec.mac
    ]
    return [each.assigned.address for each in held], own
