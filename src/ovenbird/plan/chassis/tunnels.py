"""Decides which tunnels a host probes in a round, with which sizes, and when one counts as failed. Pure.

Time is counted in rounds of at least a second, so a host that is too busy to probe also draws no conclusions.
Sizes are those of the outer IP packet.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from ovenbird.model.reports.sections import TunnelFault

ROUND_S = 1.0
PEERS_PER_ROUND = 20
RETRIES_PER_ROUND = 10
PERIOD_ROUNDS = 5
"""A working tunnel is probed at most this often, unless it is watched."""
SUSPECT_LOSSES = 3
"""After this many consecutive losses, look up whether OVN uses the tunnel."""
FAILED_LOSSES = 10
USE_VALID_ROUNDS = 10
MAX_FAULTS = 16
SMALL_BYTES = 100
STEP_BYTES = 10
"""The resolution of the path MTU. Many drivers accept 4 bytes more than their MTU, for a VLAN tag."""
_NEVER = -(10**9)


@dataclass(frozen=True, slots=True, kw_only=True)
class Tunnel:
    """The probe results of one tunnel."""

    probed_round: int = _NEVER
    has_worked: bool = False
    losses: int = 0
    """Consecutive rounds in which the full-size probe was lost."""
    silences: int = 0
    """Consecutive rounds in which all probes were lost."""
    passes_bytes: int = 0
    drops_bytes: int = 0
    """The path MTU is at least `passes_bytes`, and less than this."""
    path_mtu: int = 0
    """Set once those two bounds have converged."""
    is_used: bool | None = None
    """Whether OVN sends through it; looked up only after losses."""
    looked_up_round: int = _NEVER


def due(tunnels: Mapping[str, Tunnel], this_round: int, watched: Collection[str] = ()) -> list[str]:
    """Return the peers to probe now: retries after a loss, then those that have waited longest.

    The `watched` peers are due in every round.
    """

    def urgency(peer: str) -> tuple[bool, bool, int]:
        # Finish the nearest decisions first, so that many broken tunnels do not delay all of them.
        tunnel = tunnels[peer]
        if tunnel.losses >= FAILED_LOSSES:
            return True, False, tunnel.probed_round
        # A peer that has never replied may not be set up yet, so it must not delay one that has stopped.
        return False, not tunnel.has_worked, -tunnel.losses

    lossy = [peer for peer, tunnel in tunnels.items() if tunnel.losses and tunnel.is_used is not False]
    retries = sorted(lossy, key=urgency)[:RETRIES_PER_ROUND]
    waiting = [
        peer
        for peer, tunnel in tunnels.items()
        if (peer in watched or this_round - tunnel.probed_round >= PERIOD_ROUNDS) and peer not in retries
    ]
    return retries + sorted(waiting, key=lambda peer: tunnels[peer].probed_round)[:PEERS_PER_ROUND]


def sizes(tunnel: Tunnel, mtu: int) -> list[int]:
    """Return the probe sizes: small and full, plus intermediate ones to find the path MTU if only small ones pass."""
    sizes_bytes = {SMALL_BYTES, mtu}
    if low := tunnel.passes_bytes:
        high = tunnel.drops_bytes
        for quarter in range(5):
            size = low + (high - low) * quarter // 4
            sizes_bytes.add(min(high, math.ceil(size / STEP_BYTES) * STEP_BYTES))
    return sorted(sizes_bytes)


def probed(tunnel: Tunnel, mtu: int, returned: Collection[int], this_round: int) -> Tunnel:
    """Return the tunnel after a round in which these of its `sizes` came back."""
    if mtu in returned:
        return Tunnel(probed_round=this_round, has_worked=True)
    losses = tunnel.losses + 1
    if tunnel.is_used is False:  # when OVN begins to use it, fresh losses have to confirm the fault
        losses = min(losses, SUSPECT_LOSSES)
    tunnel = replace(tunnel, probed_round=this_round, losses=losses)
    sent = sizes(tunnel, mtu)
    passes = max((size for size in sent if size in returned), default=0)
    if not passes:
        silences = tunnel.silences + 1
        forgotten = replace(tunnel, passes_bytes=0, drops_bytes=0, path_mtu=0)
        return replace(forgotten if silences >= SUSPECT_LOSSES else tunnel, silences=silences)
    drops = min(size for size in sent if size > passes)
    path_mtu = passes if drops - passes <= STEP_BYTES else tunnel.path_mtu
    return replace(tunnel, silences=0, passes_bytes=passes, drops_bytes=drops, path_mtu=path_mtu)


def to_look_up(tunnels: Mapping[str, Tunnel], this_round: int) -> str | None:
    """Return the peer whose tunnel usage to look up now. Only one per round: Open vSwitch scans all flows for it."""
    stale = [
        (tunnel.looked_up_round, not tunnel.has_worked, peer)
        for peer, tunnel in tunnels.items()
        if tunnel.losses >= SUSPECT_LOSSES and this_round - tunnel.looked_up_round >= USE_VALID_ROUNDS
    ]
    return min(stale)[2] if stale else None


def faults(tunnels: Mapping[str, Tunnel]) -> tuple[TunnelFault, ...]:
    """Return the failed tunnels that are in use.

    Those that never replied come last: the peer may not be set up yet.
    """
    failed = sorted(
        (not (tunnel.has_worked or tunnel.path_mtu), peer, tunnel.path_mtu)
        for peer, tunnel in tunnels.items()
        if tunnel.losses >= FAILED_LOSSES and tunnel.is_used
    )
    return tuple(TunnelFault(peer=peer, path_mtu=path_mtu) for _, peer, path_mtu in failed[:MAX_FAULTS])


def silent_hosts(tunnels: Mapping[str, Tunnel], hosts: Collection[str]) -> tuple[str, ...] | None:
    """Return the hosts that return no probes or have no tunnel; None until every tunnel has a result."""
    for tunnel in tunnels.values():
        if not (tunnel.has_worked or tunnel.passes_bytes or tunnel.silences >= SUSPECT_LOSSES):
            return None
    return tuple(
        sorted(host for host in {*hosts, *tunnels} if host not in tunnels or tunnels[host].silences >= SUSPECT_LOSSES)
    )
