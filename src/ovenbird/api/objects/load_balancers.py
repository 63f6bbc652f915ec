"""Joins the declared load balancers with the results of OVN's health checks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from ovenbird.api.objects.schemas import TargetHealth
from ovenbird.controller.service import ControllerService
from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer
from ovenbird.model.reports.load_balancers import ServiceMonitor, TargetView
from ovenbird.plan.northbound.load_balancers import router_and_listeners
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.status.observation import LoadBalancerView

Monitors = Mapping[tuple[str, str, int, str], ServiceMonitor]
"""Keyed by port, address, port number and protocol."""


def targets_json(service: ControllerService, name: str) -> list[TargetHealth]:
    """Return the health check results for a load balancer's targets. `answers` is None while it is unknown."""
    declared = service.store.inventory.get(Key("LoadBalancer", name))
    inventory = service.store.inventory
    view = _view(declared, inventory, _monitors(service), service.sb.announced()) if declared else None
    return [
        {"port": one.port, "address": one.socket, "answers": one.monitor.is_online if one.monitor else None}
        for one in sorted(view.targets if view and view.is_checked else (), key=lambda one: (one.port, one.socket))
    ]


def usable_targets(service: ControllerService, balancer: Key, socket: str) -> tuple[str, ...]:
    """Return the targets of a listener that get new connections. All are given as ADDRESS:PORT."""
    inventory = service.store.inventory
    declared = inventory.get(balancer)
    listeners = _view(declared, inventory, _monitors(service), service.sb.announced()).listeners if declared else ()
    targets = (one for listener in listeners if listener.socket == socket for one in listener.targets)
    return tuple(one.socket for one in targets if one.monitor is None or one.monitor.is_online is not False)


def load_balancer_views(service: ControllerService) -> tuple[LoadBalancerView, ...]:
    """Return all load balancers, sorted by name."""
    inventory, monitors, announced = service.store.inventory, _monitors(service), service.sb.announced()
    balancers = sorted(inventory.of_kind("LoadBalancer").items())
    return tuple(_view(each, inventory, monitors, announced) for _, each in balancers)


def _monitors(service: ControllerService) -> Monitors:
    found = service.sb.service_monitors().values() if service.sb.synced else ()
    return {(one.port, one.address, one.number, one.protocol): one for one in found}


def _view(
    declared: Declared, inventory: InventoryView, monitors: Monitors, announced: Mapping[str, str]
) -> LoadBalancerView:
    spec = declared.spec
    assert isinstance(spec, LoadBalancer)
    router, listeners = router_and_listeners(declared, spec, inventory, announced)
    check = spec.health_check
    if check is None:
        return LoadBalancerView(name=declared.name, router=router, listeners=listeners)

    def checked(one: TargetView) -> TargetView:
        return replace(one, monitor=monitors.get((one.served_by, one.address, one.number, spec.protocol)))

    return LoadBalancerView(
        name=declared.name,
        router=router,
        listeners=tuple(replace(each, targets=tuple(map(checked, each.targets))) for each in listeners),
        first_result_s=(check.failures + check.successes) * (check.interval_s + check.timeout_s),
    )
