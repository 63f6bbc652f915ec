"""Benchmark: what the prepared takeover costs an idle standby at a generated site.

    .venv/bin/python -m bench.idle_standby [--site NAME]        (needs root and an idle machine)

It uses the lab of `bench.failover`, once with `gateways.prepare_takeover` and once without. The figures are those of
the standby's agent and ovs-vswitchd together, because the switch holds the bundles.
"""

import argparse
import os
import statistics
import time

from bench.changes_go_on import exit_on_sigterm
from bench.failover import DEDICATED, await_prepared, await_rest, carried, declare, gather_routers
from bench.host_costs import idle_percents, process_counters
from bench.line import Goal, print_line
from bench.sites import SITES, Site

from ovenbird.host.gateways.takeover.standby import SECOND_COPY_S
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.spec import from_yaml


def idle_costs(site: Site, *, prepares: bool) -> tuple[float, int]:
    """Return the standby's median share of a core in percent, and its resident megabytes."""
    name = f"standby{os.getpid()}"
    try:
        lab = Lab.create(from_yaml(DEDICATED.lab_file(site, prepares=prepares), name=name))
        declare(lab, site)
        active = gather_routers(lab)
        if prepares:
            await_prepared(lab, active)
            time.sleep(SECOND_COPY_S)
        await_rest(lab)
        (standby,) = map(lab.node, carried(lab).keys() - {active})
        pids = [standby.daemon(daemon).pid for daemon in ("agent", "ovs-vswitchd")]
        return statistics.median(idle_percents(pids)), sum(process_counters(pid)[2] for pid in pids) // 1024
    finally:
        remove(name)


def main() -> None:
    """Measure both settings, and print the result."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--site", choices=SITES, default="reference")
    site = parser.parse_args().site
    (ours_percent, ours_mb), (peer_percent, peer_mb) = (idle_costs(SITES[site], prepares=on) for on in (True, False))
    results = {"name": f"idle standby, site {site}", "ours_percent": ours_percent, "peer_percent": peer_percent}
    results |= {"ratio": round(ours_percent / peer_percent, 2), "ours_mb": ours_mb, "more_mb": ours_mb - peer_mb}
    print_line(results, Goal("ratio", "<=", 2), Goal("more_mb", "<=", 100))


if __name__ == "__main__":
    main()
