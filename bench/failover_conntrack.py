"""Benchmark: a power loss while the standby's conntrack table is full, as connection replication leaves it.

    full   The standby's table has many entries. ovn-controller flushes a zone for each arriving router, and the kernel
           walks the whole table for each flush.
    empty  The same failover without these entries.
    peer   Stock OVN, whose standby has no entries.

    scripts/test-kernel --uml python -m bench.failover_conntrack [--site NAME] [--entries N] [--runs N] [--unprepared]

It needs the kernel datapath, and prints one JSON line, in milliseconds. All hosts of a lab share one hash table, so
only the standby gets the entries: those of the active gateway would slow down stock OVN's flushes too.
"""

import argparse
import asyncio
import statistics
from functools import partial
from pathlib import Path

from bench.changes_go_on import exit_on_sigterm
from bench.conntrack import STEP
from bench.failover import DEDICATED, EVENTS, Event, carried, series
from bench.line import Goal, print_line
from bench.sites import SITES
from tests.lab.differential.wire import entered
from tests.replication_pair import fill, synthetic

from ovenbird_lab.lab.lab import Lab

ZONE = 60_000
"""No router has it, so the agent leaves its entries alone."""


def fill_standby(entries: int, lab: Lab, active: str) -> None:
    """Add entries to the standby's conntrack table. That host is the next to lose power, which empties it."""
    (standby,) = map(lab.node, carried(lab).keys() - {active})
    if standby.run(["ovs-vsctl", "get", "Bridge", "br-int", "datapath_type"]).stdout.strip() == "netdev":
        raise SystemExit("the lab does not have the kernel datapath; use `scripts/test-kernel --uml`")
    with entered(Path(f"/proc/{standby.require_init().pid}/ns/net")):
        for first in range(0, entries, STEP):
            asyncio.run(fill(synthetic(min(STEP, entries - first), ZONE, first=first)))


def main() -> None:
    """Measure the cases in turn."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--site", choices=SITES, default="bare-500")
    parser.add_argument("--entries", type=int, default=100_000)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--unprepared", action="store_true", help="turn off gateways.prepare_takeover")
    options = parser.parse_args()
    cases = {
        "full": Event(before=partial(fill_standby, options.entries)),
        "empty": Event(),
        "peer": EVENTS["stock-power"],
    }
    found = series(SITES[options.site], DEDICATED, cases, options.runs, prepares=not options.unprepared)
    outages = {case: [each.ms for each in runs] for case, runs in found.items()}
    full, empty, peer = map(statistics.median, outages.values())
    results = {"name": f"power, site {options.site}, {options.entries} connections", "unit": "ms", "runs": outages}
    results |= {"ours": full, "peer": peer, "to_empty": round(full / empty, 2), "ours_to_peer": round(full / peer, 2)}
    print_line(results, Goal("to_empty", "<=", 1.5), Goal("ours_to_peer", "<=", 1))


if __name__ == "__main__":
    main()
