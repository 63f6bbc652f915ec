"""Health rules for external addresses, based on the gateways' address conflict probes. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from ovenbird.model.cluster import Role
from ovenbird.model.objects.kinds import Declared, FloatingIP, Key, LoadBalancer
from ovenbird.model.problems import first_few
from ovenbird.model.reports.address_conflicts import AddressConflict
from ovenbird.model.reports.facts import HostFacts, State
from ovenbird.plan.objects.gateway_ports import gateway_ports_of
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import addresses6_of
from ovenbird.plan.objects.names import localnet_port
from ovenbird.plan.status.observation import Report, Snapshot
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S, Reason, Remedy, degraded, unknown
from ovenbird.plan.status.rule import Rule


def address_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the external addresses for conflicts."""
    duplicates: dict[str, dict[str, AddressConflict]] = {}
    for host, report in sorted(snapshot.reports.items()):
        for conflict in report.facts.addresses.conflicts if report.facts.addresses else ():
            if conflict.other_mac == conflict.mac:
                duplicates.setdefault(conflict.port, {}).setdefault(host, conflict)
            else:
                yield _conflict(snapshot, host, conflict)
        yield from _unchecked(host, report)
    for by_host in duplicates.values():
        yield _duplicate(snapshot, by_host)


def _conflict(snapshot: Snapshot, host: str, conflict: AddressConflict) -> Reason:
    owner = snapshot.address_owners.get((conflict.localnet, conflict.address))
    message = (
        f"address conflict: another machine ({conflict.other_mac}) is using {conflict.address} of "
        f"{owner or f'router port {conflict.port}'} on {_segment(conflict)}, detected by {host}"
    )
    hint = (
        f"find {conflict.other_mac} in the switches' MAC tables and remove the address from that machine, or give "
        f"{owner or 'the router'} another address"
    )
    for member in snapshot.hosts:
        if conflict.address in (member.address, member.endpoint):
            hint = f"{conflict.address} belongs to the host {member.name}: give {owner or 'the router'} another address"
    return degraded(Rule.ADDRESS_CONFLICT, owner or conflict.address, message, Remedy(hint))


def _duplicate(snapshot: Snapshot, by_host: Mapping[str, AddressConflict]) -> Reason:
    host, conflict = next(iter(by_host.items()))
    router = snapshot.address_owners.get((conflict.localnet, conflict.mac))
    what = f"{conflict.address} ({conflict.mac}) of {router or f'router port {conflict.port}'} on {_segment(conflict)}"
    if len(by_host) > 1:
        message = f"gateways {' and '.join(by_host)} are active at the same time for {what}"
        hint = "check the tunnels between these gateways and their connections to SB"
        silent = []
    else:
        gateways = (each for each in snapshot.hosts if Role.GATEWAY in each.roles and conflict.physnet in each.uplinks)
        silent = [each.name for each in gateways if each.name not in snapshot.reports]
        suspects = (
            f"{first_few(silent)}, whose agent is not reporting" if silent else "a removed, replaced or cloned host"
        )
        message = f"a second gateway besides {host} is active for {what}"
        hint = (
            f"it may be {suspects}; find the switch port other than {host}'s that learns {conflict.mac}, "
            "and disconnect that machine or stop its Open vSwitch"
        )
    return degraded(Rule.ADDRESS_DUPLICATE_GATEWAY, router or conflict.port, message, Remedy(hint)).explained_by(
        *by_host, *silent
    )


def _unchecked(host: str, report: Report) -> Iterator[Reason]:
    """Yield missing evidence, unless the gateway's health check already names a fault there."""
    findings = report.facts.fitness.by_physnet()
    for physnet, unchecked in sorted(report.facts.addresses.unchecked.items()) if report.facts.addresses else ():
        is_explained = any(each.state is State.BAD for each in findings.get(physnet, {}).values())
        if not is_explained and report.elapsed_s(unchecked.since_s) > UNKNOWN_GRACE_S:
            message = f"{host} does not check for address conflicts on physical network {physnet}: {unchecked.why}"
            yield unknown(Rule.ADDRESS_UNCHECKED, host, message, Remedy(f"see the agent's log on {host}"))


def _segment(conflict: AddressConflict) -> str:
    return f"physical network {conflict.physnet}" + (f", VLAN {conflict.vlan}" if conflict.vlan else "")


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
