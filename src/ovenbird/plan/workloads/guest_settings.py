"""Warns about running guests that keep earlier settings from DHCP and router advertisements. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.errors import Problem
from ovenbird.model.problems import first_few
from ovenbird.plan.northbound.network import DHCP_LEASE_S, Advertised, advertised
from ovenbird.plan.objects.change import Admission
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.port_settings import ports_in
from ovenbird.plan.workloads.inventory import Kind, WorkloadInventory

_LABELS = {
    "server_id": "the DHCP server",
    "router": "the gateway",
    "mtu": "the MTU",
    "netmask": "the prefix length",
    "domain_name": "the domain",
    "dns_server": "the DNS servers",
    "prefix": "the IPv6 prefix",
}
"""An option without a label is shown by its name in OVN."""
_IGNORED4 = frozenset(("server_mac", "lease_time"))
_IGNORED6 = frozenset(
    ("server_id", "dhcpv6_stateless", "address_mode", "send_periodic", "max_interval", "mtu", "rdnss")
)
"""Guests follow the next advertisement, or another option says the same."""
_RENEWAL = f"renew their DHCP leases, which can otherwise take {DHCP_LEASE_S // 7200} hours"
_BY_HAND = "configure them by hand, because DHCP will not"
_RESTART = "restart their interfaces, because OVN never withdraws what it has advertised"


@dataclass(frozen=True, slots=True, kw_only=True)
class Outdated:
    """Settings of a network that its running guests keep."""

    network: str
    settings: str
    remedy: str
    ports: frozenset[str]


def outdated_settings(admission: Admission, old: InventoryView, underlay_mtu: int) -> Iterator[Outdated]:
    """Yield what a change makes outdated, whether or not a guest is running."""
    new, context = admission.view, CompileContext(underlay_mtu=underlay_mtu)
    if new is None:
        return
    updated = [change.key for change in admission.effective if change.action == "update"]
    networks = {key.name for key in updated if key.kind == "Network"}
    networks |= {each.name for key in updated if key.kind == "Router" for each in new.networks_of(key.name)}
    for name in sorted(networks):
        before, after = (advertised(name, view, context) for view in (old, new))
        for settings, remedy in _kept(before, after) if before and after else ():
            yield Outdated(network=name, settings=settings, remedy=remedy, ports=frozenset(ports_in(name, old)))


def _kept(before: Advertised, after: Advertised) -> Iterator[tuple[str, str]]:
    """Yield the old settings of each IP version, and how to replace them."""
    has_dhcp = "server_id" in before.ipv4 and "server_id" in after.ipv4
    options = {*before.ipv4, *(after.ipv4 if has_dhcp else ())} - _IGNORED4
    if settings := _differences(before.ipv4, after.ipv4, options):
        yield settings, _RENEWAL if has_dhcp else _BY_HAND
    if settings := _differences(before.ipv6, after.ipv6, before.ipv6.keys() - _IGNORED6):
        yield settings, _RESTART


def guest_warnings(outdated: Iterable[Outdated], running: WorkloadInventory) -> Iterator[Problem]:
    """Yield a warning for the outdated settings that a running guest has. `port attach` has warnings of its own."""
    in_use = {one.port for one in running.workloads() if one.kind is Kind.GUEST}
    for each in outdated:
        if guests := each.ports & in_use:
            message = f"the running guests of {first_few(sorted(guests))} keep {each.settings}"
            yield Problem(message=message, kind="Network", name=each.network, hint=each.remedy)


def _differences(before: Mapping[str, str], after: Mapping[str, str], options: set[str]) -> str:
    values = ((option, *(each.get(option, "none").strip('{"}') for each in (before, after))) for option in options)
    return "; ".join(sorted(f"{_LABELS.get(option, option)} {a} (now {b})" for option, a, b in values if a != b))
