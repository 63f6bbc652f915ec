"""Benchmark: what connection replication achieves and costs, beside the same lab with replication off.

    .venv/bin/python -m bench.sessions [--count N] [drain] [power-loss] [throughput] [idle-tables]

It needs root and an idle machine.

Prints three JSON lines: a drain with `--count` connections and with a tenth of them, a power loss, and the throughput
of one TCP connection while the others are being replicated. With the kernel datapath, a fourth has the
agents' CPU time with a large table.
"""

import argparse
import os
import re
import signal
import statistics
import sys
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from bench.conntrack import room_for
from bench.line import Goal, print_line
from tests.lab.labs import IN_GUEST

from ovenbird.model.cluster import Timers
from ovenbird_lab.drill.connections.run import DRAIN, MIN_AGE_S, POWER_LOSS, USERSPACE_SHARE, Outcome, run_event
from ovenbird_lab.drill.connections.site import (
    COMPUTE,
    GATEWAYS,
    ROUTER_ADDRESS,
    UPSTREAM,
    Site,
    open_cases,
    running_site,
    wait_until,
)
from ovenbird_lab.drill.connections.traffic import Endpoint, survivors

ROUNDS = 3
YOUNG = 100
"""Connections that are opened as late before a power loss as the datapath's promise allows."""
TABLES, IDLE_S = (2_500, 250_000), 60.0
SETTLE_S = 120.0
"""Until then, an entry counts as new and is looked up a few more times."""
PING_INTERVAL_S, AFTER_FAILOVER_S = 0.03 if IN_GUEST else 0.01, 3.0
BULK_BYTES, BULK_S = 20_000_000, 12.0
FILL = f"""
import asyncio, sys
from ovenbird.host.conntrack.kernel import KernelConntrack
from ovenbird.plan.conntrack.entries import TCP, Ends, Entry

def entry(number):
    server, port = f"198.51.100.{{number // 50_000}}", 1024 + number % 50_000
    ends = Ends("192.168.1.200", server, port, 443), Ends(server, "{ROUTER_ADDRESS}", 443, port)
    return Entry(zone=zone, protocol=TCP, original=ends[0], reply=ends[1])

zone, first, end = map(int, sys.argv[1:])
for at in range(first, end, 500):
    assert not asyncio.run(KernelConntrack().create([*map(entry, range(at, at + 500))], udp_timeout_s=0, evicts=False))
"""
"""Creates established connections of the router, without sending a packet."""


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
        "resets": back.resets.delivered / back.resets.sent if back.resets else 0,
        "move_s": took_s,
        "move_without_s": control.took_s,
        "memory_mb": grown_mb,
        "time_growth": round(took_s[1] / took_s[0], 1),
        "memory_growth": round(grown_mb[1] / max(grown_mb[0], 1.0), 1),
    }
    print_line(
        results,
        Goal("ours", ">=", 1),
        Goal("resets", ">=", 1),
        Goal("time_growth", "<=", 12),
        Goal("memory_growth", "<=", 12),
    )


def throughput_mbit_s(endpoints: dict[str, Endpoint], number: int) -> float:
    """Return the throughput of a new TCP connection."""
    case, sent = f"bulk{number}", 0
    endpoints["vm1"].open(case, UPSTREAM, 1, first_port=9000 + number)
    began_s = time.monotonic()
    while time.monotonic() - began_s < BULK_S:
        found = endpoints["outside"].ask("check", quiet_s=BULK_S, bulk_bytes=BULK_BYTES, case=case)
        sent += BULK_BYTES * found[case]["survived"]
    return 8e-6 * sent / (time.monotonic() - began_s)


def lose_power(site: Site, endpoints: dict[str, Endpoint], number: int) -> tuple[float, float]:
    """Return the outage of a power loss in ms, and the share of surviving connections."""
    active, standby, min_age_s = site.active(), site.standby(), MIN_AGE_S[site.datapath()]
    words = ["ping", "-nD", "-w300", f"-i{PING_INTERVAL_S}", UPSTREAM]
    with tempfile.TemporaryFile("w+") as replies:
        ping = site.lab.node(COMPUTE).workload("vm1").popen(words, stdout=replies, start_new_session=True)
        endpoints["vm1"].open("young", UPSTREAM, YOUNG, first_port=8000 + number * YOUNG)
        time.sleep(min_age_s)
        fault_s = time.time()
        site.lab.power_off(active)
        wait_until("the router has failed over", lambda: site.active() == standby)
        time.sleep(AFTER_FAILOVER_S)
        os.killpg(ping.pid, signal.SIGINT)
        ping.wait()
        replies.seek(0)
        times_s = [float(at) for at in re.findall(r"\[([\d.]+)\] 64 bytes", replies.read())]
    gaps_s = [later - earlier for earlier, later in pairwise([*times_s, time.time()]) if later > fault_s]
    outcome = Outcome(event=POWER_LOSS, replication="", cases=survivors(endpoints.values()), took_s=0)
    site.lab.power_on(active)
    site.wait_healthy()
    print(f"power loss {number}: {max(gaps_s):.2f} s, {outcome.share:.2%} survived", file=sys.stderr)
    return 1000 * max(gaps_s), outcome.share


