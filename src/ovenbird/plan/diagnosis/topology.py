"""Finds single points of failure and misconfiguration, even while everything works (`ovenbird check`). Pure.

| rule | finds | severity |
|---|---|---|
| database.single | one central host: its failure blocks all changes | warning |
| database.even | two or four central hosts, which tolerate no more failures than one fewer | unsafe for two |
| database.dead_member | a database counts a permanently lost member, so it tolerates fewer failures | unsafe |
| gateway.none | a router uses a physical network to which no gateway has an uplink | unsafe |
| gateway.single | only one gateway has an uplink to it, so there is no standby | unsafe |
| gateway.drained | the other gateways are drained, so there is no standby | unsafe |
| gateway.unprobed | a router's external network has no upstream router to probe | warning |
| gateway.unknown_chassis | a gateway list names a chassis that is not in SB | unsafe |
| gateway.unmapped | a gateway in a router's list has no bridge mapping for the physical network | unsafe |
| gateway.encapsulation | the gateways in one list have no encapsulation type in common | unsafe |
| gateway.not_one_l2 | gateways see different MAC addresses for one upstream router | warning |
| floating_ip.no_uplink | a distributed floating IP's workload is on a host without the uplink | unsafe |
| network.unfit_host | a workload in a VLAN network is on a host without the required uplink | unsafe |
| certificate.* | a host's certificate is unusable, expired, about to expire or another host's | unsafe |
| authority.single | only one central host has the CA key | warning |
| access.shared | all hosts still have full write access, because a central host blocks the migration | warning |
| access.other_address | a central host connects to the others from an address that they do not allow | unsafe |
| access.open_port | ports that are reserved for central hosts are open to others | unsafe |
| loop.two_localnets | a switch has two localnet or l2gateway ports | unsafe |
| loop.one_bridge | a chassis maps two physical networks to one bridge | unsafe |
| obsolete.redirect_chassis | a router port has `options:redirect-chassis`, which OVN ignores | unsafe |
| obsolete.both_forms | a router port has gateway_chassis and ha_chassis_group: OVN ignores the first | unsafe |
| obsolete.pinned | a router with `options:chassis` has a port with a gateway list, which OVN skips | unsafe |

Unknown state produces no finding. Current failures do not belong here: see `ovenbird.plan.status.assessment`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field
from enum import Enum
from shlex import quote

from ovenbird.model.cluster import Access, Cluster, Role
from ovenbird.model.objects.kinds import ExternalNetwork, FloatingIP, Router
from ovenbird.model.reports.facts import AccessReport, CertificateReport
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.names import vlan_physnet
from ovenbird.plan.objects.reachability import attachment_blocker, workload_ports
from ovenbird.plan.objects.rows import VACANT
from ovenbird.plan.operations.rbac import access_blockers
from ovenbird.plan.status.certificates import certificate_problems
from ovenbird.plan.status.observation import DatabaseView
from ovenbird.plan.status.reason import Finding, Remedy, Repair
from ovenbird.plan.status.rules.databases import stale_member_remedy


class Severity(Enum):
    """The severity of a finding."""

    UNSAFE = "unsafe"
    """The next failure, or a common one, causes an outage."""
    WARNING = "warning"
    """Worth knowing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Weakness(Finding):
    """A single point of failure or a misconfiguration."""

    severity: Severity
    subject: str
    repair: Repair | None = None
    """Set if the hint has one command that removes the weakness."""

    def to_json(self) -> dict[str, object]:
        """Return the finding as the API and the CLI show it."""
        return {
            "severity": self.severity.value,
            "rule": self.rule,
            "subject": self.subject,
            "message": self.message,
            "hint": self.hint,
            "repair": asdict(self.repair) if self.repair else None,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class ChassisView:
    """A chassis in SB."""

    name: str
    mappings: Mapping[str, str]
    """physnet -> bridge (`ovn-bridge-mappings`)."""
    encapsulations: frozenset[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayPort:
    """A gateway port in NB, whether Ovenbird's or foreign."""

    name: str
    router: str
    listed: tuple[str, ...] = ()
    """The chassis in its gateway_chassis or ha_chassis_group."""
    physnets: frozenset[str] = frozenset()
    """Physical networks that its switch has a localnet port to."""
    has_group: bool = False
    group: str = ""
    """The name of its HA chassis group."""
    has_gateway_chassis: bool = False
    redirect_chassis: str = ""
    pinned_to: str = ""
    """`options:chassis` of its router."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchView:
    """Any switch in NB, with the physical networks of its localnet and l2gateway ports."""

    name: str
    physnets: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Topology:
    """The input of the checks; None where the query failed."""

    cluster: Cluster
    inventory: InventoryView
    chassis: Mapping[str, ChassisView] | None = None
    ports: tuple[GatewayPort, ...] | None = None
    switches: tuple[SwitchView, ...] | None = None
    databases: tuple[DatabaseView, ...] = ()
    """Including their Raft configurations, where those are known."""
    drained: frozenset[str] = frozenset()
    """Gateways that an operator has drained."""
    places: Mapping[str, str] | None = None
    """Port -> host that its workload is attached on."""
    certificates: Mapping[str, CertificateReport] = field(default_factory=dict)
    """By host, from its agent's last report."""
    at_s: float = 0.0
    """Unix seconds."""
    access: Mapping[str, AccessReport | None] = field(default_factory=dict)
    """By central host, if hosts have individual permissions; None: it has not reported."""
    next_hops: Mapping[str, Mapping[str, str]] | None = None
    """ExternalNetwork -> gateway -> MAC address of the upstream router as seen from that gateway."""


def findings(topology: Topology) -> tuple[Weakness, ...]:
    """Return all findings, worst first."""
    return worst_first(finding for rule in RULES for finding in rule(topology))


def worst_first(found: Iterable[Weakness]) -> tuple[Weakness, ...]:
    """Return findings in the order in which they are shown."""
    return tuple(sorted(found, key=lambda one: (one.severity is not Severity.UNSAFE, one.rule, one.subject)))


def unsafe(rule: str, subject: str, message: str, hint: str | Remedy = "") -> Weakness:
    """Return a finding with the severity UNSAFE."""
    return _weakness(Severity.UNSAFE, rule, subject, message, hint)


def warning(rule: str, subject: str, message: str, hint: str | Remedy = "") -> Weakness:
    """Return a finding with the severity WARNING."""
    return _weakness(Severity.WARNING, rule, subject, message, hint)


def _weakness(severity: Severity, rule: str, subject: str, message: str, hint: str | Remedy) -> Weakness:
    remedy = Remedy(hint) if isinstance(hint, str) else hint
    return Weakness(rule, message, remedy.text, severity=severity, subject=subject, repair=remedy.repair)


def database_rules(topology: Topology) -> Iterator[Weakness]:
    """Check the number of central hosts."""
    count = len(topology.cluster.centrals)
    names = ", ".join(host.name for host in topology.cluster.centrals)
    if count == 1:
        message = f"{names} is the only central host: if it fails, all changes are blocked"
        wanted = "a second host" if topology.cluster.is_active_backup else "3 hosts"
        yield warning("database.single", names, message, f"give the central role to {wanted}")
    elif topology.cluster.is_active_backup:
        return
    elif count == 2:
        message = f"{names}: every write needs both, so the failure of either blocks all changes"
        yield unsafe("database.even", "databases", message, "give the central role to 3 hosts, or to 1")
    elif count % 2 == 0:
        message = f"{count} central hosts tolerate no more failures than {count - 1}"
        yield warning("database.even", "databases", message, f"use {count - 1} or {count + 1} central hosts")


def member_rules(topology: Topology) -> Iterator[Weakness]:
    """Check for stale members that still count toward quorum."""
    for view in topology.databases:
        if view.stale_members:
            names = ", ".join(one.host for one in view.stale_members)
            message = (
                f"it has {len(view.voters)} members, so quorum needs {view.quorum}; {names} is permanently lost "
                "or not a central host of this cluster"
            )
            yield unsafe("database.dead_member", view.name, message, stale_member_remedy(view.stale_members[0]))


def gateway_rules(topology: Topology) -> Iterator[Weakness]:
    """Check the number of gateways on each physical network that routers use."""
    used: dict[str, list[str]] = {}
    for name, declared in sorted(topology.inventory.of_kind("Router").items()):
        spec = declared.spec
        for network in (port.network for port in spec.externals) if isinstance(spec, Router) else ():
            external = topology.inventory.spec(ExternalNetwork, network)
            if external is None:
                continue
            used.setdefault(external.physnet, []).append(name)
            if external.gateway is None:
                message = f"Router/{name} uses it, but it has no 'gateway', so upstream reachability is not checked"
                yield warning(
                    "gateway.unprobed", f"ExternalNetwork/{network}", message, "set 'gateway' to its upstream router"
                )
    for physnet, routers in used.items():
        hosts = [
            host.name for host in topology.cluster.hosts if Role.GATEWAY in host.roles and physnet in host.physnets
        ]
        shown = f"used by {len(routers)} router(s), such as {routers[0]}"
        hint = "give at least two hosts the gateway role and an uplink to this network"
        if not hosts:
            yield unsafe("gateway.none", physnet, f"no gateway has an uplink to {physnet}: {shown}", hint)
        elif len(hosts) == 1:
            message = f"only {hosts[0]} has an uplink to {physnet}, so there is no standby; {shown}"
            yield unsafe("gateway.single", physnet, message, hint)
        elif len(ready := [name for name in hosts if name not in topology.drained]) < 2:
            drained = [name for name in hosts if name in topology.drained]
            remaining = f"only {ready[0]}" if ready else "no gateway"
            message = f"{', '.join(drained)} drained, so {remaining} remains; {shown}"
            remedy = Remedy.ending_in("run", f"ovenbird gateway undrain {drained[0]}")
            yield unsafe("gateway.drained", physnet, message, remedy)


def gateway_list_rules(topology: Topology) -> Iterator[Weakness]:
    """Check the gateway lists in NB, including those of foreign routers."""
    chassis = topology.chassis
    for port in topology.ports or ():
        subject = f"{port.router} ({port.name})"
        known = [chassis[name] for name in port.listed if name in chassis] if chassis is not None else []
        if chassis is not None:
            for name in port.listed:
                if name not in chassis and not name.startswith(VACANT):
                    message = f"its gateway list includes {name}, which is not a chassis in SB"
                    remedy = Remedy(f"chassis in SB: {', '.join(sorted(chassis)) or 'none'}")
                    if not topology.cluster.host(name):
                        command = _removal_command(port, name, topology.cluster)
                        remedy = Remedy(f"if it is gone, run `{command}`; {remedy.text}", command)
                    yield unsafe("gateway.unknown_chassis", subject, message, remedy)
        for one in known:
            for physnet in sorted(port.physnets - one.mappings.keys()):
                message = f"its gateway {one.name} has no bridge mapping for {physnet} and would drop all traffic"
                hint = "correct ovn-bridge-mappings on that host"
                if topology.cluster.host(one.name):
                    hint = (
                        f"add {physnet} to `uplinks` of Host/{one.name}, or map it to a bridge that is not Ovenbird's"
                    )
                yield unsafe("gateway.unmapped", subject, message, hint)
        if len(known) > 1 and not frozenset.intersection(*(one.encapsulations for one in known)):
            kinds = ", ".join(f"{one.name} {'/'.join(sorted(one.encapsulations)) or 'none'}" for one in known)
            message = f"its gateways have no encapsulation type in common ({kinds}), but OVN uses only one type"
            yield unsafe("gateway.encapsulation", subject, message, "correct ovn-encap-type on those hosts")


def _nbctl(cluster: Cluster) -> str:
    """Return the command that reaches the leader of NB. An inspected OVN has a cluster without hosts."""
    return "ovenbird db exec ovn-nbctl" if cluster.hosts else "ovn-nbctl"


def _removal_command(port: GatewayPort, chassis: str, cluster: Cluster) -> str:
    """Return the command that takes a chassis out of a gateway list."""
    tool = _nbctl(cluster)
    if port.has_group:
        return f"{tool} ha-chassis-group-remove-chassis {quote(port.group)} {quote(chassis)}"
    return f"{tool} lrp-del-gateway-chassis {quote(port.name)} {quote(chassis)}"


def obsolete_rules(topology: Topology) -> Iterator[Weakness]:
    """Check for gateway settings on router ports that OVN ignores."""
    tool = _nbctl(topology.cluster)
    for port in topology.ports or ():
        subject, name = f"{port.router} ({port.name})", quote(port.name)
        if port.redirect_chassis:
            message = f"options:redirect-chassis={port.redirect_chassis} has been ignored since OVN 20.12"
            if not port.listed:
                message += ": this port has no gateway"
            instead = "" if port.listed else f"lrp-set-gateway-chassis {name} {quote(port.redirect_chassis)} -- "
            command = f"{tool} {instead}remove Logical_Router_Port {name} options redirect-chassis"
            yield unsafe("obsolete.redirect_chassis", subject, message, Remedy(command, command))
        if port.has_group and port.has_gateway_chassis:
            message = "it has both gateway_chassis and ha_chassis_group: OVN uses the group and ignores gateway_chassis"
            command = f"{tool} clear Logical_Router_Port {name} gateway_chassis"
            yield unsafe("obsolete.both_forms", subject, message, Remedy(command, command))
        if port.pinned_to and port.listed:
            message = (
                f"its router has options:chassis={port.pinned_to}, so ovn-northd skips ports that have a gateway list"
            )
            yield unsafe("obsolete.pinned", subject, message, "remove either options:chassis or the gateway list")


def wiring_rules(topology: Topology) -> Iterator[Weakness]:
    """Check for loops and mismatches where physical networks meet."""
    for switch in topology.switches or ():
        if len(switch.physnets) > 1:
            ways = ", ".join(switch.physnets)
            message = f"it has localnet or l2gateway ports to {ways}: if those are also bridged elsewhere, frames loop"
            yield unsafe("loop.two_localnets", switch.name, message, "use one such port per switch")
    for one in (topology.chassis or {}).values():
        by_bridge: dict[str, list[str]] = {}
        own = {vlan_physnet(physnet) for physnet in one.mappings}
        for physnet, bridge in sorted(one.mappings.items()):
            if physnet not in own:
                by_bridge.setdefault(bridge, []).append(physnet)
        for bridge, physnets in by_bridge.items():
            if len(physnets) > 1:
                message = f"{' and '.join(physnets)} are both mapped to {bridge}, which connects their switches"
                yield unsafe("loop.one_bridge", one.name, message, "use one bridge per physical network")
    for network, seen in sorted((topology.next_hops or {}).items()):
        if len(set(seen.values())) > 1:
            macs = ", ".join(f"{gateway} sees {mac}" for gateway, mac in sorted(seen.items()))
            message = f"gateways see different upstream routers at the same address: {macs}"
            hint = (
                "the gateways of a physical network must share one layer 2 segment, because addresses move between them"
            )
            yield warning("gateway.not_one_l2", f"ExternalNetwork/{network}", message, hint)


def floating_ip_rules(topology: Topology) -> Iterator[Weakness]:
    """Check that workloads with distributed floating IPs are on hosts with the uplink."""
    for name, declared in sorted(topology.inventory.of_kind("FloatingIP").items()):
        spec = declared.spec
        if not isinstance(spec, FloatingIP) or not spec.distributed:
            continue
        external = topology.inventory.spec(ExternalNetwork, spec.network)
        for port in workload_ports(spec.port, topology.inventory):
            host = topology.cluster.host((topology.places or {}).get(port, ""))
            if external is not None and host is not None and external.physnet not in host.physnets:
                message = (
                    f"it is distributed, but Port/{port} is on {host.name}, which has no uplink to {external.physnet}"
                )
                hint = f"give {host.name} an uplink, or set 'distributed: false'"
                yield unsafe("floating_ip.no_uplink", f"FloatingIP/{name}", message, hint)


def vlan_rules(topology: Topology) -> Iterator[Weakness]:
    """Check that workloads in VLAN networks are on hosts with the uplink."""
    for port, node in sorted((topology.places or {}).items()):
        host = topology.cluster.host(node)
        if host is not None and (reason := attachment_blocker(host, port, topology.inventory)):
            message = f"it is on {host.name}, and {reason[0]}; {reason[1]}"
            yield unsafe("network.unfit_host", f"Port/{port}", message, "move the workload to another host")


def certificate_rules(topology: Topology) -> Iterator[Weakness]:
    """Check the hosts' certificates, and that more than one host has the CA key."""
    cluster = topology.cluster
    for found in certificate_problems(topology.certificates, topology.at_s, "" if cluster.declared else cluster.tls):
        yield unsafe(*found)
    reports = {host.name: topology.certificates.get(host.name) for host in cluster.centrals}
    signing = [name for name, one in reports.items() if one is not None and one.signs]
    if len(reports) > 1 and None not in reports.values() and len(signing) == 1:
        message = f"only {signing[0]} has the CA key: if it fails, no host can join or renew its certificate"
        others = ", ".join(name for name in reports if name not in signing)
        yield warning(
            "authority.single", signing[0], message, f"see the agent logs on {others}, which should fetch the key"
        )


def access_rules(topology: Topology) -> Iterator[Weakness]:
    """Check that only hosts can write to the databases, and only their own rows."""
    if plain := ", ".join(topology.cluster.unencrypted):
        message = f"the databases on {plain} still use plain TCP: anyone who can reach them has full write access"
        remedy = Remedy.run("", "ovenbird cert encrypt", "to resume the migration")
        yield unsafe("encryption.unfinished", topology.cluster.name, message, remedy)
    for host in topology.cluster.hosts if topology.cluster.declared else ():
        if host.bgp and any(neighbor.password for neighbor in host.bgp.neighbors):
            message = f"every host and every backup has the BGP passwords of {host.name}"
            hint = f"write each to /etc/ovenbird/bgp-passwords/ADDRESS on {host.name}, then remove it from the Host"
            yield warning("access.bgp_password", host.name, message, hint)
    why = ", ".join(access_blockers(topology.cluster.access, topology.access))
    if why and topology.cluster.access is not Access.BY_ROLE:
        message = f"every host still has write access to all databases, because {why}"
        hint = "upgrade Ovenbird on all central hosts, and allow TCP ports 6641 to 6645 and 6660 to 6664 between them"
        yield warning("access.shared", topology.cluster.name, message, hint)
    for name, report in sorted(topology.access.items()):
        if report is not None and report.access is Access.BY_ROLE and report.unreached:
            message = f"{name} cannot reach {', '.join(report.unreached)}: central hosts accept only declared addresses"
            hint = f"on {name}, make its declared address the source of the route with `ip route change ... src`"
            yield unsafe("access.other_address", name, message, hint)
        if report is not None and report.trouble:
            message = (
                f"hosts that are not central may have full write access to the databases on {name}: {report.trouble}"
            )
            yield unsafe(
                "access.open_port",
                name,
                message,
                f"make sure that `nft list ruleset` works on {name}; its agent keeps retrying",
            )


RULES: tuple[Callable[[Topology], Iterator[Weakness]], ...] = (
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
