"""Decides when the tunnels of a newly started ovs-vswitchd open. Pure.

Open vSwitch brings up BFD automatically, so a restarted gateway would attract traffic before it has flows. A gateway
without flows is useless, so it waits for them indefinitely. A host that has its own workloads, or no other gateways,
waits only a few seconds.

A gateway then opens the tunnels to the other gateways first. If it saw a compute host, or only some of the gateways,
it would consider itself the best live gateway of routers that are active elsewhere. Sessions come up one at a time
within a second, so ovn-controller is paused until all are up. The same applies to a gateway's very first sessions.
The gateways' messages pass before BFD is up, and show which of them are worth waiting for.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.plan.gateway_host.forwarding.returning import Ranks
from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S

MAX_WAIT_S = 10.0
"""The maximum wait for flows if no other gateway can serve in the meantime."""
GATEWAYS_FIRST_S = HANDSHAKE_S - 0.5
"""How long to wait for BFD with the other gateways. A handshake usually needs less than its maximum."""
LIVE_GATEWAYS_S = 2 * HANDSHAKE_S
"""The same for a gateway that is known to be alive."""

Sessions = Mapping[str, bool | None]
"""Peer -> whether the BFD session with it is up."""


class Phase(Enum):
    """What the gate waits for."""

    LINKS = "the links are not set up yet"
    FLOWS = "ovn-controller has not installed its flows yet"
    GATEWAYS = "BFD with the other gateways is not up yet"
    OPEN = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Startup:
    """An ovs-vswitchd that is not in service yet."""

    process: str = ""
    has_links: bool = False
    has_flows: bool = False
    is_spare: bool = False
    """Whether others can do all of this host's work."""
    gateways: frozenset[str] = frozenset()
    """The peers whose tunnels open first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gate:
    """The phase of one process."""

    process: str | None = None
    phase: Phase = Phase.OPEN
    since_s: float = 0.0


def advance(gate: Gate, startup: Startup | None, sessions: Sessions, ranks: Ranks, now_s: float) -> Gate:
    """Return the gate after these observations."""
    if startup is None:
        return Gate()
    if not startup.has_links:
        return Gate(process=startup.process, phase=Phase.LINKS)
    if gate.process != startup.process or gate.phase is Phase.LINKS:
        gate = Gate(process=startup.process, phase=Phase.FLOWS, since_s=now_s)
    is_overdue = not startup.is_spare and now_s - gate.since_s >= MAX_WAIT_S
    if gate.phase is Phase.FLOWS and (startup.has_flows or is_overdue):
        gate = replace(gate, phase=Phase.GATEWAYS, since_s=now_s)
    if gate.phase is Phase.GATEWAYS and not awaits_gateways(sessions, startup.gateways, ranks, now_s - gate.since_s):
        gate = replace(gate, phase=Phase.OPEN)
    return gate


def awaits_gateways(sessions: Sessions, gateways: Collection[str], ranks: Ranks, waited_s: float) -> bool:
    """Return whether to wait for a session with another gateway."""
    missing = {peer for peer in gateways if not sessions.get(peer, True)}
    if not missing:
        return False
    # A peer that sees this gateway releases the routers for which this gateway has the highest priority.
    # Those routers are down for as long as this gateway waits.
    is_preempting = ranks.is_first_anywhere and any(sessions.get(peer) for peer in gateways)
    if missing.isdisjoint(ranks.granted):
        return waited_s < GATEWAYS_FIRST_S and not is_preempting
    return waited_s < (GATEWAYS_FIRST_S if ranks.is_first_anywhere else LIVE_GATEWAYS_S)


def are_first_sessions(before: Sessions | None, sessions: Sessions) -> bool:
    """Return whether ovn-controller has just enabled sessions, of which any may be the first to come up."""
    return before is not None and len(sessions) > max(1, len(before)) and not any(sessions.values())
