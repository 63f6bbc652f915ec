"""Maps the address conflicts that gateways report to the declared objects that own the addresses. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, LoadBalancer
from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import addresses6_of
from ovenbird.plan.objects.names import localnet_port


def address_owners(view: InventoryView, reports: Iterable[HostFacts]) -> dict[tuple[str, str], str]:
    """Map (localnet port, IP address or router MAC address) to Kind/name for each reported conflict."""
    conflicts = [each for facts in reports if facts.addresses for each in facts.addresses.conflicts]
    if not conflicts:
        return {}
    networks = {localnet_port(name): Key("ExternalNetwork", name) for name in view.of_kind("ExternalNetwork")}
    wanted = {(each.localnet, address) for each in conflicts for address in (each.address, each.mac)}
    return {
        (localnet, address): str(user)
        for localnet in networks.keys() & {each.localnet for each in conflicts}
        for user in view.users(networks[localnet])
        if (declared := view.get(user)) is not None
        for address in _addresses(declared, networks[localnet].name, view)
        if (localnet, address) in wanted
    }


def _addresses(declared: Declared, network: str, view: InventoryView) -> list[str]:
    if isinstance(declared.spec, FloatingIP | LoadBalancer):
        return [declared.assigned.address, declared.spec.address6 or ""]
    ports = [port for port in gateway_ports_of(declared) if port.network == network]
    return [*(port.address for port in ports), *(port.mac for port in ports), *addresses6_of(declared, view)]
