"""Joins a declared load balancer with the results of OVN's health checks and with its excluded targets. Pure."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from ovenbird.model.objects.kinds import Declared, LoadBalancer
from ovenbird.model.reports.load_balancers import Exclusion, ServiceMonitor, TargetView
from ovenbird.plan.northbound.load_balancers import router_and_listeners
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.load_balancers import is_internal
from ovenbird.plan.status.observation import LoadBalancerView

Monitors = Mapping[tuple[str, str, int, str], ServiceMonitor]
"""Keyed by port, address, port number and protocol."""


def by_target(monitors: Iterable[ServiceMonitor]) -> Monitors:
    """Index the health checks."""
    return {(monitor.port, monitor.address, monitor.number, monitor.protocol): monitor for monitor in monitors}


def load_balancer_view(
    declared: Declared,
    inventory: InventoryView,
    monitors: Monitors,
    announced: Mapping[str, str],
    excluded: Collection[Exclusion] = (),
) -> LoadBalancerView:
    """Return the state of a load balancer. `announced` maps virtual IPs to their holders."""
    spec = declared.spec
    assert isinstance(spec, LoadBalancer)
    router, listeners = router_and_listeners(declared, spec, inventory, announced)
    view = LoadBalancerView(
        name=declared.name, router=router, is_internal=is_internal(spec, inventory), listeners=listeners
    )
    check = spec.health_check
    if check is None:
        return view

    def checked(target: TargetView) -> TargetView:
        return replace(target, monitor=monitors.get((target.served_by, target.address, target.number, spec.protocol)))

    return replace(
        view,
        listeners=tuple(replace(listener, targets=tuple(map(checked, listener.targets))) for listener in listeners),
        first_result_s=(check.failures + check.successes) * (check.interval_s + check.timeout_s),
        excluded=frozenset(excluded),
    )
