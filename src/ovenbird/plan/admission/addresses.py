"""Admission checks for IP and MAC addresses: inside their subnet, usable, and unique.

Each check records its problems in `Findings` and changes nothing.
"""

from dataclasses import dataclass

from ovenbird.model.addresses import Subnet, format_address, parse_address
from ovenbird.model.objects.kinds import Declared, Key, Port
from ovenbird.plan.admission.findings import FieldRef, Findings
from ovenbird.plan.objects.index_terms import claimed_mac
from ovenbird.plan.objects.inventory import InventoryView


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressChecks:
    """Checks IP and MAC addresses."""

    view: InventoryView
    found: Findings

    def check(
        self,
        declared: Declared,
        space: Key,
        subnet: Subnet,
        path: tuple[str | int, ...],
        *,
        shared_with: frozenset[str] = frozenset(),
        address: str | None = None,
    ) -> None:
        """Check an object's address in a network. Objects of the kinds in `shared_with` may share the address.

        `address` defaults to the object's first assigned address.
        """
        address = declared.assigned.address if address is None else address
        if not address:
            return
        place = FieldRef(declared.key, path)
        if self.check_usable(address, subnet, str(space), place, FieldRef(space, ("cidr",))):
            self.check_unused(declared.key, parse_address(address), place, space, shared_with=shared_with)

    def check_usable(self, address: str, subnet: Subnet, owner: str, *places: FieldRef) -> bool:
        """Check that an address is a usable host address of the subnet, and return whether it is."""
        number = parse_address(address)
        if subnet.first <= number <= subnet.last:
            return True
        if number not in subnet:
            message = f"{address} is outside {owner} ({subnet})"
        else:
            what = "network" if number == subnet.base else "broadcast"
            message = f"{address} is the {what} address of {subnet}"
        usable = f"{format_address(subnet.first)}-{format_address(subnet.last)}"
        self.found.problem(message, *places, hint=f"choose an address in {usable}")
        return False

    def check_unused(
        self,
        key: Key,
        number: int,
        place: FieldRef,
        space: Key | None = None,
        *,
        shared_with: frozenset[str] = frozenset(),
    ) -> None:
        """Check that no earlier object uses an address. Without `space`, it is the gateway of the network `key`."""
        claimants = self.view.address_owners(space or key, number)
        owners = {owner for owner in claimants if owner == key or owner.kind not in shared_with}
        if len(owners) < 2 or (first := self.found.earliest(owners)) == key:
            return
        address = format_address(number)
        if space is None:
            message = f"gateway {address} is already used by {first}{self.found.line_note(first)}"
        elif first == space:
            message = f"{address} is the gateway address of {first}"
        else:
            message = f"{address} is already used by {first}{self.found.line_note(first)}"
        is_allocated = space is not None and "outgoing" not in place.path
        hint = "choose another address" + (", or omit it to have a free one allocated" if is_allocated else "")
        self.found.problem(message, place, FieldRef(space or key), hint=hint)

    def check_mac(self, declared: Declared) -> None:
        """Check that no earlier object uses the object's MAC address."""
        mac = claimed_mac(declared)
        owners = (
            frozenset(each for each in self.view.mac_owners(mac) if self._would_collide(declared, each)) if mac else ()
        )
        if len(owners) > 1 and (first := self.found.earliest(owners)) != declared.key:
            message = f"MAC address {mac} is already used by {first}{self.found.line_note(first)}"
            hint = "MAC addresses must be unique in the cluster; omit it to have one generated"
            self.found.problem(message, FieldRef(declared.key, ("mac",)), hint=hint)

    def _would_collide(self, declared: Declared, other: Key) -> bool:
        """Whether two objects would conflict if they had the same MAC address.

        Virtual IPs in different networks do not, because VRRP reuses MAC addresses (RFC 5798 section 7.3).
        """
        mine, its = declared.spec, self.view.spec(Port, other.name) if other.kind == "Port" else None
        if not isinstance(mine, Port) or its is None or not mine.holders or not its.holders:
            return True
        return mine.network == its.network
