"""Benchmark: the outage when one of four gateways loses power, with 100 routers that are spread over them.

    ours  The drill `gateway-many-routers`, without its API writes, which stock OVN does not get either.
    peer  Stock OVN: the same drill in the same lab with the agents stopped. Both have BFD at 200 ms x 3.

    .venv/bin/python -m bench.failover_spread [--runs N]        (needs root)

The two take turns. Prints one JSON line, with medians in milliseconds.
"""

import argparse
import asyncio
import os
import statistics
import sys
from dataclasses import replace

from bench.changes_go_on import exit_on_sigterm
from bench.failover import READY_S, TIMERS
from bench.line import Goal, print_line

from ovenbird_lab.drill.catalogue.many_routers import MANY
from ovenbird_lab.drill.judge.judge import judge
from ovenbird_lab.drill.run import runner
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import from_yaml

_WITH_WRITES = next(drill for drill in MANY if drill.name == "gateway-many-routers")
_INVARIANTS = tuple(name for name in _WITH_WRITES.expect.invariants if name != "no-lost-write")
DRILL = replace(_WITH_WRITES, writes_per_s=0.0, expect=replace(_WITH_WRITES.expect, invariants=_INVARIANTS))
ATTEMPTS = 3
NODES = """
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway]}
  - {name: g2, roles: [gateway]}
  - {name: g3, roles: [gateway]}
  - {name: g4, roles: [gateway]}
  - {name: n1, roles: [compute]}
  - {name: n2, roles: [compute]}
"""


def outage_ms(lab: Lab, *, is_stock: bool) -> float:
    """Measure one power loss. An invalid run has no measurement, and is repeated."""
    for _ in range(ATTEMPTS):
        record = asyncio.run(runner.run(lab, DRILL, baseline=is_stock, same_timers=is_stock, progress=lambda _: None))
        verdict = judge(record, DRILL.expect)
        if verdict.reasons:
            print(f"{verdict.outcome.value}: {'; '.join(verdict.reasons)}", file=sys.stderr)
        if verdict.measurements.path_outage_ms is not None:
            return round(verdict.measurements.path_outage_ms)
    sys.exit(f"{ATTEMPTS} runs in a row were invalid; use an idle machine")


def main() -> None:
    """Measure both in one lab."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--runs", type=int, default=5)
    options, name = parser.parse_args(), f"spread{os.getpid()}"
    try:
        lab = Lab.create(from_yaml(TIMERS + NODES, name=name))
        wait_ready(lab, timeout_s=READY_S, progress=lambda _: None)
        runs = [[outage_ms(lab, is_stock=each) for each in (False, True)] for _ in range(options.runs)]
    finally:
        remove(name)
    ours, peer = map(statistics.median, zip(*runs, strict=True))
    results = {"name": "failover of a quarter of 100 routers", "unit": "ms", "ours": ours, "peer": peer, "runs": runs}
    print_line({**results, "ours_to_peer": round(ours / peer, 2)}, Goal("ours_to_peer", "<=", 1.1))


if __name__ == "__main__":
    main()
