"""Checks that the daemons' CPU priority is in effect under systemd (ADR 0015).

Outside the root CPU cgroup, only the weights of cgroups count. Inside it, nice values do.
"""

import time
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from ovenbird.process.atomic_file import read_or_empty
from ovenbird.process.daemons import unit

SLICE = "ovenbird.slice"
CHECK_INTERVAL_S = 20


def missing_priority(pids: Mapping[str, int]) -> str:
    """Return why one of these daemons has no precedence over guests, or ""."""
    return _checked(tuple(pids.items()), time.monotonic() // CHECK_INTERVAL_S) if unit.are_enabled() else ""


@lru_cache(maxsize=1)
def _checked(pids: tuple[tuple[str, int], ...], _period: float) -> str:
    for name, pid in pids:
        with suppress(OSError, ValueError):  # it has exited, or a cgroup was removed
            if why := priority_problem(name, pid):
                return why
    return ""


def priority_problem(name: str, pid: int, root: Path = Path("/")) -> str:
    """Return why a process has no precedence, or "". Raises `OSError` or `ValueError`."""
    process, tree, file = root / f"proc/{pid}", root / "sys/fs/cgroup", "cpu.weight"
    lines = (line.split(":", 2) for line in (process / "cgroup").read_text(errors="replace").splitlines())
    tops = {each: path.split("/")[1] for _, controllers, path in lines for each in controllers.split(",")}
    if "cpu" in tops:  # cgroup v1
        top, tree, file = tops["cpu"], tree / "cpu", "cpu.shares"
    else:
        top = tops.get("", "") if "cpu" in read_or_empty(tree / "cgroup.subtree_control").split() else ""
    if not top:
        uses_autogroups = read_or_empty(root / "proc/sys/kernel/sched_autogroup_enabled").strip() == "1"
        session = read_or_empty(process / "autogroup").split() if uses_autogroups else []
        niceness = int(session[-1] if session else (process / "stat").read_bytes().rpartition(b")")[2].split()[16])
        return "" if niceness < 0 else f"{name} has the nice value {niceness}, and no CPU weight applies"
    if top != SLICE:
        return f"{name} runs in {top} instead of {SLICE} until it is restarted"
    own = int((tree / SLICE / file).read_bytes())
    heavier = sorted({path.parent.name for path in tree.glob(f"*/{file}") if int(path.read_bytes()) >= own} - {SLICE})
    return f"{heavier[0]} has at least the CPU weight of {SLICE}" if heavier else ""
