"""Finds the objects that break IPv6 path MTU discovery on hosts with the userspace datapath. Pure.

Open vSwitch 3.1 corrupts the packet in an ICMPv6 error that travels in the original direction of a connection with NAT.
That includes the empty NAT with which OVN tracks every connection of a network with security groups or load balancers.
A gateway router that sees only the replies of a connection takes them for its original direction, and drops the error.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ovenbird.model.objects.kinds import Declared, FloatingIP, LoadBalancer, Network, Router
from ovenbird.model.problems import first_few
from ovenbird.plan.diagnosis.topology import Weakness, warning
from ovenbird.plan.objects.inventory import InventoryView


def path_mtu_findings(view: InventoryView, userspace_hosts: Sequence[str]) -> Iterator[Weakness]:
    """Yield one finding for the whole cluster, since the cause is the same for all objects."""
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
