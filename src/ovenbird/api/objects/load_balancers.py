"""The state of the declared load balancers, as NB and SB have it."""

from collections.abc import Iterable
from dataclasses import replace

from ovenbird.api.objects.schemas import TargetHealth
from ovenbird.controller.service import ControllerService
from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network
from ovenbird.plan.northbound.load_balancers import excluded_in
from ovenbird.plan.status.load_balancers import by_target, load_balancer_view
from ovenbird.plan.status.observation import LoadBalancerView


def targets_json(service: ControllerService, name: str) -> list[TargetHealth]:
    """Return the health of a load balancer's targets. `answers` is None while it is unknown."""
    view = _view(service, Key("LoadBalancer", name))
    if view is None or not view.is_checked:
        return []
    targets: list[TargetHealth] = []
    for target in sorted(view.targets, key=lambda target: (target.port, target.socket)):
        answers = target.monitor.is_online if target.monitor else None
        if view.is_excluded(target):
            answers = False
        targets.append({"port": target.port, "address": target.socket, "answers": answers})
    return targets


def usable_targets(service: ControllerService, balancer: Key, socket: str) -> tuple[str, ...]:
    """Return the targets of a listener that get new connections. All are given as ADDRESS:PORT."""
    view = _view(service, balancer)
    if view is None:
        return ()
    targets = (target for listener in view.listeners if listener.socket == socket for target in listener.targets)
    return tuple(
        target.socket for target in targets if not target.is_offline and (socket, target.socket) not in view.excluded
    )


def load_balancer_views(service: ControllerService) -> tuple[LoadBalancerView, ...]:
    """Return all load balancers, sorted by name."""
    balancers = service.store.inventory.of_kind("LoadBalancer")
    return _views(service, (balancers[name] for name in sorted(balancers)))


def _view(service: ControllerService, key: Key) -> LoadBalancerView | None:
    declared = service.store.inventory.get(key)
    return _views(service, (declared,))[0] if declared else None


def _views(service: ControllerService, balancers: Iterable[Declared]) -> tuple[LoadBalancerView, ...]:
    inventory, announced = service.store.inventory, service.sb.announced()
    monitors = by_target(service.sb.service_monitors().values() if service.sb.synced else ())
    views = []
    for declared in balancers:
        view = load_balancer_view(
            declared, inventory, monitors, announced, excluded_in(service.nb.index, declared.name)
        )
        name = declared.spec.network if isinstance(declared.spec, LoadBalancer) else ""
        network = inventory.spec(Network, name)
        is_unserved = network and network.physnet is not None and service.nb.capabilities.arp_proxy_answers_localnet
        views.append(replace(view, unserved_network=name) if is_unserved else view)
    return tuple(views)
