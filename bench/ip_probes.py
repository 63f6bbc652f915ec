"""Benchmark: the CPU time of an idle gateway's agent with its IP probes, beside that without them.

    .venv/bin/python -m bench.ip_probes

It needs root and an idle machine. The gateway serves one dual-stack router.
The probes are turned on and off in turn.
"""

import os
import statistics
import time

from bench.host_costs import process_counters
from bench.line import Goal, print_line

from ovenbird_lab.drill.connections.site import Site, running_site
from ovenbird_lab.drill.load.testbed import document

ROUNDS, SETTLE_S, IDLE_S = 4, 3.0, 15.0


def idle_cpu_percent(site: Site, spec: dict[str, object]) -> float:
    """Return the share of a core that the active gateway's agent uses with this external network."""
    site.apply(document("ExternalNetwork", "public", spec))
    pid = site.lab.node(site.active()).daemon("agent").pid
    time.sleep(SETTLE_S)
    before_s, _, _ = process_counters(pid)
    time.sleep(IDLE_S)
    after_s, _, _ = process_counters(pid)
    return round(100 * (after_s - before_s) / IDLE_S, 2)


def main() -> None:
    """Measure, and print the result."""
    ours, peer = [], []
    with running_site(f"bench-{os.getpid()}") as site:
        spec = site.api.get("/v1/objects/ExternalNetwork/public")["spec"]
        for _ in range(ROUNDS):
            peer.append(idle_cpu_percent(site, spec | {"monitors": []}))
            ours.append(idle_cpu_percent(site, spec))
    ratio = round(statistics.median(ours) / statistics.median(peer), 2)
    results = {"name": "ip_probes", "ours_percent": ours, "peer_percent": peer, "ratio": ratio}
    print_line(results, Goal("ratio", "<=", 1.1))


if __name__ == "__main__":
    main()
