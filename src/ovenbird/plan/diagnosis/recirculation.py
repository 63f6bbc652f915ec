"""Finds where internal NAT traffic can exceed the userspace datapath's limit on recirculations. Pure.

Each conntrack lookup, ECMP hash and tunnel recirculates a packet, and the limit is compiled into Open vSwitch. Only
paths that leave a router and come back into the cluster on the same host are long enough.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from ovenbird.model.objects.kinds import Router
from ovenbird.model.problems import first_few
from ovenbird.plan.capabilities import Capabilities
from ovenbird.plan.diagnosis.topology import Severity, Weakness
from ovenbird.plan.objects.gateway_ports import is_pinned
from ovenbird.plan.objects.inventory import InventoryView


def recirculation_findings(
    view: InventoryView,
    capabilities: Capabilities,
    userspace_gateways: Collection[str],
    workload_hosts: Collection[str],
) -> Iterator[Weakness]:
    """Yield one finding for the whole cluster, since the cause is the same for all routers."""
    routers = view.of_kind("Router").values()
    pinned = sorted(each.key for each in routers if isinstance(each.spec, Router) and is_pinned(each.spec))
    shared = sorted(host for host in userspace_gateways if host in workload_hosts)
    cases = [f"passes the gateway routers of {first_few(pinned)}"] if pinned else []
    if shared and capabilities.recirculates_nat_more_often:
        cases.append(f"starts on {first_few(shared)}")
    if userspace_gateways and cases and (view.of_kind("FloatingIP") or view.of_kind("LoadBalancer")):
        yield Weakness(
            severity=Severity.WARNING,
            rule="datapath.recirculation",
            subject=first_few(sorted(userspace_gateways)),
            message="the userspace datapath can drop traffic from workloads to the cluster's own floating IPs and load "
            f"balancers if it {' or '.join(cases)}",
            hint="use the kernel datapath or internal addresses; see `ovenbird docs limits#userspace-datapath`",
        )
