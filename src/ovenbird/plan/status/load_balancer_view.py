"""The view of load balancers that the health rules use. Values only."""

from __future__ import annotations

from dataclasses import dataclass

from ovenbird.model.reports.load_balancers import Listener, TargetView


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadBalancerView:
    """One load balancer."""

    name: str
    router: str = ""
    """The router that it is attached to; "" if no router connects its targets to its network."""
    listeners: tuple[Listener, ...] = ()
    first_result_s: float | None = None
    """The longest time that its health check needs for a first result; None: it has no health check."""

    @property
    def is_checked(self) -> bool:
        """Whether it has a health check."""
        return self.first_result_s is not None

    @property
    def targets(self) -> tuple[TargetView, ...]:
        """The targets of all listeners, each once."""
        return tuple(dict.fromkeys(target for listener in self.listeners for target in listener.targets))
