"""Chooses the tunnels' BFD timers under CPU pressure. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from ovenbird.model.cluster import Bfd, Cluster
from ovenbird.model.reports.sections import CpuPressureReport, Flap

HANDSHAKE_S = 3.0
"""A session that is down sends once a second, and needs three packets to come up (RFC 5880)."""
INTERVALS_MS = (50, 100, 200, 500)
"""The possible intervals. The search starts at the policy's own interval."""
MAX_SLOWDOWN = 4
"""The limit as a multiple of the policy's interval: choosing fast failover means preferring a false alarm to a delay.
"""
WAITS_MS = (0, 25, 50, 75, 150, 300, 750)
"""Waits are rounded up to these buckets, so that the host report does not change with every sample."""
STEP_S = 3.0
"""How long the hosts get to apply timers before the next step."""
RECENT_S = 600.0
"""How long a flap causes a warning."""


def wait_class(waited_ms: float) -> int:
    """Return the bucket of a wait. The last bucket has no upper bound."""
    return next((least for least in WAITS_MS if waited_ms <= least), WAITS_MS[-1])


def bfd_timers(cluster: Cluster, pressures: Mapping[str, CpuPressureReport], now_s: float) -> Bfd:
    """Return the timers that all tunnels should use. `now_s` is Unix time.

    A BFD packet that ovs-vswitchd sends or reads too late looks like a lost one. Each agent measures how long
    ovs-vswitchd's threads waited for a CPU within 200 ms. The policy's interval is raised, at most fourfold, until the
    detection time covers that wait, or twice the wait if a session flapped. A hypervisor's steal time counts only after
    a flap, because it may not have affected ovs-vswitchd. Timers that the operator set explicitly are never changed.
    """
    base = cluster.bfd
    if cluster.own_bfd is not None:
        return base
    worst_ms = max((_needed_ms(pressure, now_s) for pressure in pressures.values()), default=0)
    for interval_ms in (
        base.min_rx_ms,
        *(step for step in INTERVALS_MS if base.min_rx_ms < step <= MAX_SLOWDOWN * base.min_rx_ms),
    ):
        timers = Bfd(min_rx_ms=interval_ms, min_tx_ms=interval_ms, mult=base.mult)
        if timers.detect_ms >= worst_ms:
            break
    return timers


def step_towards(wanted: Bfd, current: Bfd) -> Bfd:
    """Return the timers to use next, on the way from the current to the wanted ones.

    If both ends slow down at the same moment, Open vSwitch may skip one's poll sequence. The next packet then follows
    at the new interval, but must arrive within the old detection time.
    """
    interval_ms = max(current.min_rx_ms, current.min_tx_ms)
    limit_ms = max(interval_ms * min(current.mult, wanted.mult) - interval_ms // 2, interval_ms * 3 // 2)
    return replace(wanted, min_rx_ms=min(wanted.min_rx_ms, limit_ms), min_tx_ms=min(wanted.min_tx_ms, limit_ms))


def _needed_ms(pressure: CpuPressureReport, now_s: float) -> int:
    """Return the shortest detection time that causes no false alarm under this CPU pressure."""
    return max([pressure.waited_ms, *(2 * flap.late_ms for flap in _recent_flaps(pressure, now_s))])


def _recent_flaps(pressure: CpuPressureReport, now_s: float) -> list[Flap]:
    """Return the recent flaps, ignoring those far in the future, which a wrong clock would make count forever."""
    return [flap for flap in pressure.flaps if abs(now_s - flap.at_s) <= RECENT_S]


def warnings(cluster: Cluster, pressures: Mapping[str, CpuPressureReport], now_s: float) -> Iterator[tuple[str, str]]:
    """Yield the host and the message for slowed timers, and for sessions that flapped because a host was busy."""
    timers = bfd_timers(cluster, pressures, now_s)
    if timers != cluster.bfd:
        busy = max(sorted(pressures), key=lambda host: _needed_ms(pressures[host], now_s))
        slowed = f"BFD detects a gateway failure after {timers.detect_ms} ms instead of {cluster.bfd.detect_ms} ms"
        yield busy, f"{slowed}: {_why_slow(busy, pressures[busy], now_s)}"
    for host, pressure in sorted(pressures.items()):
        late = [flap for flap in _recent_flaps(pressure, now_s) if 2 * flap.late_ms >= cluster.bfd.detect_ms]
        if late:
            peers = ", ".join(sorted({flap.peer for flap in late}))
            yield host, f"BFD between {host} and {peers} flapped {len(late)} times while {_why_late(host, late)}"


def _why_slow(host: str, busy: CpuPressureReport, now_s: float) -> str:
    stolen_ms = max((flap.stolen_ms for flap in _recent_flaps(busy, now_s)), default=0)
    if 2 * stolen_ms < _needed_ms(busy, now_s):
        return f"{host} is so busy that its ovs-vswitchd waits for a CPU"
    return f"the hypervisor of {host} withheld a CPU for up to {stolen_ms} ms, and BFD flapped"


def _why_late(host: str, flaps: Sequence[Flap]) -> str:
    worst = max(flaps, key=lambda flap: flap.late_ms)
    if worst.stolen_ms > worst.waited_ms:
        stolen_ms = worst.stolen_ms
        return (
            f"the hypervisor of {host} withheld a CPU for up to {stolen_ms} ms: the cause is CPU steal, not the network"
        )
    waited_ms = worst.waited_ms
    return f"ovs-vswitchd on {host} waited up to {waited_ms} ms for a CPU: the cause is a busy host, not the network"
