"""Finds the routers that a gateway's flows serve although SB has no claim of its own for them. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class Claims:
    """The gateway ports that this gateway does not claim in SB."""

    unclaimed: frozenset[str] = frozenset()
    taken: Mapping[str, str] = field(default_factory=dict)
    """Each managed one that another chassis claims -> the host with its highest priority."""


def served_without_claim(
    served: frozenset[str], claims: Claims, sessions: Mapping[str, bool | None], *, is_paused: bool
) -> frozenset[str]:
    """Return the ports for which ovn-controller keeps stale state.

    The old gateway of a planned move is paused, and keeps its flows on purpose. So does one that has no BFD session
    with the first gateway.
    """
    taken = () if is_paused else (port for port, first in claims.taken.items() if sessions.get(first))
    return served.intersection(claims.unclaimed.union(taken))
