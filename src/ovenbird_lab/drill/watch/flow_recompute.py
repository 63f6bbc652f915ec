"""Measures the CPU time and CPU wait time of each ovn-controller after a fault.

ovn-controller 23.03 recomputes all flows of its host when BFD declares another host dead, and a gateway cannot forward
for newly claimed routers until that is done. The hosts of a lab recompute at the same time on a few shared CPUs,
whereas dedicated hosts would not wait for each other. The kernel counts both times per thread (proc(5),
/proc/pid/schedstat), which distinguishes a busy machine from slow software. This observer must not signal any process.
"""

import asyncio
import contextlib
import itertools
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.lab import Lab

DAEMON = "ovn-controller"
SAMPLE_S = 0.05
MAX_DELAY_S = 5.0
"""A burst that starts later than this after the fault is unrelated to it."""
BUSY = 0.5
"""A process counts as busy if it ran or waited for a CPU for this fraction of a sampling interval."""
MIN_REPORTED_MS = 20.0


@dataclass(frozen=True, slots=True)
class Sample:
    """The scheduler counters of a thread at one moment, in nanoseconds."""

    at_ns: int
    """Unix time."""
    computed_ns: int
    waited_ns: int


def burst(samples: Sequence[Sample], fault_ns: int) -> dict[str, float]:
    """Return the longest busy period after a fault as {"computed_ms", "waited_ms"}, or {} if it is negligible.

    The sum is the duration on this machine; "computed_ms" alone is the duration on a dedicated CPU.
    """
    longest = found = (0, 0)
    for before, after in itertools.pairwise(samples):
        computed, waited = after.computed_ns - before.computed_ns, after.waited_ns - before.waited_ns
        is_busy = computed + waited >= BUSY * (after.at_ns - before.at_ns) and computed > 0
        # Samples from before the fault are not a reaction to it.
        if not is_busy or before.at_ns < fault_ns:
            found = (0, 0)
            continue
        if found == (0, 0) and before.at_ns > fault_ns + MAX_DELAY_S * 1e9:
            break
        found = (found[0] + computed, found[1] + waited)
        longest = max(longest, found, key=sum)
    if longest[0] < MIN_REPORTED_MS * 1e6:
        return {}
    return {"computed_ms": round(longest[0] / 1e6, 1), "waited_ms": round(longest[1] / 1e6, 1)}


def describe_bursts(computing: Mapping[str, Mapping[str, float]]) -> list[str]:
    """Return text lines that summarize the bursts of a run, or an empty list if there were none."""
    if not computing:
        return []
    latest = max(computing, key=lambda name: sum(computing[name].values()))
    needed_ms, waited_ms = computing[latest]["computed_ms"], computing[latest]["waited_ms"]
    most = max(computing, key=lambda name: computing[name]["computed_ms"])
    return [
        (
            f"flows recomputed on {len(computing)} hosts; the slowest took {needed_ms + waited_ms:.0f} ms "
            f"({latest}: {needed_ms:.0f} ms of CPU time, {waited_ms:.0f} ms waiting for a CPU)"
        ),
        f"with dedicated CPUs: {computing[most]['computed_ms']:.0f} ms at most ({most})",
    ]


class RecomputeWatch:
    """Samples the ovn-controllers of a lab. A process that restarts during the run is no longer sampled."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._samples: dict[str, list[Sample]] = {}

    def bursts(self, fault_ns: int) -> dict[str, Mapping[str, float]]:
        """Return the `burst` of each node that had one."""
        found = {name: burst(samples, fault_ns) for name, samples in sorted(self._samples.items())}
        return {name: one for name, one in found.items() if one}

    async def watch(self) -> None:
        """Sample until cancelled."""
        files = await asyncio.to_thread(self._files)
        while files:
            for name, path in list(files.items()):
                try:
                    computed, waited, _ = path.read_text(encoding="ascii").split()
                except OSError, ValueError:  # the process has exited
                    del files[name]
                else:
                    self._samples.setdefault(name, []).append(Sample(time.time_ns(), int(computed), int(waited)))
            await asyncio.sleep(SAMPLE_S)
        await asyncio.Event().wait()

    def _files(self) -> dict[str, Path]:
        found = {}
        for name, node in self._lab.nodes.items():
            with contextlib.suppress(OvenbirdError):
                if (process := node.pids().get(DAEMON)) is not None:
                    found[name] = Path(f"/proc/{process.pid}/schedstat")
        return found
