"""Which parts of a cluster are unsafe as they are built, even while everything works. Pure.

| rule | finds | |
|---|---|---|
| database.single | one central host: its loss stops every change | warning |
| database.even | two or four central hosts: they survive no more failures than one fewer | unsafe for two |
| database.dead_member | a database counts a member that never comes back: fewer others may fail | unsafe |
| gateway.none | a router leads to a physical network that no gateway has an uplink to | unsafe |
| gateway.single | only one gateway has an uplink to it: nobody stands by | unsafe |
| gateway.drained | there are others, but they are drained: nobody stands by | unsafe |
| gateway.unprobed | its external network names no upstream router, so nobody asks for it | warning |
| gateway.unknown_chassis | a list of gateways names a chassis that SB does not know | unsafe |
| gateway.unmapped | a gateway of a router's list has no bridge for the physical network | unsafe |
| gateway.encapsulation | gateways of one list have no kind of tunnel in common | unsafe |
| gateway.not_one_l2 | gateways see different hardware addresses of one upstream router | warning |
| floating_ip.no_uplink | a distributed floating IP's workload is on a host without an uplink there | unsafe |
| network.unfit_host | a workload in a VLAN's network is on a host without the uplink that it takes | unsafe |
| certificate.* | a host's certificate cannot be used, has ended, ends soon or is not its own | unsafe |
| authority.single | one central host alone has the key that certifies hosts | warning |
| access.shared | every host may write everything still: a central host keeps the cluster from the next step | warning |
| access.other_address | a central host comes to others from an address that they do not let in | unsafe |
| access.open_port | ports for central hosts alone are open to others | unsafe |
| loop.two_localnets | a switch has two ways to physical networks (localnet or l2gateway ports) | unsafe |
| loop.one_bridge | a chassis maps two physical networks to one bridge | unsafe |
| obsolete.redirect_chassis | a router port has `options:redirect-chassis`, which OVN ignores | unsafe |
| obsolete.both_forms | a router port has gateway_chassis and ha_chassis_group: OVN ignores the first | unsafe |
| obsolete.pinned | a router with `options:chassis` has a port with a list of gateways: it is left out | unsafe |

What is not known makes no finding. This module must never judge what is broken now: see `ovenbird.plan.health.assessment`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from shlex import quote

from ovenbird.model.cluster import Access, Cluster, Role
from ovenbird.model.facts import AccessReport, CertificateReport
from ovenbird.model.objects import ExternalNetwork, FloatingIP, Router
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.declared.names import vlan_physnet
from ovenbird.plan.declared.reachability import attachment_blocker
from ovenbird.plan.declared.rows import VACANT
from ovenbird.plan.health.certificates import certificate_problems
from ovenbird.plan.health.observation import DatabaseView
from ovenbird.plan.operations.rbac import access_blockers


class Severity(Enum):
    """How bad a finding is."""

    UNSAFE = "unsafe"
    """The next failure, or a usual one, hurts."""
    WARNING = "warning"
    """Worth knowing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One thing that is unsafe, and why."""

    severity: Severity
    rule: str
    subject: str
    message: str
    hint: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChassisView:
    """A chassis as SB has it."""

    name: str
    mappings: Mapping[str, str]
    """physnet -> bridge (`ovn-bridge-mappings`)."""
    encapsulations: frozenset[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayPort:
    """A router port in NB that gateways carry, or should; anybody's."""

    name: str
    router: str
    listed: tuple[str, ...] = ()
    """Chassis of its list, whichever form that has."""
    physnets: frozenset[str] = frozenset()
    """Physical networks that its switch has a localnet port to."""
    has_group: bool = False
    has_gateway_chassis: bool = False
    redirect_chassis: str = ""
    pinned_to: str = ""
    """`options:chassis` of its router."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchView:
    """A switch in NB with the physical networks of its localnet and l2gateway ports; anybody's."""

    name: str
    physnets: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    """What is known; None: could not be asked."""

    cluster: Cluster
    inventory: InventoryView
    chassis: Mapping[str, ChassisView] | None = None
    ports: tuple[GatewayPort, ...] | None = None
    switches: tuple[SwitchView, ...] | None = None
    databases: tuple[DatabaseView, ...] = ()
    """With the members that they have by their own lists, where those are known."""
    drained: frozenset[str] = frozenset()
    """Gateways that are to carry nothing."""
    places: Mapping[str, str] | None = None
    """Port -> host that its workload is attached on."""
    certificates: Mapping[str, CertificateReport] = field(default_factory=dict)
    """By host, as its agent last told."""
    at_s: float = 0.0
    """Unix seconds."""
    access: Mapping[str, AccessReport | None] = field(default_factory=dict)
    """By central host, where hosts have rights of their own; None: it was not heard."""
    next_hops: Mapping[str, Mapping[str, str]] | None = None
    """ExternalNetwork -> gateway -> hardware address of the upstream router as seen from there."""


