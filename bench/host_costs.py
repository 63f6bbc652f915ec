"""Measures what the hosts of an idle lab use, and how long requests to it take."""

import contextlib
import itertools
import json
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import ovenbird_command

IDLE_S, RUNS, REALISED_S = 20.0, 7, 120.0
DATABASES = ("ovnnb_db", "ovnsb_db", "db")
_numbers = itertools.count()


def process_counters(pid: int) -> tuple[float, int, int]:
    """Return a process's CPU seconds, bytes written to disk, and resident kB."""
    process = Path(f"/proc/{pid}")
    cpu_ns = sum(int(each.read_text().split()[0]) for each in process.glob("task/*/schedstat"))
    written = int((process / "io").read_text().partition("\nwrite_bytes:")[2].split()[0])
    return cpu_ns / 1e9, written, int((process / "status").read_text().partition("VmRSS:")[2].split()[0])


def idle_percents(pids: Sequence[int], runs: int = 5, run_s: float = 12.0) -> list[float]:
    """Return the share of a core that some processes use together, for each run."""
    readings = [sum(process_counters(pid)[0] for pid in pids)]
    for _ in range(runs):
        time.sleep(run_s)
        readings.append(sum(process_counters(pid)[0] for pid in pids))
    return [round(100 * (after_s - before_s) / run_s, 2) for before_s, after_s in itertools.pairwise(readings)]


def cpu_meter(lab: Lab, names: Sequence[str]) -> Callable[[], dict[str, int]]:
    """Return a function that returns the CPU milliseconds of each daemon since now, on its busiest host."""

    def read() -> dict[tuple[str, int], float]:
        daemons = (item for name in names for item in lab.node(name).pids().items())
        return {(daemon, each.pid): process_counters(each.pid)[0] for daemon, each in daemons}

    def used_ms() -> dict[str, int]:
        found = Counter[str]()
        for (daemon, pid), cpu_s in read().items():
            found[daemon] = max(found[daemon], round(1000 * (cpu_s - before.get((daemon, pid), 0))))
        return dict(found.most_common())

    before = read()
    return used_ms


def idle_costs(lab: Lab, roles: dict[str, list[str]]) -> dict[str, float]:
    """Return, by role, the CPU in percent of a core and the memory of the agent and the daemons; and the disk writes.

    A role's value is the highest among its hosts for central hosts, whose leaders do more, and else the median.
    """
    pids = {
        (name, daemon): each.pid
        for name in itertools.chain(*roles.values())
        for daemon, each in lab.node(name).pids().items()
    }
    began_s, before = time.monotonic(), {key: process_counters(pid) for key, pid in pids.items()}
    time.sleep(IDLE_S)
    after, took_s = {key: process_counters(pid) for key, pid in pids.items()}, time.monotonic() - began_s
    found: dict[str, float] = {}
    for role, names in roles.items():
        pick = max if role == "central" else statistics.median
        for part in ("agent", "daemons"):
            keys = [
                [key for key in pids if key[0] == name and (key[1] == "agent") == (part == "agent")] for name in names
            ]
            cpu_s = pick([sum(after[key][0] - before[key][0] for key in each) for each in keys])
            found[f"{role}_{part}_cpu"] = round(100 * cpu_s / took_s, 2)
            found[f"{role}_{part}_mb"] = round(pick([sum(after[key][2] for key in each) for each in keys]) / 1024)
    sb_s = max(after[name, "ovnsb_db"][0] - before[name, "ovnsb_db"][0] for name in roles["central"])
    found["sb_cpu"] = round(100 * sb_s / took_s, 2)
    found["sb_mb"] = round(max(after[name, "ovnsb_db"][2] for name in roles["central"]) / 1024)
    written = max(sum(after[name, each][1] - before[name, each][1] for each in DATABASES) for name in roles["central"])
    files = lab.node(roles["central"][0]).path("/var/lib").glob("ov[en]*/*.db")
    found["database_mb"] = round(sum(each.stat().st_size for each in files) / 1e6, 1)
    return found | {"gb_per_day": round(written / took_s * 86_400 / 1e9, 2)}


def median_ms(action: Callable[[], object], runs: int = RUNS) -> float:
    """Return the median duration of some calls."""
    took_s = []
    for _ in range(runs):
        began_s = time.perf_counter()
        action()
        took_s.append(time.perf_counter() - began_s)
    return round(1000 * statistics.median(took_s), 1)


def declare_port(api: LabApi) -> tuple[str, int]:
    """Declare a new port, and return its name and the revision."""
    name = f"port{next(_numbers)}"
    text = json.dumps({"kind": "Port", "name": name, "spec": {"network": "blue"}})
    return name, api.post("/v1/apply", {"documents": [{"file": "bench", "text": text}]})["revision"]


def latencies(lab: Lab, centrals: Sequence[str]) -> dict[str, Any]:
    """Return the time of `ovenbird status` and of its request alone, and until a change is in NB and on all chassis.

    Each comes with the CPU time that the central hosts' daemons used during all its runs, idle work included.
    The order matters: after a change, every chassis confirms it with a write to SB, which delays the rest.
    """
    api = LabApi(lab)

    def change() -> None:
        name, _ = declare_port(api)
        deadline_s = time.monotonic() + 30
        while not api.get(f"/v1/objects/Port/{name}")["realised"]["nb"] and time.monotonic() < deadline_s:
            time.sleep(0.002)

    status = [*ovenbird_command(), "--lab", lab.name, "status"]
    found: dict[str, Any] = {}

    def measure(key: str, action: Callable[[], object], runs: int = RUNS) -> None:
        used_ms = cpu_meter(lab, centrals)
        found[f"{key}_ms"] = median_ms(action, runs)
        found[f"{key}_cpu_ms"] = used_ms()

    measure("status", lambda: subprocess.run(status, capture_output=True, check=False, timeout=60))
    measure("status_request", lambda: api.get("/v1/status"))
    measure("change", change)
    with contextlib.suppress(TimeoutError, OvenbirdError):  # the figure is then missing
        measure("realised", lambda: wait_realised(api), runs=1)
    return found


def wait_realised(api: LabApi, revision: int | None = None) -> None:
    """Wait until every chassis has confirmed a revision, by default the latest. Raises TimeoutError."""
    report = api.post("/v1/wait", {"revision": revision, "timeout_s": REALISED_S}, timeout_s=2 * REALISED_S)
    if report["state"] != "done":
        raise TimeoutError(report["detail"])
