"""Finds declared objects that drop fragmented UDP datagrams on hosts with the userspace datapath. Pure.

The kernel reassembles a datagram for connection tracking and keeps it whole. The userspace datapath continues with the
fragments, in which OVN's flows see no ports and, for IPv6, no protocol after the first.

An ACL that allows all later fragments is no remedy. Those of denied datagrams would fill the reassembly queue, and
when they expire, Open vSwitch up to 3.5.0 forwards them along with unrelated packets (lib/ipf.c).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ovenbird.model.objects.kinds import Declared, LoadBalancer, Network, SecurityGroup
from ovenbird.model.objects.security_groups import Rule
from ovenbird.model.problems import first_few
from ovenbird.plan.diagnosis.topology import Severity, Weakness
from ovenbird.plan.objects.inventory import InventoryView


def fragment_findings(view: InventoryView, userspace_hosts: Sequence[str]) -> Iterator[Weakness]:
    """Yield one finding for the whole cluster, since the cause is the same for all objects."""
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
            "without 'protocol') and a floating IP; see `ovenbird docs limits#fragments`",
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
