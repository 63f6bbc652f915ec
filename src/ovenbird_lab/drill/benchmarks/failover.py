"""The benchmarks page's table of write outages after the active host of an active-backup pair loses power.

The measurements come from tests on whole machines (`scripts/test-hosts -k failover_times`), not from a drill.
"""

from collections.abc import Mapping
from statistics import median
from typing import Any

from ovenbird_lab.drill.benchmarks.tables import environments, section, table

FILE = "failover.json"
MARGIN_S = 3.0
"""What the goal allows in addition to the Corosync token timeout and the isolation time."""
HEADS = ("Setup", "Median", "Worst", "Isolation", "Goal", "Met", "Runs")
INTRODUCTION = """\
Measured by `scripts/test-hosts -k failover_times` on two containers that boot systemd. Times are in **seconds**,
from the power loss of the active host until the Northbound database acknowledges a write at the virtual IP; the
surviving host tries every 50 ms. **Isolation** is the time needed to be certain that the old host is no longer
active, either by fencing it or by waiting until it demotes itself. The goal is the Corosync token timeout ({token}
s) plus the isolation time plus 3 s. **Stock OVN** is OVN's own resource agent, set up as its manual describes, on
two more containers with the same `corosync.conf` in the same run."""


def markdown(figures: Mapping[str, Any]) -> str:
    """Return the section of the benchmarks page; "" if nothing was measured."""
    setups = figures.get("failover")
    if not setups:
        return ""
    rows = [_row(setup, result) for setup, result in setups.items()]
    rows += [
        [f"stock OVN, {setup}", *_median_and_worst(result["stock_s"]), "-", "-", "-", str(len(result["stock_s"]))]
        for setup, result in setups.items()
        if result["stock_s"]
    ]
    token = " or ".join(sorted({f"{result['token_s']:.1f}" for result in setups.values()}))
    introduction = INTRODUCTION.format(token=token)
    return section("Active-backup database failover", introduction, table(HEADS, rows), environments(setups.values()))


def _row(setup: str, result: Mapping[str, Any]) -> list[str]:
    times_s = result["ours_s"]
    goal_s = result["token_s"] + result["sure_s"] + MARGIN_S
    met = "yes" if max(times_s) <= goal_s else "no"
    return [setup, *_median_and_worst(times_s), f"{result['sure_s']:.1f}", f"{goal_s:.1f}", met, str(len(times_s))]


def _median_and_worst(times_s: list[float]) -> list[str]:
    return [f"{median(times_s):.1f}", f"{max(times_s):.1f}"]
