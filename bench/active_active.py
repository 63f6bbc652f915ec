"""Benchmark: the outage of an active-active router's affected flows, beside that of an active-standby router.

    .venv/bin/python -m bench.active_active [--rounds N]

It needs root and an idle machine. Both routers are active on the gateway that loses its power, so each round measures
them under the same fault.
"""

import argparse
import contextlib
import os
import re
import signal
import statistics
import tempfile
import time
from itertools import pairwise

from bench.line import Goal, print_line
from bench.sessions import AFTER_FAILOVER_S, PING_INTERVAL_S
from tests.lab.labs import IN_GUEST

from ovenbird.model.cluster import Timers
from ovenbird_lab.drill.connections.site import COMPUTE, READY_S, UPSTREAM, WORKLOADS, Site, running_site, wait_until
from ovenbird_lab.drill.load.testbed import attach, document, wait_attached

PEER = "standby"
"""The name of the active-standby router, and of its network and workload."""


def add_peer(site: Site) -> None:
    """Declare the active-standby router."""
    site.apply(
        document("Router", PEER, {"external": {"network": "public"}, "gateways": {"failback": "manual"}}),
        document("Network", PEER, {"cidr": "192.168.2.0/24", "router": PEER}),
        document("Port", PEER, {"network": PEER}),
    )
    attach(site.api, PEER, COMPUTE)
    wait_attached(site.api, [PEER], READY_S)
    site.wait_healthy()


def gateway_of_peer(site: Site) -> str:
    """Return the active gateway of the active-standby router."""
    return str(site.api.get(f"/v1/objects/Router/{PEER}")["legs"][0]["active"])


def lose_power(site: Site) -> dict[str, float]:
    """Return the outage of each workload in ms. The two behind the active-active router use different gateways."""
    site.spread()
    failing = gateway_of_peer(site)
    words = ["ping", "-nD", "-w120", f"-i{PING_INTERVAL_S}", UPSTREAM]
    outages_ms = {}
    with contextlib.ExitStack() as stack:
        pings = {}
        for name in (*WORKLOADS, PEER):
            workload = site.lab.node(COMPUTE).workload(name)
            workload.run(["ping", "-c3", "-w30", "-i0.2", UPSTREAM], timeout_s=40).checked(subject=name)
            replies = stack.enter_context(tempfile.TemporaryFile("w+"))
            pings[name] = workload.popen(words, stdout=replies, start_new_session=True), replies
        time.sleep(1)
        fault_s = time.time()
        site.lab.power_off(failing)
        time.sleep(AFTER_FAILOVER_S)
        wait_until(
            "the routers have failed over", lambda: failing not in (gateway_of_peer(site), *site.placement().values())
        )
        for name, (ping, replies) in pings.items():
            end_s = time.time()
            os.killpg(ping.pid, signal.SIGINT)
            ping.wait()
            replies.seek(0)
            times_s = [float(at) for at in re.findall(r"\[([\d.]+)\] 64 bytes", replies.read())]
            gaps_s = [later - earlier for earlier, later in pairwise([*times_s, end_s]) if later > fault_s]
            outages_ms[name] = 1000 * max(gaps_s)
    site.lab.power_on(failing)
    site.wait_healthy()
    return outages_ms


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    timers = Timers.CONSERVATIVE if IN_GUEST else Timers.NORMAL
    with running_site(f"bench-{os.getpid()}", timers, "active-active") as site:
        add_peer(site)
        runs = [lose_power(site) for _ in range(rounds)]
    affected = [round(max(run[name] for name in WORKLOADS)) for run in runs]
    unaffected = [round(min(run[name] for name in WORKLOADS)) for run in runs]
    peer = [round(run[PEER]) for run in runs]
    results = {
        "name": "active-active: outage in ms after a power loss, beside active-standby",
        "ours": statistics.median(affected),
        "peer": statistics.median(peer),
        "ratio": round(statistics.median(affected) / statistics.median(peer), 2),
        "unaffected_ms": statistics.median(unaffected),
        "runs": [affected, peer, unaffected],
    }
    print_line(results, Goal("ratio", "<=", 1.1))


if __name__ == "__main__":
    main()
