"""Measures how long ovs-vswitchd waits for a CPU, and which BFD sessions flap in the meantime. Read-only.

The kernel counts how long each thread was runnable but not running (proc(5), /proc/pid/schedstat). That shows a busy
host, and is not distorted by this process's own load. It excludes time that a hypervisor steals from a virtual machine,
so steal time is measured separately.
"""

import asyncio
import os
import time
from collections import deque
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.database import bfd_interfaces
from ovenbird.model.reports.sections import CpuPressureReport, Flap
from ovenbird.plan.gateways.bfd_timers import wait_class
from ovenbird.process.daemons import daemon
from ovenbird.process.system import cpu_time

SAMPLE_S, RELAXED_SAMPLE_S = 0.2, 1.0
IDLE_WAIT_MS = 25.0
"""Sampling may be relaxed once no sample within `WINDOW_S` had a longer wait."""
WINDOW_S = 60.0
"""The worst wait within this window counts, so that faster timers do not return between two bursts of load."""
BEFORE_FLAP_S = 3.0
NON_BFD_THREADS = ("revalidator", "urcu", "ct_clean", "dpif_")
"""Name prefixes of the ovs-vswitchd threads that do not handle BFD."""
NAME_CACHE_S = 5.0
"""How long thread names are cached."""
STARTING_S = 5.0
"""A newly started ovs-vswitchd builds everything at once, so its waits during this time are ignored."""
SHORT_S = 1.5
"""A session that failed because this host was slow was up again after 0.7 to 1.0 s (seven cases measured).

If the peer was killed and restarted, it took at least 2.6 s.
"""
FLAPS_KEPT = 20


class SlidingMaximum:
    """The maximum of the measurements in a sliding time window."""

    def __init__(self) -> None:
        self._falling: deque[tuple[float, float]] = deque()
        """(monotonic time, ms), where each entry is the maximum since its time."""

    def add(self, now_s: float, ms: float) -> None:
        """Add a measurement, and drop those older than `WINDOW_S`."""
        while self._falling and self._falling[-1][1] <= ms:
            self._falling.pop()
        self._falling.append((now_s, ms))
        while self._falling[0][0] < now_s - WINDOW_S:
            self._falling.popleft()

    def class_since(self, since_s: float) -> int:
        """Return the bucket of the maximum since `since_s`, or 0 if there are no measurements."""
        return wait_class(next((ms for at_s, ms in self._falling if at_s >= since_s), 0.0))


class CpuPressureMonitor:
    """Measures the CPU pressure on one host."""

    def __init__(self, chassis: Chassis, *, is_relaxed: bool = False) -> None:
        """With `is_relaxed`, it samples less often while the host does not wait for a CPU."""
        self._is_relaxed = is_relaxed
        self._extra_s = 0.0
        """How much longer than `SAMPLE_S` the current interval is."""
        self._busy_s = -WINDOW_S
        self._chassis = chassis
        self._waited_ns: dict[str, int] = {}
        """Thread -> its total wait since it started."""
        self._non_bfd: set[str] = set()
        """The threads that do not handle BFD."""
        self._known: set[str] = set()
        """The threads whose names were read. A thread sets its name shortly after it starts."""
        self._named_s = 0.0
        self._waits, self._steal_times = SlidingMaximum(), SlidingMaximum()
        self._stolen_ms: Mapping[str, float] = {}
        self._started, self._since_s, self._sampled_s = 0, 0.0, 0.0
        self._flap_counts: dict[str, int] = {}
        self._up_s: dict[str, float] = {}
        """Peer -> when its session was last seen up."""
        self._flaps: deque[Flap] = deque(maxlen=FLAPS_KEPT)

    def report(self) -> CpuPressureReport:
        """Return the results for the host report."""
        waited_ms = self._waits.class_since(time.monotonic() - WINDOW_S)
        return CpuPressureReport(waited_ms=waited_ms, flaps=tuple(self._flaps))

    async def run(self) -> None:
        """Measure until cancelled."""
        await self._chassis.settled.wait()
        while True:
            self._sample(time.monotonic())
            is_idle = self._is_relaxed and time.monotonic() - self._busy_s > WINDOW_S
            self._extra_s = RELAXED_SAMPLE_S - SAMPLE_S if is_idle else 0.0
            await asyncio.sleep(SAMPLE_S + self._extra_s)

    def _sample(self, now_s: float) -> None:
        running = daemon.find(self._chassis.vswitchd_spec)
        counts = self._waits_ns(running.pid, now_s) if running is not None else {}
        waited_ms = max(
            ((count - self._waited_ns[thread]) / 1e6 for thread, count in counts.items() if thread in self._waited_ns),
            default=0.0,
        )
        # A late sample covers many waits, so scale it down to one sampling interval.
        scale = SAMPLE_S / max(SAMPLE_S, now_s - self._sampled_s)
        self._waited_ns, self._sampled_s = counts, now_s
        if running is not None and running.started != self._started:
            self._started, self._since_s = running.started, now_s
        if now_s - self._since_s < STARTING_S:
            waited_ms = 0.0
        if waited_ms > IDLE_WAIT_MS:
            self._busy_s = now_s
        self._waits.add(now_s, scale * waited_ms)
        self._sample_steal_time(now_s)
        self._sample_flaps()

    def _sample_steal_time(self, now_s: float) -> None:
        before = self._stolen_ms
        with suppress(OSError, ValueError):
            self._stolen_ms = cpu_time.stolen_ms()
        self._steal_times.add(now_s, max(cpu_time.steal_delta_ms(before, self._stolen_ms).values(), default=0.0))

    def _sample_flaps(self) -> None:
        replica = self._chassis.replica
        if replica is None or not replica.synced:
            return
        for remote, interface in bfd_interfaces(replica):
            status = interface["bfd_status"]
            if status.get("state") == "up" and status.get("flap_count", "").isdigit():
                self._note_session_up(self._chassis.host_of(remote), int(status["flap_count"]))

    def _note_session_up(self, peer: str, count: int) -> None:
        now_s = time.monotonic()
        is_flap = count > self._flap_counts.get(peer, count)
        # A session that was down for longer had really lost its peer, for example because the peer died.
        if is_flap and now_s - self._up_s.get(peer, 0.0) < SHORT_S + self._extra_s:
            since_s = now_s - BEFORE_FLAP_S
            flap = Flap(
                peer=peer,
                at_s=round(time.time(), 1),
                waited_ms=self._waits.class_since(since_s),
                stolen_ms=self._steal_times.class_since(since_s),
            )
            self._flaps.append(flap)
            self._chassis.news.set()
        self._flap_counts[peer], self._up_s[peer] = count, now_s

    def _waits_ns(self, pid: int, now_s: float) -> dict[str, int]:
        """Return the total CPU wait of each thread that may handle BFD."""
        tasks = f"/proc/{pid}/task"
        try:
            threads = {thread.name for thread in os.scandir(tasks)}
        except OSError:  # the process has exited
            return {}
        if threads != self._known or now_s - self._named_s > NAME_CACHE_S:
            self._known, self._named_s = threads, now_s
            self._non_bfd = {
                thread for thread in threads if _text(f"{tasks}/{thread}/comm").startswith(NON_BFD_THREADS)
            }
        found = {}
        for thread in threads - self._non_bfd:
            with suppress(ValueError, IndexError):
                found[thread] = int(_text(f"{tasks}/{thread}/schedstat").split()[1])
        return found


def _text(path: str) -> str:
    """Read a file in /proc; return "" if its thread has exited."""
    try:
        return daemon.read_small_file(path)
    except OSError:
        return ""
