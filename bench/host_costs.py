"""Measures what the hosts of an idle lab use, and how long requests to it take."""

from __future__ import annotations

import contextlib
import itertools
import json
import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from ovenbird.api.northd_progress import SETTLE_S
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import ovenbird_command

IDLE_S, RUNS, REALISED_S = 20.0, 7, 60.0
DATABASES = ("ovnnb_db", "ovnsb_db", "db")
_numbers = itertools.count()


def _counters(pid: int) -> tuple[float, int, int]:
    """Return a process's CPU seconds, bytes written to disk, and resident kB."""
    process = Path(f"/proc/{pid}")
    cpu_ns = sum(int(each.read_text().split()[0]) for each in process.glob("task/*/schedstat"))
    written = int((process / "io").read_text().partition("\nwrite_bytes:")[2].split()[0])
    return cpu_ns / 1e9, written, int((process / "status").read_text().partition("VmRSS:")[2].split()[0])


def idle_costs(lab: Lab, roles: dict[str, list[str]]) -> dict[str, float]:
    """Return, by role, the CPU in percent of a core and the memory of the agent and the daemons; and the disk writes.

    A role's value is the highest among its hosts for central hosts, whose leaders do more, and else the median.
    """
    pids = {
        (name, daemon): each.pid
        for name in itertools.chain(*roles.values())
        for daemon, each in lab.node(name).pids().items()
    }
    began_s, before = time.monotonic(), {key: _counters(pid) for key, pid in pids.items()}
    time.sleep(IDLE_S)
    after, took_s = {key: _counters(pid) for key, pid in pids.items()}, time.monotonic() - began_s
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


def latencies(lab: Lab) -> dict[str, float]:
    """Return the time of `ovenbird status` and of its request alone, and until a change is in NB and on all chassis.

    The order matters: after a change, every chassis confirms it with a write to SB, which delays the rest.
    """
    api = LabApi(lab)

    def change() -> None:
        name, _ = declare_port(api)
        deadline_s = time.monotonic() + 30
        while not api.get(f"/v1/objects/Port/{name}")["realised"]["nb"] and time.monotonic() < deadline_s:
            time.sleep(0.002)

    status = [*ovenbird_command(), "--lab", lab.name, "status"]
    found = {
        "status_ms": median_ms(lambda: subprocess.run(status, capture_output=True, check=False, timeout=60)),
        "status_request_ms": median_ms(lambda: api.get("/v1/status")),
        "change_ms": median_ms(change),
    }
    time.sleep(2 * SETTLE_S)
    with contextlib.suppress(TimeoutError, OvenbirdError):  # the figure is then missing
        wait_realised(api)
        found["realised_ms"] = median_ms(lambda: wait_realised(api), runs=1)
    return found


def wait_realised(api: LabApi, revision: int | None = None) -> None:
    """Wait until every chassis has confirmed a revision, by default the latest. Raises TimeoutError."""
    report = api.post("/v1/wait", {"revision": revision, "timeout_s": REALISED_S}, timeout_s=2 * REALISED_S)
    if report["state"] != "done":
        raise TimeoutError(report["detail"])
