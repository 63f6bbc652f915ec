"""Load balancers and the state of their targets. Values only."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadBalancerView:
    """One load balancer."""
