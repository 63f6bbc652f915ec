"""Benchmark: time until a lab of 3 central, 2 gateway and 2 compute nodes is ready.

    ours   `ovenbird lab up`, until the cluster reports healthy. Includes the agents, the controller and the
           Ovenbird database.
    peer   bench/lab_up_peer.sh, a serial shell script with the stock daemons, until all chassis are registered.

    .venv/bin/python -m bench.lab_up [--rounds N]        (needs root)

Prints one JSON line. `cpu_s` has the CPU time of the median run: that of the whole machine, and of each kind of daemon.
The rest is mostly that of the commands `init`, `host add` and `join`.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from bench.line import Goal, print_line
from bench.realise_many import Run, cpu_by_kind

from ovenbird_lab.lab.lab import Lab

GOAL_S = 15.0
PEER = Path(__file__).with_name("lab_up_peer.sh")


def busy_ticks() -> int:
    """Return the time that all CPUs have spent in processes and interrupts (proc_stat(5))."""
    user, nice, system, _, _, hard, soft = map(int, Path("/proc/stat").read_text("ascii").split()[1:8])
    return user + nice + system + hard + soft


def run_ours(name: str) -> Run:
    """Create and remove a lab, and return what `lab up` took."""
    ovenbird = str(Path(sys.executable).with_name("ovenbird"))
    quiet = {"stderr": subprocess.PIPE, "text": True}
    try:
        began, before = time.perf_counter(), busy_ticks()
        done = subprocess.run([ovenbird, "lab", "up", "--name", name], timeout=120, check=False, **quiet)
        took, busy = time.perf_counter() - began, busy_ticks() - before
        if done.returncode != 0:
            raise RuntimeError(done.stderr)
        used = cpu_by_kind(each.pid for node in Lab.open(name).nodes.values() for each in node.processes())
        return Run.from_ticks(took, {"machine": busy, **dict(used.most_common())})
    finally:
        subprocess.run([ovenbird, "lab", "down", "--name", name], timeout=60, check=True, **quiet)


def peer_s() -> float:
    """Run the script as PID 1 of new namespaces, so that all of its children exit with it."""
    command = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", str(PEER)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode != 0:
        raise RuntimeError(done.stderr)
    return float(done.stdout.split()[-1])


def main() -> None:
    """Measure both alternately, so that machine load affects both."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    pairs = [(run_ours(f"bench-{os.getpid()}"), peer_s()) for _ in range(rounds)]
    median = sorted((run for run, _ in pairs), key=lambda run: run.took_s)[rounds // 2]
    ours, peer = median.took_s, statistics.median(took_s for _, took_s in pairs)
    line = {
        "name": "lab_up",
        "unit": "s",
        "ours": round(ours, 2),
        "peer": round(peer, 2),
        "limit": None,
        "ratio": round(ours / peer, 2),
        "rounds": rounds,
        "cpu_s": median.cpu_s,
    }
    print_line(line, Goal("ours", "<=", GOAL_S))


if __name__ == "__main__":
    main()
