"""Targets of load balancers as the API shows them: who answers, by what OVN's health checks found."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ovenbird.controller.declared.sb_watch import AskedTarget
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import bracketed
from ovenbird.model.objects import Key, LoadBalancer
from ovenbird.plan.cluster.load_balancers import LoadBalancerView


def targets_json(service: ControllerService, name: str) -> list[dict[str, Any]]:
    """Return what a load balancer's health check knows of its targets; `answers` is None while that is not known."""
    spec = service.store.inventory.spec(LoadBalancer, name)
    if spec is None or spec.health_check is None:
        return []
    known = service.sb.synced
    return [
        {"port": one.port, "address": _socket(one), "answers": one.answers if known else None}
        for one in sorted(service.sb.asked_targets(), key=lambda one: (one.port, one.number, one.address))
        if (one.port, one.number) in _sockets(spec)
    ]


def load_balancer_views(service: ControllerService) -> tuple[LoadBalancerView, ...]:
    """Return the load balancers, for the status."""
    return ()


def silent_targets(service: ControllerService) -> Iterator[str]:
    """Yield, for people, each target that gets no connections because it does not answer."""
    for one in sorted(service.sb.asked_targets()) if service.sb.synced else ():
        if not one.answers:
            for user in sorted(service.store.inventory.users(Key("Port", one.port))):
                spec = service.store.inventory.spec(LoadBalancer, user.name) if user.kind == "LoadBalancer" else None
                if spec and spec.health_check and (one.port, one.number) in _sockets(spec):
                    yield f"{user} leads nobody to Port/{one.port}: {_socket(one)} does not answer"


def _sockets(spec: LoadBalancer) -> set[tuple[str, int]]:
    return {(each.port, each.target_port or listener.port) for listener in spec.ports for each in listener.targets}


def _socket(one: AskedTarget) -> str:
    return f"{bracketed(one.address)}:{one.number}"
