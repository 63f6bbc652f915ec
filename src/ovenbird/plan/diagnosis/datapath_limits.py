"""Finds the declared objects that meet a limit of Open vSwitch or of its userspace datapath. Pure."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from ovenbird.model.objects.kinds import Declared, FloatingIP, LoadBalancer, Network, Port, Router, SecurityGroup
from ovenbird.model.objects.security_groups import Rule
from ovenbird.model.problems import first_few
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.diagnosis.topology import Severity, Weakness, warning
from ovenbird.plan.objects.gateway_ports import gateway_ports_of, has_edge_routers
from ovenbird.plan.objects.inventory import InventoryView

MAX_WORKLOADS = 200
"""Of one network on one host."""
MAX_ROUTERS = 100
"""On one external network."""
_DOCS = "see `ovenbird docs networks#size-limits`"


def flood_findings(view: InventoryView, places: Mapping[str, str]) -> Iterator[Weakness]:
    """Yield a finding for each flood near the limit of 4,096 resubmits. `places` maps running ports to their hosts.

    A host runs the egress pipeline of a broadcast once for each of its ports in the network, and then the ingress
    pipeline of each router among them. Above the limit, it drops the packet for all of them.
    """
    workloads = Counter((spec.network, host) for port, host in places.items() if (spec := view.spec(Port, port)))
    for (network, host), count in sorted(workloads.items()):
        if count > MAX_WORKLOADS:
            message = (
                f"{host} runs {count} of its workloads; with more than {MAX_WORKLOADS} on one host, Open vSwitch may "
                "drop the network's broadcast and multicast frames there"
            )
            hint = f"move workloads to other hosts, or divide the network; {_DOCS}"
            yield warning("flood.workloads", f"Network/{network}", message, hint)
    routers = (each for each in view.of_kind("Router").values() if isinstance(each.spec, Router))
    ports = Counter(port.network for each in routers for port in gateway_ports_of(each))
    for network, count in sorted(ports.items()):
        if count > MAX_ROUTERS:
            message = (
                f"it has {count} gateway ports; with more than {MAX_ROUTERS}, Open vSwitch may drop its broadcasts, so "
                "that routers miss the upstream router's IPv6 advertisements, or its new MAC address"
            )
            hint = f"divide the routers among external networks on different VLANs; {_DOCS}"
            yield warning("flood.routers", f"ExternalNetwork/{network}", message, hint)


def fragment_findings(view: InventoryView, userspace_hosts: Sequence[str]) -> Iterator[Weakness]:
    """Yield one finding for all objects that drop fragmented UDP datagrams with the userspace datapath.

    The kernel reassembles a datagram for connection tracking and keeps it whole. The userspace datapath continues with
    the fragments, in which OVN's flows see no ports and, for IPv6, no protocol after the first.

    An ACL that allows all later fragments is no remedy. Those of denied datagrams would fill the reassembly queue, and
    when they expire, Open vSwitch up to 3.5.0 forwards them along with unrelated packets (lib/ipf.c).
    """
    if not userspace_hosts:
        return
    has_ipv6 = any(isinstance(each.spec, Network) and each.spec.cidr6 for each in view.of_kind("Network").values())
    objects = (*view.of_kind("SecurityGroup").values(), *view.of_kind("LoadBalancer").values())
    if affected := sorted(each.key for each in objects if _drops_fragments(each, has_ipv6=has_ipv6)):
        yield Weakness(
            severity=Severity.WARNING,
            rule="datapath.fragments",
            subject=first_few(sorted(userspace_hosts)),
            message=f"with the userspace datapath, fragments of UDP datagrams larger than the MTU do not pass "
            f"{first_few(affected)}",
            hint="if workloads need such datagrams, use the kernel datapath, or a rule without 'ports' (for IPv6, "
            "without 'protocol') and a floating IP; see `ovenbird docs userspace-datapath#fragments`",
        )


def _drops_fragments(declared: Declared, *, has_ipv6: bool) -> bool:
    match declared.spec:
        case LoadBalancer(protocol="udp"):
            return True
        case SecurityGroup() as group:
            rules = (rule for rule in (*group.inward, *group.outward) if rule.protocol == "udp")
            return any(rule.ports or (has_ipv6 and _covers_ipv6(rule)) for rule in rules)
    return False


def _covers_ipv6(rule: Rule) -> bool:
    return bool(rule.groups) or not rule.peers or any(":" in peer for peer in rule.peers)


def path_mtu_findings(view: InventoryView, userspace_hosts: Sequence[str]) -> Iterator[Weakness]:
    """Yield one finding for all objects that break IPv6 path MTU discovery with the userspace datapath.

    Open vSwitch 3.1 corrupts the packet in an ICMPv6 error that travels in the original direction of a connection with
    NAT. That includes the empty NAT with which OVN tracks every connection of a network with security groups or load
    balancers. A gateway router that sees only the replies of a connection takes them for its original direction, and
    drops the error.
    """
    objects = (each for kind in ("FloatingIP", "LoadBalancer", "Network") for each in view.of_kind(kind).values())
    if userspace_hosts and (affected := sorted(each.key for each in objects if _tracks_inbound_ipv6(each, view))):
        message = (
            f"with the userspace datapath, IPv6 transfers from {first_few(affected)} can stall for peers behind a path "
            "with a smaller MTU"
        )
        hint = (
            "use the kernel datapath, or set net.ipv4.tcp_mtu_probing=1 in the workloads; see "
            "`ovenbird docs vlan-mtu#path-mtu-discovery`"
        )
        yield warning("datapath.path_mtu", first_few(sorted(userspace_hosts)), message, hint)


def _tracks_inbound_ipv6(declared: Declared, view: InventoryView) -> bool:
    match declared.spec:
        case FloatingIP() | LoadBalancer() as spec:
            return bool(spec.address6)
        case Network(cidr6=str(), router=str(router)) as network:
            has_groups = network.security_groups or view.grouped_ports(declared.key)
            is_spread = (own := view.spec(Router, router)) is not None and own.gateways.mode == "active-active"
            return bool(has_groups or view.load_balancers_of(router) or is_spread)
    return False


def recirculation_findings(
    view: InventoryView,
    capabilities: Capabilities,
    userspace_gateways: Collection[str],
    workload_hosts: Collection[str],
) -> Iterator[Weakness]:
    """Yield one finding for all routers whose NAT can exceed the userspace datapath's limit on recirculations.

    Each conntrack lookup, ECMP hash and tunnel recirculates a packet, and the limit is compiled into Open vSwitch. Only
    paths that leave a router and come back into the cluster on the same host are long enough.
    """
    routers = view.of_kind("Router").values()
    with_edges = sorted(each.key for each in routers if isinstance(each.spec, Router) and has_edge_routers(each.spec))
    shared = sorted(host for host in userspace_gateways if host in workload_hosts)
    cases = [f"passes the edge routers of {first_few(with_edges)}"] if with_edges else []
    if shared and capabilities.recirculates_nat_more_often:
        cases.append(f"starts on {first_few(shared)}")
    if userspace_gateways and cases and (view.of_kind("FloatingIP") or view.of_kind("LoadBalancer")):
        yield Weakness(
            severity=Severity.WARNING,
            rule="datapath.recirculation",
            subject=first_few(sorted(userspace_gateways)),
            message="the userspace datapath can drop traffic from workloads to the cluster's own floating IPs and load "
            f"balancers if it {' or '.join(cases)}",
            hint="use the kernel datapath or internal addresses; see `ovenbird docs userspace-datapath#recirculation`",
        )