def findings(topology: Topology) -> tuple[Finding, ...]:
    """Return everything that is unsafe, worst first."""
    found = [finding for rule in RULES for finding in rule(topology)]
    return tuple(sorted(found, key=lambda one: (one.severity is not Severity.UNSAFE, one.rule, one.subject)))


def _unsafe(rule: str, subject: str, message: str, hint: str = "") -> Finding:
    return Finding(severity=Severity.UNSAFE, rule=rule, subject=subject, message=message, hint=hint)


def _warning(rule: str, subject: str, message: str, hint: str = "") -> Finding:
    return Finding(severity=Severity.WARNING, rule=rule, subject=subject, message=message, hint=hint)


def database_rules(topology: Topology) -> Iterator[Finding]:
    """Judge how many central hosts there are."""
    count = len(topology.cluster.centrals)
    names = ", ".join(host.name for host in topology.cluster.centrals)
    if count == 1:
        message = f"{names} alone keeps the databases: without it nothing can be changed"
        wanted = "a second host" if topology.cluster.is_active_backup else "3 hosts"
        yield _warning("database.single", names, message, f"give the role central to {wanted}")
    elif topology.cluster.is_active_backup:
        return
    elif count == 2:
        message = f"{names}: both are needed for every write, so the loss of either stops all changes"
        yield _unsafe("database.even", "databases", message, "give the role central to 3 hosts, or to 1")
    elif count % 2 == 0:
        message = f"{count} central hosts survive no more failures than {count - 1} would"
        yield _warning("database.even", "databases", message, f"{count - 1} or {count + 1} of them")


def member_rules(topology: Topology) -> Iterator[Finding]:
    """Judge whom the databases count for their majority."""
    for view in topology.databases:
        if view.stale_members:
            names = ", ".join(one.host for one in view.stale_members)
            message = (
                f"it counts {len(view.voters)} members, so that {view.quorum} must live; of them {names} "
                "is gone for good, or no central host of this cluster"
            )
            hint = f"`ovenbird host list` shows them, `ovenbird host remove {view.stale_members[0].host}` takes it off"
            yield _unsafe("database.dead_member", view.name, message, hint)


def gateway_rules(topology: Topology) -> Iterator[Finding]:
    """Judge how many gateways each physical network has that routers lead to."""
    used: dict[str, list[str]] = {}
    for name, declared in sorted(topology.inventory.of_kind("Router").items()):
        spec = declared.spec
        for network in (leg.network for leg in spec.externals) if isinstance(spec, Router) else ():
            external = topology.inventory.spec(ExternalNetwork, network)
            if external is None:
                continue
            used.setdefault(external.physnet, []).append(name)
            if external.gateway is None:
                message = f"Router/{name} leads to it, and it has no 'gateway': nobody asks whether gateways reach it"
                yield _warning("gateway.unprobed", f"ExternalNetwork/{network}", message, "declare its upstream router")
    for physnet, routers in used.items():
        hosts = [
            host.name for host in topology.cluster.hosts if Role.GATEWAY in host.roles and physnet in host.physnets
        ]
        shown = f"{len(routers)} router(s) lead there, {routers[0]} for one"
        hint = "give two hosts or more the role gateway and an uplink to it"
        if not hosts:
            yield _unsafe("gateway.none", physnet, f"no gateway has an uplink to {physnet}: {shown}", hint)
        elif len(hosts) == 1:
            message = f"only {hosts[0]} has an uplink to {physnet}: nobody stands by; {shown}"
            yield _unsafe("gateway.single", physnet, message, hint)
        elif len(ready := [name for name in hosts if name not in topology.drained]) < 2:
            drained = ", ".join(name for name in hosts if name in topology.drained)
            message = f"{drained} drained, so that {'only ' + ready[0] if ready else 'nobody'} is left; {shown}"
            yield _unsafe("gateway.drained", physnet, message, f"`ovenbird gateway undrain {drained.split(', ')[0]}`")


