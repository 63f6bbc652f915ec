"""Benchmark: what connection replication achieves and costs, beside the same lab with replication off.

    .venv/bin/python -m bench.sessions [--count N]        (needs root and an idle machine)

Prints three JSON lines: a drain with `--count` connections and with a tenth of them, a power loss, and the throughput
of one TCP connection while the others are being replicated.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import subprocess
import time
from itertools import pairwise
from pathlib import Path

from bench.line import Goal, print_line

from ovenbird_lab.drill.connections.run import DRAIN, MIN_AGE_S, POWER_LOSS, Outcome, run_event
from ovenbird_lab.drill.connections.site import COMPUTE, GATEWAYS, UPSTREAM, Site, open_cases, running_site, wait_until
from ovenbird_lab.drill.connections.traffic import survivors

ROUNDS = 3
PINGS, PING_INTERVAL_S = 400, 0.01
BULK_BYTES, BULK_S = 20_000_000, 12.0


def peak_mb(site: Site) -> float:
    """Return the sum of the peak resident memory of both gateways' agents, and reset it."""
    total_kb = 0
    for name in GATEWAYS:
        process = Path(f"/proc/{site.lab.node(name).pids()['agent'].pid}")
        total_kb += int(process.joinpath("status").read_text().partition("VmHWM:")[2].split()[0])
        process.joinpath("clear_refs").write_text("5")
    return total_kb / 1024


def drain(site: Site, count: int) -> None:
    """Measure drains with a tenth of the connections and with all."""
    took_s, grown_mb = [], []
    run_event(site, DRAIN, "planned", connections=10, idle_s=0)  # loads what the first copy needs
    peak_mb(site)
    idle_mb = peak_mb(site)
    for connections in (count // 10, count):
        moved, back = run_event(site, DRAIN, "planned", connections=connections, idle_s=0)
        took_s.append(moved.took_s)
        grown_mb.append(round(peak_mb(site) - idle_mb, 1))
    (control,) = run_event(site, DRAIN, "off", connections=count, idle_s=0)
    results = {
        "name": f"sessions: share of {count} that survive a drain and the failback",
        "ours": min(moved.share, back.share),
        "peer": round(control.share, 4),
        "move_s": took_s,
        "move_without_s": control.took_s,
        "memory_mb": grown_mb,
        "time_growth": round(took_s[1] / took_s[0], 1),
        "memory_growth": round(grown_mb[1] / max(grown_mb[0], 1.0), 1),
    }
    print_line(results, Goal("ours", ">=", 1), Goal("time_growth", "<=", 12), Goal("memory_growth", "<=", 12))


def lose_power(site: Site, mode: str, count: int) -> tuple[float, float, float]:
    """Return the throughput in Mbit/s before a power loss, its outage in ms, and the share of surviving connections."""
    site.set_replication(mode)
    active, standby = site.active(), site.standby()
    with site.endpoints() as endpoints:
        open_cases(endpoints, count)
        endpoints["vm1"].open("bulk", UPSTREAM, 1, first_port=9000)
        time.sleep(MIN_AGE_S)
        began_s, sent = time.monotonic(), 0
        while time.monotonic() - began_s < BULK_S:
            found = endpoints["outside"].ask("check", quiet_s=BULK_S, bulk_bytes=BULK_BYTES, case="bulk")
            sent += BULK_BYTES * found["bulk"]["survived"]
        mbit_s = 8e-6 * sent / (time.monotonic() - began_s)
        words = ["ping", "-nD", f"-c{PINGS}", f"-i{PING_INTERVAL_S}", UPSTREAM]
        ping = site.lab.node(COMPUTE).workload("vm1").popen(words, stdout=subprocess.PIPE, text=True)
        assert ping.stdout is not None
        before = "".join(ping.stdout.readline() for _ in range(20))
        site.lab.power_off(active)
        replies_s = [float(at) for at in re.findall(r"\[([\d.]+)\] 64 bytes", before + ping.stdout.read())]
        ping.wait()
        wait_until("the router has failed over", lambda: site.active() == standby)
        outcome = Outcome(event=POWER_LOSS, replication=mode, cases=survivors(endpoints.values()), took_s=0)
    site.lab.power_on(active)
    site.wait_healthy()
    return mbit_s, 1000 * max(later - earlier for earlier, later in pairwise(replies_s)), outcome.share


def power_loss(site: Site, count: int) -> None:
    """Measure power losses and throughput, alternating between the two settings."""
    runs = [[lose_power(site, mode, count) for mode in ("continuous", "off")] for _ in range(ROUNDS)]
    ours, peer = ([statistics.median(values) for values in zip(*each, strict=True)] for each in zip(*runs, strict=True))
    results = {
        "name": f"sessions: outage in ms after a power loss with {count}",
        "ours": round(ours[1]),
        "peer": round(peer[1]),
        "ratio": round(ours[1] / peer[1], 2),
        "survived": round(min(each[0][2] for each in runs), 4),
        "survived_without": round(peer[2], 4),
    }
    print_line(results, Goal("ratio", "<=", 1.1), Goal("survived", ">=", 0.99))
    results = {
        "name": f"sessions: Mbit/s of one TCP connection beside {count}",
        "ours": round(ours[0]),
        "peer": round(peer[0]),
        "ratio": round(ours[0] / peer[0], 2),
        "runs": [[round(each[0]) for each in run] for run in runs],
    }
    print_line(results, Goal("ratio", ">=", 0.95))


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=10_000)
    count = parser.parse_args().count
    with running_site(f"bench-{os.getpid()}") as site:
        drain(site, count)
        power_loss(site, count)


if __name__ == "__main__":
    main()
