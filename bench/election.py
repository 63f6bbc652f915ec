"""Benchmark: for how long writes stop when the leader of a database dies.

    ours  The longest time between two writes of a client that polls all servers for the leader every 10 ms.
    api   The same for `apply` through the API of another host.
    peer  The first of these with stock servers: the same lab with the agents stopped.

    .venv/bin/python -m bench.election [--timers-ms N...] [--runs N]        (needs root and an idle machine)

It prints one JSON line for each election timer and event, with medians in milliseconds.
"""

import argparse
import os
import statistics
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from bench.changes_go_on import exit_on_sigterm
from bench.line import Goal, print_line
from tests.lab.databases.election_support import kill, leader_of, lose_power, write_gaps_s
from tests.lab.labs import CENTRALS_ONLY, await_healthy

from ovenbird_lab.drill.run.baseline import Baseline
from ovenbird_lab.lab.faults import heal
from ovenbird_lab.lab.lab import Lab, remove

EVENTS = {"kill": (kill, 500), "power": (lose_power, 1500)}
"""What happens to the leader's host, and the goal in milliseconds."""


def measure(lab: Lab, event: Callable[[Lab, str], object], *, has_agents: bool) -> dict[str, float]:
    """Return the gaps of one event in seconds."""
    heal(lab)
    lab.up()
    await_healthy(lab)
    if not has_agents:
        Baseline(lab).stop_agents()
    leader = leader_of(lab)
    return write_gaps_s(lab, leader, partial(event, lab, leader), has_agents=has_agents)


def main() -> None:
    """Measure each timer in a lab of its own."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--timers-ms", nargs="+", type=int, default=[1000, 8000])
    parser.add_argument("--runs", type=int, default=5)
    options, name = parser.parse_args(), f"election{os.getpid()}"
    for timer_ms in options.timers_ms:
        try:
            lab = Lab.create(replace(CENTRALS_ONLY.spec, name=name, election_timer_ms=timer_ms))
            for label, (event, goal_ms) in EVENTS.items():
                runs: dict[str, list[int]] = {"ours": [], "api": [], "peer": []}
                for _ in range(options.runs):
                    ours, peer = measure(lab, event, has_agents=True), measure(lab, event, has_agents=False)
                    for key, gap_s in (("ours", ours["database"]), ("api", ours["api"]), ("peer", peer["database"])):
                        runs[key].append(round(1000 * gap_s))
                found = {key: statistics.median(each) for key, each in runs.items()}
                results = {"name": f"{label}, timer {timer_ms} ms", "unit": "ms", **found, "runs": runs}
                results["ours_to_peer"] = round(found["ours"] / found["peer"], 2)
                print_line(results, Goal("api", "<=", goal_ms), Goal("ours_to_peer", "<=", 0.5))
        finally:
            remove(name)


if __name__ == "__main__":
    main()
