"""Benchmark: the CPU time of an idle gateway's agent with 500 routers, beside that with one.

    .venv/bin/python -m bench.idle_gateway [--routers N]        (needs root and an idle machine)

It uses the lab of `bench.failover`. All routers are active on the measured gateway.
"""

import argparse
import json
import os
import statistics

from bench.changes_go_on import exit_on_sigterm
from bench.failover import DEDICATED, READY_S, declare, gather_routers
from bench.host_costs import idle_percents
from bench.line import Goal, print_line
from bench.sites import Site
from tests.waiting import complete_lines, eventually_sync

from ovenbird.host.gateways.announcing.announcer import ANNOUNCED
from ovenbird.host.gateways.announcing.confirmation import CONFIRMED
from ovenbird.plan.gateway_host.announcing.confirmation import MAX_TIMED
from ovenbird_lab.lab.database import ovenbird_rows
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.spec import from_yaml


def is_idle(lab: Lab, gateway: str, routers: int) -> bool:
    """Return whether the gateway has finished its last takeover, and no longer reports it."""
    (row,) = ovenbird_rows(lab.node("c1"), "Node", "facts", where=[["name", "==", gateway]])
    is_reported = any(json.loads(row["facts"]).get("outside", {}).values())
    return not is_reported and (routers <= MAX_TIMED or has_confirmed_all(lab, gateway))


def has_confirmed_all(lab: Lab, gateway: str) -> bool:
    """Return whether the upstream router has confirmed every router. Within the ARP budget, 500 take minutes.

    A gateway times a few confirmations of each takeover. Of the others, it logs only the last.
    """
    records = map(json.loads, complete_lines(lab.node(gateway).logs()["agent"]))
    *_, last = (record for record in records if record["event"] in (ANNOUNCED, CONFIRMED))
    return last["event"] == CONFIRMED and last.get("answered_ms") is None


def idle_cpu_percent(lab: Lab, routers: int) -> list[float]:
    """Return the share of a core that the agent uses with this many routers, for each run."""
    declare(lab, Site(routers=routers, is_bare=True))
    gateway = gather_routers(lab)
    eventually_sync(lambda: is_idle(lab, gateway, routers), within_s=2 * READY_S, every_s=5)
    return idle_percents([lab.node(gateway).daemon("agent").pid])


def main() -> None:
    """Measure both sizes in one lab, and print the result."""
    exit_on_sigterm()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--routers", type=int, default=500)
    routers, name = parser.parse_args().routers, f"idle{os.getpid()}"
    try:
        lab = Lab.create(from_yaml(DEDICATED.lab_file(Site(routers=routers)), name=name))
        peer, ours = idle_cpu_percent(lab, 1), idle_cpu_percent(lab, routers)
    finally:
        remove(name)
    ratio = round(statistics.median(ours) / statistics.median(peer), 2)
    results = {"name": f"idle gateway with {routers} routers", "ours_percent": ours, "peer_percent": peer}
    print_line({**results, "ratio": ratio}, Goal("ratio", "<=", 2))


if __name__ == "__main__":
    main()
