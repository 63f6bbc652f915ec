"""Determines which tunnels a failed ping crosses, and whether one of them explains the failure. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import pairwise

from ovenbird.plan.status.reason import Reason
from ovenbird.plan.status.rules.tunnels import tunnel_down, tunnel_too_small
from ovenbird.plan.trace.flow import DropReason

Crossing = tuple[str, str]
"""(source host, destination host)."""


def crossings(hops: Iterable[tuple[str, str]]) -> list[Crossing]:
    """Return the tunnels on a path of (object, host) hops. A hop from an external network uses no tunnel."""
    return [
        (host, onward)
        for (name, host), (_, onward) in pairwise(hops)
        if host and onward and host != onward and not name.startswith("ExternalNetwork/")
    ]


def find_failing_tunnel(
    crossed: Iterable[Crossing], path_mtus: Mapping[Crossing, int], mtu: int, *, is_small: bool
) -> DropReason | None:
    """Return the first tunnel fault that explains a failed ping. `path_mtus` has 0 for tunnels that pass nothing.

    A reduced MTU explains a ping only if its small packets were answered.
    """
    for host, peer in crossed:
        path_mtu = path_mtus.get((host, peer))
        if path_mtu == 0 and not is_small:
            return _stop("tunnel_down", tunnel_down(host, [peer]))
        if path_mtu and is_small:
            return _stop("tunnel_mtu", tunnel_too_small(host, [peer], path_mtu, mtu))
    return None


def _stop(rule: str, reason: Reason) -> DropReason:
    return DropReason(rule, reason.message, reason.hint)
