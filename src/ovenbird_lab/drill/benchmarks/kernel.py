"""The benchmarks page's table of gateway drills with the kernel datapath, which most real hosts use.

The runs come from `scripts/test-kernel`. Stock OVN was not measured on that machine, so the table has no comparison.
"""

from collections.abc import Mapping
from typing import Any

from ovenbird_lab.drill.benchmarks.figures import KERNEL, runs_cell
from ovenbird_lab.drill.benchmarks.goals import GOALS, Goal, met
from ovenbird_lab.drill.benchmarks.tables import cell, environments, number, section, table

HEADS = ("Event", "Drill", "Met", "Goal", "Outage", "TCP", "Runs")
INTRODUCTION = """\
Measured by `scripts/test-kernel` in an emulated machine whose clock counts instructions, so load on the host does
not affect the results. Each value is that of the worst run. This lab uses faster BFD timers than Ovenbird's
defaults, so the values cannot be compared with the other tables. While ovs-vswitchd is down, the kernel keeps
forwarding the flows that it has cached."""


def markdown(figures: Mapping[str, Any]) -> str:
    """Return the section of the benchmarks page; "" if no drill was measured with the kernel datapath."""
    drills = {name: sides[KERNEL] for name, sides in figures["drills"].items() if KERNEL in sides}
    if not drills:
        return ""
    rows = [_row(goal, drills[goal.drill]) for goal in GOALS if goal.drill in drills]
    detections = ", ".join(map(number, sorted({side["detect_limit_ms"] for side in drills.values()} - {0}))) or "-"
    notes = f"- BFD detection time: {detections} ms.\n{environments(drills.values())}"
    return section("Gateway drills with the kernel datapath", INTRODUCTION, table(HEADS, rows, text_columns=3), notes)


def _row(goal: Goal, side: Mapping[str, Any]) -> list[str]:
    limit_ms = goal.limit(side.get("detect_limit_ms") or None)
    return [
        goal.event,
        f"`{goal.drill}`",
        met(side, goal.figure, limit_ms),
        number(limit_ms),
        cell(side, goal.figure),
        cell(side, "tcp_outage_ms") if goal.figure == "path_outage_ms" else "-",
        runs_cell(side),
    ]
