"""How fast BFD may be on hosts as busy as they are, and whether a lost session was a busy host's or the network's.

A BFD packet that ovs-vswitchd sends or reads too late looks like a lost one. Each host's agent measures how long
ovs-vswitchd's threads had to wait for a processor, within a fifth of a second; the policy's interval is raised until
that is no more than the detection time, and no more than half of it if a session flapped meanwhile; at most fourfold.
A virtual machine's processors may also be taken away by its own host: that counts once a session has flapped by it, as
it need not have met ovs-vswitchd. Values that the operator has fixed are kept. Pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from ovenbird.model.cluster import Bfd, Cluster
from ovenbird.model.cpu_pressure_facts import CpuPressureReport, Flap

INTERVALS_MS = (50, 100, 200, 500)
"""A policy's own is where it begins."""
MAX_SLOWDOWN = 4
"""Times the policy's own interval: who asks for a fast failover rather has a false alarm than a slow one."""
WAITS_MS = (0, 25, 50, 75, 150, 300, 750)
"""Waits are told in these classes, rounded up: what is told must not change at every look."""
RECENT_S = 600.0
"""A flap is warned of for so long."""


def wait_class(waited_ms: float) -> int:
    """Return the class of a wait; the last one has no upper bound."""
    return next((least for least in WAITS_MS if waited_ms <= least), WAITS_MS[-1])


def bfd_timers(cluster: Cluster, strains: Mapping[str, CpuPressureReport], now_s: float) -> Bfd:
    """Return the timers that all tunnels should have now (unix seconds)."""
    base = cluster.bfd
    if cluster.own_bfd is not None:
        return base
    worst_ms = max((_needed_ms(strain, now_s) for strain in strains.values()), default=0)
    for interval_ms in (
        base.min_rx_ms,
        *(step for step in INTERVALS_MS if base.min_rx_ms < step <= MAX_SLOWDOWN * base.min_rx_ms),
    ):
        timers = Bfd(min_rx_ms=interval_ms, min_tx_ms=interval_ms, mult=base.mult)
        if timers.detect_ms >= worst_ms:
            break
    return timers


def _needed_ms(strain: CpuPressureReport, now_s: float) -> int:
    """Return the least detection time at which a host as busy as this one gives no false alarm."""
    return max([strain.waited_ms, *(2 * flap.late_ms for flap in _recent_flaps(strain, now_s))])


def _recent_flaps(strain: CpuPressureReport, now_s: float) -> list[Flap]:
    """Return the latest flaps; those of a host whose clock is far ahead would count for ever, and do not."""
    return [flap for flap in strain.flaps if abs(now_s - flap.at_s) <= RECENT_S]


def warnings(cluster: Cluster, strains: Mapping[str, CpuPressureReport], now_s: float) -> Iterator[str]:
    """Yield what an operator should know: slowed timers, and sessions that flapped because a host was busy."""
    timers = bfd_timers(cluster, strains, now_s)
    if timers != cluster.bfd:
        busy = max(sorted(strains), key=lambda host: _needed_ms(strains[host], now_s))
        yield (
            f"BFD notices a lost gateway after {timers.detect_ms} ms instead of {cluster.bfd.detect_ms}: "
            + _why_slow(busy, strains[busy], now_s)
        )
    for host, strain in sorted(strains.items()):
        late = [flap for flap in _recent_flaps(strain, now_s) if 2 * flap.late_ms >= cluster.bfd.detect_ms]
        if late:
            peers = ", ".join(sorted({flap.peer for flap in late}))
            yield f"BFD of {host} with {peers} flapped {len(late)} times while {_why_late(late)}"


def _why_slow(host: str, busy: CpuPressureReport, now_s: float) -> str:
    stolen_ms = max((flap.stolen_ms for flap in _recent_flaps(busy, now_s)), default=0)
    if 2 * stolen_ms < _needed_ms(busy, now_s):
        return f"{host} is so busy that ovs-vswitchd there waits for a processor"
    return f"{host}'s own host (a hypervisor) kept a processor from it for up to {stolen_ms} ms, and BFD flapped"


def _why_late(flaps: Sequence[Flap]) -> str:
    worst = max(flaps, key=lambda flap: flap.late_ms)
    if worst.stolen_ms > worst.waited_ms:
        stolen_ms = worst.stolen_ms
        return f"its own host (a hypervisor) kept a processor from it for up to {stolen_ms} ms: not the network's fault"
    waited_ms = worst.waited_ms
    return f"ovs-vswitchd there waited up to {waited_ms} ms for a processor: the host is busy, not the network"
