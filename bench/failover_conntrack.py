"""Benchmark: a power loss while the standby's conntrack table is full, as connection replication leaves it.

    full   The standby's table has many entries. ovn-controller flushes a zone for each arriving router, and the kernel
           walks the whole table for each flush.
    empty  The same failover without these entries.
    peer   Stock OVN, whose standby has no entries.

    scripts/test-kernel --uml python -m bench.failover_conntrack [--site NAME] [--entries N] [--runs N] [--prepare]

It needs the kernel datapath, and prints one JSON line, in milliseconds. All hosts of a lab share one hash table, so
only the standby gets the entries: those of the active gateway would slow down stock OVN's flushes too.
"""

import argparse
import asyncio
import os
import statistics
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.changes_go_on import exit_on_sigterm
from bench.conntrack import STEP
from bench.failover import DEDICATED, await_prepared, carried, declare, gather_routers, outage_ms
from bench.line import Goal, print_line
from bench.sites import SITES
from tests.replication_pair import fill, synthetic

from ovenbird_lab.drill.load.load import Stream
from ovenbird_lab.drill.run.baseline import Baseline
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.spec import from_yaml

ZONE = 60_000
"""No router has it, so the agent leaves its entries alone."""


def fill_table(node: Node, entries: int) -> None:
    """Add entries to a host's conntrack table."""

    def inside() -> None:
        with Path(f"/proc/{node.require_init().pid}/ns/net").open() as namespace:
            os.setns(namespace, os.CLONE_NEWNET)
        for first in range(0, entries, STEP):
            asyncio.run(fill(synthetic(min(STEP, entries - first), ZONE, first=first)))

    with ThreadPoolExecutor(1) as thread:
        thread.submit(inside).result()


def measure(lab: Lab, streams: Sequence[Stream], case: str, entries: int) -> int:
    """Return the outage of one power loss. The standby is the next to lose power, which empties its table."""
    active = gather_routers(lab)
    if lab.spec.gateways.prepare_takeover:
        await_prepared(lab, active)
    if case == "full":
        (standby,) = carried(lab).keys() - {active}
        fill_table(lab.node(standby), entries)
    if case == "peer":
        Baseline(lab, same_timers=True).begin()
    return outage_ms(lab, streams, lambda: lab.power_off(active))


def main() -> None:
    """Measure the cases in turn."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--site", choices=SITES, default="bare-500")
    parser.add_argument("--entries", type=int, default=100_000)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--prepare", action="store_true", help="set gateways.prepare_takeover")
    options = parser.parse_args()
    site, name = SITES[options.site], f"conntrack{os.getpid()}"
    outages = {case: list[int]() for case in ("full", "empty", "peer")}
    try:
        lab = Lab.create(from_yaml(DEDICATED.lab_file(site, prepares=options.prepare), name=name))
        if lab.node("g1").run(["ovs-vsctl", "get", "Bridge", "br-int", "datapath_type"]).stdout.strip() == "netdev":
            parser.error("the lab does not have the kernel datapath; use `scripts/test-kernel --uml`")
        streams = declare(lab, site)
        for case in list(outages) * options.runs:
            outages[case].append(measure(lab, streams, case, options.entries))
    finally:
        remove(name)
    full, empty, peer = map(statistics.median, outages.values())
    results = {"name": f"power, site {options.site}, {options.entries} connections", "unit": "ms", "runs": outages}
    results |= {"ours": full, "peer": peer, "to_empty": round(full / empty, 2), "ours_to_peer": round(full / peer, 2)}
    print_line(results, Goal("to_empty", "<=", 1.5), Goal("ours_to_peer", "<=", 1))


if __name__ == "__main__":
    main()
