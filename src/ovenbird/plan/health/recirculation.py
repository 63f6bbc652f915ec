"""Finds routers whose internal NAT traffic can exceed the userspace datapath's limit on recirculations. Pure.

Each conntrack lookup, ECMP hash and tunnel recirculates a packet, and the limit is compiled into Open vSwitch. Only
paths that pass a gateway router and come back into the cluster on the same host are long enough.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ovenbird.model.objects import Router
from ovenbird.model.problems import first_few
from ovenbird.plan.declared.gateway_ports import is_pinned
from ovenbird.plan.declared.inventory import InventoryView
from ovenbird.plan.health.topology import Finding, Severity


def recirculation_findings(view: InventoryView, userspace_gateways: Sequence[str]) -> Iterator[Finding]:
    """Yield one finding for the whole cluster, since the cause is the same for all routers."""
    routers = view.of_kind("Router").values()
    pinned = sorted(each.key for each in routers if isinstance(each.spec, Router) and is_pinned(each.spec))
    if userspace_gateways and pinned and (view.of_kind("FloatingIP") or view.of_kind("LoadBalancer")):
        yield Finding(
            severity=Severity.WARNING,
            rule="datapath.recirculation",
            subject=first_few(sorted(userspace_gateways)),
            message="the userspace datapath can drop traffic from workloads to the cluster's own floating IPs and load "
            f"balancers if it passes the gateway routers of {first_few(pinned)}",
            hint="use the kernel datapath, the mode 'active-standby', or internal addresses; see `ovenbird docs "
            "limits#userspace-datapath`",
        )