def gateway_list_rules(topology: Topology) -> Iterator[Finding]:
    """Judge the lists of gateways in NB, ours and foreign ones."""
    chassis = topology.chassis
    for port in topology.ports or ():
        subject = f"{port.router} ({port.name})"
        known = [chassis[name] for name in port.listed if name in chassis] if chassis is not None else []
        if chassis is not None:
            for name in port.listed:
                if name not in chassis and name != VACANT:
                    message = f"its list of gateways names {name}, which is no chassis in SB"
                    hint = f"there are: {', '.join(sorted(chassis)) or 'none'}"
                    yield _unsafe("gateway.unknown_chassis", subject, message, hint)
        for one in known:
            for physnet in sorted(port.physnets - one.mappings.keys()):
                message = f"{one.name} is in its list of gateways, and has no bridge for {physnet}: it would drop all"
                yield _unsafe("gateway.unmapped", subject, message, "ovn-bridge-mappings of that host")
        if len(known) > 1 and not frozenset.intersection(*(one.encapsulations for one in known)):
            kinds = ", ".join(f"{one.name} {'/'.join(sorted(one.encapsulations)) or 'none'}" for one in known)
            message = f"its gateways have no kind of tunnel in common ({kinds}): OVN steers to one kind only"
            yield _unsafe("gateway.encapsulation", subject, message, "ovn-encap-type of those hosts")


def obsolete_rules(topology: Topology) -> Iterator[Finding]:
    """Judge router ports whose gateways are said in a way that OVN ignores."""
    for port in topology.ports or ():
        subject, name = f"{port.router} ({port.name})", quote(port.name)
        if port.redirect_chassis:
            message = f"options:redirect-chassis={port.redirect_chassis} has had no meaning since OVN 20.12"
            if not port.listed:
                message += ": nothing carries this port"
            instead = "" if port.listed else f"lrp-set-gateway-chassis {name} {quote(port.redirect_chassis)} -- "
            hint = f"ovn-nbctl {instead}remove Logical_Router_Port {name} options redirect-chassis"
            yield _unsafe("obsolete.redirect_chassis", subject, message, hint)
        if port.has_group and port.has_gateway_chassis:
            message = "it has gateway_chassis and ha_chassis_group: OVN follows the group and ignores the other"
            yield _unsafe("obsolete.both_forms", subject, message, f"ovn-nbctl clear lrp {name} gateway_chassis")
        if port.pinned_to and port.listed:
            message = (
                f"its router has options:chassis={port.pinned_to}: ovn-northd leaves a port with a list of gateways out"
            )
            yield _unsafe("obsolete.pinned", subject, message, "either pin the router, or give the port a list")


def wiring_rules(topology: Topology) -> Iterator[Finding]:
    """Judge where physical networks meet."""
    for switch in topology.switches or ():
        if len(switch.physnets) > 1:
            ways = ", ".join(switch.physnets)
            message = f"it has localnet or l2gateway ports to {ways}: if those meet elsewhere, frames loop"
            yield _unsafe("loop.two_localnets", switch.name, message, "one such port per switch")
    for one in (topology.chassis or {}).values():
        by_bridge: dict[str, list[str]] = {}
        own = {vlan_physnet(physnet) for physnet in one.mappings}
        for physnet, bridge in sorted(one.mappings.items()):
            if physnet not in own:
                by_bridge.setdefault(bridge, []).append(physnet)
        for bridge, physnets in by_bridge.items():
            if len(physnets) > 1:
                message = f"{' and '.join(physnets)} are both mapped to {bridge}: their switches are joined there"
                yield _unsafe("loop.one_bridge", one.name, message, "a bridge for each physical network")
    for network, seen in sorted((topology.next_hops or {}).items()):
        if len(set(seen.values())) > 1:
            told = ", ".join(f"{gateway} sees {mac}" for gateway, mac in sorted(seen.items()))
            message = f"gateways see different upstream routers at the same address: {told}"
            hint = "gateways of one physical network must be on one layer 2: an address moves between them"
            yield _warning("gateway.not_one_l2", f"ExternalNetwork/{network}", message, hint)


