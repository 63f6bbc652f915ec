"""Warns about changes that running workloads do not follow as their operator expects. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.addresses import geneve_mtu
from ovenbird.model.errors import Problem
from ovenbird.model.objects.kinds import Network, Port
from ovenbird.model.problems import first_few
from ovenbird.plan.northbound.dhcp import DHCP_LEASE_S
from ovenbird.plan.northbound.network import Advertised, advertised
from ovenbird.plan.objects.change import Admission, new_underlay_mtu
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.mtu import CompileContext
from ovenbird.plan.objects.port_settings import ports_in
from ovenbird.plan.objects.reachability import groups_of
from ovenbird.plan.workloads.inventory import Kind, WorkloadInventory


def newly_tracked(admission: Admission, old: InventoryView) -> dict[str, str]:
    """Return the existing ports that get the first security groups of their network, each with that network."""
    new, candidates = admission.view, list[str]()
    if new is None:
        return {}
    for change in admission.effective:
        before, after = change.old and change.old.spec, change.new and change.new.spec
        if isinstance(before, Port) and isinstance(after, Port):
            candidates.append(change.key.name)
        elif isinstance(before, Network) and isinstance(after, Network):
            candidates += ports_in(change.key.name, old) if after.security_groups and not before.security_groups else ()
    networks = {
        port: spec.network
        for port in candidates
        if (spec := old.spec(Port, port)) and _has_groups(port, new) and not _has_groups(port, old)
    }
    untracked = {network for network in set(networks.values()) if not _is_tracked(network, old)}
    return {port: network for port, network in networks.items() if network in untracked}


def tracking_warnings(ports: Mapping[str, str], running: WorkloadInventory) -> Iterator[Problem]:
    """Yield a warning for each network in which ports from `newly_tracked` have a running workload.

    The network had no connection tracking before.
    OVN cannot know who opened their connections, and treats the next packet of each as its first. Accepting such
    packets would accept any packet, and tracking all networks would break asymmetric routing (ADR 0032).
    """
    affected: dict[str, set[str]] = {}
    for workload in running.workloads():
        if workload.port in ports:
            affected.setdefault(ports[workload.port], set()).add(workload.port)
    for network, names in sorted(affected.items()):
        yield Problem(
            message=f"running connections of {first_few(sorted(names))} can stall: the network gets its first security "
            "group, so OVN has not tracked who opened them, and drops inbound packets that no 'in' rule allows until "
            "the workload sends one",
            kind="Network",
            name=network,
            hint="reconnect those that stall; see `ovenbird docs security-groups#established-connections`",
        )


def _is_tracked(name: str, view: InventoryView) -> bool:
    network = view.spec(Network, name)
    if network and network.router and view.load_balancers_of(network.router):
        return True
    return any(_has_groups(port, view) for port in ports_in(name, view))


def _has_groups(port: str, view: InventoryView) -> bool:
    spec = view.spec(Port, port)
    network = view.spec(Network, spec.network) if spec else None
    return bool(spec and network and groups_of(spec, network))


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
_IGNORED4 = frozenset(("server_mac", "lease_time", "classless_static_route"))
_IGNORED6 = frozenset(
    ("server_id", "dhcpv6_stateless", "address_mode", "send_periodic", "max_interval", "mtu", "rdnss")
)
"""Guests follow the next advertisement, or another option says the same."""
_RENEWAL = f"renew their DHCP leases, which can otherwise take {DHCP_LEASE_S // 7200} hours; restart containers"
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
    new_context = CompileContext(underlay_mtu=new_underlay_mtu(admission.effective, underlay_mtu))
    if new_context.underlay_mtu != underlay_mtu:
        networks |= old.of_kind("Network").keys()
    for name in sorted(networks):
        before, after = advertised(name, old, context), advertised(name, new, new_context)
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


def foreign_mtu_warnings(underlay_mtu: int, running: WorkloadInventory) -> Iterator[Problem]:
    """Yield a warning about the guests of other systems, for a change that lowers `underlay_mtu` to this."""
    if ports := sorted({one.port for one in running.workloads() if one.kind is Kind.FOREIGN and not one.physnets}):
        yield Problem(
            message=f"the running guests of {first_few(ports)} belong to another system, and keep their MTU",
            hint=f"set the MTU of its tunneled networks to {geneve_mtu(underlay_mtu)} or less, and renew their leases",
        )


def _differences(before: Mapping[str, str], after: Mapping[str, str], options: set[str]) -> str:
    values = ((option, *(each.get(option, "none").strip('{"}') for each in (before, after))) for option in options)
    return "; ".join(sorted(f"{_LABELS.get(option, option)} {a} (now {b})" for option, a, b in values if a != b))