def is_replicated(site: Site, count: int) -> bool:
    """Whether the standby has all connections."""
    state = site.replication()
    return bool(state.get("replicated", 0) >= state.get("connections", 0) >= count)


def compared(name: str, ours: list[float], peer: list[float]) -> dict[str, object]:
    """Return the medians of the runs with and without replication."""
    one, other = statistics.median(ours), statistics.median(peer)
    values = {"ours": round(one), "peer": round(other), "ratio": round(one / other, 2)}
    return {"name": f"sessions: {name}", **values, "runs": [list(map(round, each)) for each in (ours, peer)]}


def power_loss(site: Site, count: int) -> None:
    """Measure power losses. The same connections go through all of them, at first with replication."""
    site.set_replication("continuous")
    with site.endpoints() as endpoints:
        open_cases(endpoints, count)
        ours = []
        for number in range(ROUNDS):
            wait_until("the standby has all connections", lambda: is_replicated(site, count))
            ours.append(lose_power(site, endpoints, number))
        site.set_replication("off")
        site.lab.node(site.standby()).run(["ovs-appctl", "dpctl/flush-conntrack"]).checked()
        peer = [lose_power(site, endpoints, ROUNDS + number) for number in range(ROUNDS)]
    results = compared(f"outage in ms after a power loss with {count}", [ms for ms, _ in ours], [ms for ms, _ in peer])
    results |= {"survived": round(min(share for _, share in ours), 4), "survived_without": round(peer[0][1], 4)}
    least = 1 if site.datapath() == "system" else USERSPACE_SHARE
    print_line(results, Goal("ratio", "<=", 1.1), Goal("survived", ">=", least))


def throughput(site: Site, count: int) -> None:
    """Measure one connection beside the others, alternating between the two settings."""
    runs: dict[str, list[float]] = {"continuous": [], "off": []}
    with site.endpoints() as endpoints:
        open_cases(endpoints, count)
        for number, mode in enumerate([*runs] * ROUNDS):
            site.set_replication(mode)
            wait_until("the standby has all connections", lambda mode=mode: mode == "off" or is_replicated(site, count))
            runs[mode].append(throughput_mbit_s(endpoints, number))
    print_line(compared(f"Mbit/s of one TCP connection beside {count}", *runs.values()), Goal("ratio", ">=", 0.95))


def cpu_s(site: Site) -> float:
    """Return the CPU time of both gateways' agents."""
    stats = (Path(f"/proc/{site.lab.node(name).pids()['agent'].pid}/stat").read_text() for name in GATEWAYS)
    return sum(int(ticks) for stat in stats for ticks in stat.rpartition(")")[2].split()[11:13]) / os.sysconf(
        "SC_CLK_TCK"
    )


def idle_tables(site: Site) -> None:
    """Measure the agents' CPU time with a small and a large table of idle connections."""
    site.set_replication("continuous")
    gateway, used_s, filled = site.lab.node(site.active()), [], 0
    with site.endpoints() as endpoints, room_for(2 * TABLES[-1]):
        endpoints["vm1"].open("idle", UPSTREAM, 1, first_port=9000)
        dump = gateway.run(["ovs-appctl", "dpctl/dump-conntrack"]).checked().stdout
        (zone,) = re.findall(rf"dst={ROUTER_ADDRESS},sport=\d+,dport=9000\),zone=(\d+)", dump)
        for size in TABLES:
            gateway.run([sys.executable, "-c", FILL, zone, str(filled), str(size)], timeout_s=900).checked()
            filled, deadline_s = size, time.monotonic() + 900
            while site.replication().get("replicated", 0) < size:
                assert time.monotonic() < deadline_s, site.replication()
                time.sleep(2)
            time.sleep(SETTLE_S if size > TABLES[0] else 10)
            before_s = cpu_s(site)
            time.sleep(IDLE_S)
            used_s.append(cpu_s(site) - before_s)
    results = {
        "name": f"sessions: CPU s of both agents in {IDLE_S:g} s with {TABLES[1]} idle entries, beside {TABLES[0]}",
        "ours": round(used_s[1], 2),
        "peer": round(used_s[0], 2),
        "ratio": round(used_s[1] / used_s[0], 2),
    }
    print_line(results, Goal("ratio", "<=", 1.5))


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("parts", nargs="*", default=["drain", "power-loss", "throughput", "idle-tables"])
    count, parts = (given := parser.parse_args()).count, given.parts
    with running_site(f"bench-{os.getpid()}", Timers.CONSERVATIVE if IN_GUEST else Timers.NORMAL) as site:
        if "drain" in parts:
            drain(site, count)
        if "power-loss" in parts:
            power_loss(site, count)
        if "throughput" in parts:
            throughput(site, count)
        if "idle-tables" in parts and site.datapath() == "system":
            idle_tables(site)


if __name__ == "__main__":
    main()