def floating_ip_rules(topology: Topology) -> Iterator[Finding]:
    """Judge where workloads with distributed floating IPs are."""
    for name, declared in sorted(topology.inventory.of_kind("FloatingIP").items()):
        spec = declared.spec
        if not isinstance(spec, FloatingIP) or not spec.distributed:
            continue
        external = topology.inventory.spec(ExternalNetwork, spec.network)
        host = topology.cluster.host((topology.places or {}).get(spec.port, ""))
        if external is not None and host is not None and external.physnet not in host.physnets:
            message = (
                f"it is distributed, but Port/{spec.port} is on {host.name}, without an uplink to {external.physnet}"
            )
            hint = f"give {host.name} an uplink, or set 'distributed: false'"
            yield _unsafe("floating_ip.no_uplink", f"FloatingIP/{name}", message, hint)


def vlan_rules(topology: Topology) -> Iterator[Finding]:
    """Judge where workloads of networks are that a physical network carries."""
    for port, node in sorted((topology.places or {}).items()):
        host = topology.cluster.host(node)
        if host is not None and (reason := attachment_blocker(host, port, topology.inventory)):
            message = f"it is on {host.name}, and {reason[0]}; {reason[1]}"
            yield _unsafe("network.unfit_host", f"Port/{port}", message, "move the workload to another host")


def certificate_rules(topology: Topology) -> Iterator[Finding]:
    """Judge the hosts' certificates, and who could make new ones."""
    cluster = topology.cluster
    for found in certificate_problems(topology.certificates, topology.at_s, "" if cluster.declared else cluster.tls):
        yield _unsafe(*found)
    told = {host.name: topology.certificates.get(host.name) for host in cluster.centrals}
    signing = [name for name, one in told.items() if one is not None and one.signs]
    if len(told) > 1 and None not in told.values() and len(signing) == 1:
        message = f"{signing[0]} alone has the key that certifies hosts: without it none can join, or be renewed"
        others = ", ".join(name for name in told if name not in signing)
        yield _warning("authority.single", signing[0], message, f"see the agents' logs on {others}: they fetch it")


def access_rules(topology: Topology) -> Iterator[Finding]:
    """Judge whether hosts write only what is theirs, and nobody else writes."""
    if plain := ", ".join(topology.cluster.unencrypted):
        message = f"databases of {plain} still speak plain TCP: whoever reaches them can change everything"
        hint = "`ovenbird cert encrypt` on a central host goes on with them"
        yield _unsafe("encryption.unfinished", topology.cluster.name, message, hint)
    why = ", ".join(access_blockers(topology.cluster.access, topology.access))
    if why and topology.cluster.access is not Access.BY_ROLE:
        message = f"every host may write to all databases still, because {why}"
        hint = (
            "upgrade Ovenbird on all central hosts, and let them reach each other at TCP 6641 to 6645 and 6660 to 6664"
        )
        yield _warning("access.shared", topology.cluster.name, message, hint)
    for name, told in sorted(topology.access.items()):
        if told is not None and told.access is Access.BY_ROLE and told.unreached:
            message = (
                f"{name} does not reach {', '.join(told.unreached)}: central hosts let in declared addresses alone"
            )
            hint = f"on {name}, give the route to it that source address: `ip route change ... src`"
            yield _unsafe("access.other_address", name, message, hint)
        if told is not None and told.trouble:
            message = f"hosts that are not central may be able to write everything at {name}: {told.trouble}"
            yield _unsafe(
                "access.open_port", name, message, f"`nft list ruleset` on {name} must work; its agent tries on"
            )


RULES: tuple[Callable[[Topology], Iterator[Finding]], ...] = (
    database_rules,
    member_rules,
    gateway_rules,
    gateway_list_rules,
    obsolete_rules,
    wiring_rules,
    floating_ip_rules,
    vlan_rules,
    certificate_rules,
    access_rules,
)
