"""Decides when a gateway whose only BFD peer is the other gateway may serve their routers alone. Pure.

ovn-controller serves no router while all its BFD sessions are down, because it cannot tell a dead peer from a broken
link. The external network can: each gateway probes the other's provider bridge there. A switch that does not answer
these probes does not answer ARP for a router either (docs/adr/0007-gateway-partitions.md).

Silence is counted in probes instead of seconds, so a delay of this process is never taken for a failure of the peer.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

PROBE_INTERVAL_MS = 100
MIN_SILENCE_MS = 500
"""Even with fast BFD timers, a gateway needs this long to notice that its own path to the next hop has failed."""
MAX_MISSED = 100
"""A longer silence while BFD was up means that the external network does not deliver the probes."""


class Phase(Enum):
    """What a gateway knows about its peer."""

    IDLE = "idle"
    """Nothing is probed: OVN or the controller decides."""
    WATCHING = "watching"
    SUSPECT = "suspect"
    """BFD is down, and the peer has not answered since."""
    ALONE = "alone"
    """The peer has failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PairState:
    """The state that is kept between probes."""

    phase: Phase = Phase.IDLE
    missed: Mapping[str, int] = field(default_factory=dict)
    """Physical network -> consecutive unanswered probes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """The observations of one probe interval."""

    peer: str
    sessions: Mapping[str, bool | None] = field(default_factory=dict)
    """The state of each BFD session, by chassis."""
    answered: Mapping[str, bool]
    """Physical network that has routers -> whether the peer answered there."""
    has_uplinks: bool
    """Whether this gateway itself reaches those networks."""
    detect_ms: int
    """The BFD detection time."""


def next_state(before: PairState, seen: Round) -> PairState:
    """Return the state after a round."""
    missed = {}
    for physnet, has_answered in seen.answered.items():
        # A network that has never delivered a probe says nothing about the peer.
        missed[physnet] = 0 if has_answered else before.missed.get(physnet, MAX_MISSED) + 1
    phase = _next_phase(before.phase, seen, missed)
    return PairState() if phase is Phase.IDLE else PairState(phase=phase, missed=missed)


def _next_phase(before: Phase, seen: Round, missed: Mapping[str, int]) -> Phase:
    if seen.sessions == {seen.peer: True}:
        return Phase.WATCHING
    is_heard = any(seen.answered.values())
    if before is Phase.ALONE:
        return Phase.IDLE if is_heard or any(seen.sessions.values()) else Phase.ALONE
    # Only the failure of a session that was seen up, and is the only one, needs this mechanism.
    if before is Phase.IDLE or seen.sessions != {seen.peer: False} or not missed:
        return Phase.IDLE
    # A peer that outlives the session may be given the routers by a controller that this host cannot reach. So the
    # decision is final until the session is up again.
    if (is_heard and before is Phase.SUSPECT) or max(missed.values()) > MAX_MISSED:
        return Phase.IDLE
    if min(missed.values()) * PROBE_INTERVAL_MS < max(seen.detect_ms, MIN_SILENCE_MS):
        return Phase.SUSPECT
    # Without its own uplinks, this gateway may be the one that is cut off.
    return Phase.ALONE if seen.has_uplinks else Phase.IDLE
