"""Decides whether a gateway's ovn-controller uses the SB members or, while none is reachable, a local copy. Pure.

ovn-controller takes over a router only while it is connected to SB. When the central hosts become unreachable, a
gateway therefore serves a local copy, taken at that moment. It never switches to a copy that could not be made.

It leaves working members only when its last BFD peer has failed (`ovenbird.plan.gateway_host.pair`). The copy then
omits that peer, until the controller has removed it from the routers' groups in SB itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

LOST_S = 2.0
"""The copy is made after this long without a member. Switching members or electing a leader takes less."""
BACK_S = 0.5
"""How long a member must be reachable before the copy is left.

It is short because priorities may have changed, and a gateway that uses the old ones would take back routers that have
moved.
"""


class Path(Enum):
    """The SB source that ovn-controller uses."""

    MEMBERS = "members"
    COPY = "copy"


class Step(Enum):
    """The next action."""

    STAY = "stay"
    TAKE_COPY = "take copy"
    """Make a copy from the relay, serve it, and point ovn-controller to it."""
    SERVE_OLD_COPY = "serve old copy"
    """Serve the existing copy, because this host or its agent restarted while the central hosts were unreachable."""
    LEAVE_COPY = "leave copy"
    DISCARD_COPY = "discard copy"
    """Set aside a copy that is not needed, so that it is not served in a later outage."""
    RESTART_RELAY = "restart relay"
    """Cut short the relay's reconnect backoff of up to 8 s, which cannot be configured. The copy stands in for it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SouthboundState:
    """A host's view of SB."""

    path: Path
    members: bool
    """Whether it is connected to a member that has quorum."""
    for_s: float = 0.0
    """How long `members` has had its current value."""
    relay_filled: bool = False
    """Whether the local relay holds SB: it was connected to a member and has not restarted since."""
    relay_lags: bool = False
    """Whether the relay is not connected to a member."""
    has_old_copy: bool = False
    """Whether a copy from the current outage exists."""
    needs_copy: bool = False
    """Whether the routers depend on a copy without the failed peer."""


def next_step(seen: SouthboundState) -> Step:
    """Return the next action."""
    if seen.path is Path.COPY:
        return Step.LEAVE_COPY if seen.members and seen.for_s >= BACK_S and not seen.needs_copy else Step.STAY
    if not seen.needs_copy and (seen.members or seen.for_s < LOST_S):
        if not (seen.members and seen.relay_filled and seen.has_old_copy):
            return Step.STAY
        return Step.RESTART_RELAY if seen.relay_lags else Step.DISCARD_COPY
    if seen.relay_filled:
        return Step.TAKE_COPY
    return Step.SERVE_OLD_COPY if seen.has_old_copy else Step.STAY


def works_alone(seen: SouthboundState, *, copy_served: bool) -> tuple[bool, str]:
    """Return whether failover would work on this gateway without the central hosts and, if not, the reason."""
    if seen.path is Path.COPY:
        return copy_served, "" if copy_served else "the local copy of SB is not being served"
    if seen.relay_filled:
        return True, ""
    return False, "the local SB relay is still empty"


@dataclass(frozen=True, slots=True, kw_only=True)
class Offer:
    """What a gateway tells a compute host about its copy."""

    has_members: bool = True
    cid: str = ""
    """The SB cluster that the copy is of."""
    nb_cfg: int = -1
    """-1 without a copy."""


def choose_lenders(offers: Mapping[str, Offer], cid: str, applied_cfg: int) -> tuple[list[str], str]:
    """Return the gateways whose copy a compute host may use, or why there is none (ADR 0052)."""
    if connected := min((name for name, one in offers.items() if one.has_members), default=""):
        return [], f"{connected} reaches SB, so any copy may be outdated"
    copies = {name: one.nb_cfg for name, one in offers.items() if one.nb_cfg >= 0 and one.cid == cid}
    if not copies:
        return [], "no gateway that responds has a copy of this SB"
    if (newest := max(copies.values())) < applied_cfg:
        return [], f"the gateways' copies (nb_cfg {newest}) are older than what this host had applied ({applied_cfg})"
    return sorted(name for name, nb_cfg in copies.items() if nb_cfg == newest), ""
