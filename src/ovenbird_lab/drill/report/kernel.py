"""Figures of gateways with the kernel's datapath, as real hosts have it: a short table of docs/figures.md.

Labs elsewhere mostly have the userspace datapath, on machines whose noise is in every figure. These come from
`scripts/test-kernel`. Stock OVN was not measured on that machine, so the table compares nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ovenbird_lab.drill.report.figures import KERNEL, cell, line, number, where
from ovenbird_lab.drill.report.goals import GOALS, LOST, Goal, met, runs

HEADS = (
    "Event",
    "Drill",
    "Outage",
    "Lost",
    "TCP",
    "Goal",
    "Met",
    "Noise",
    "BFD's detection",
    "Runs",
)
INTRODUCTION = """\
Measured by `scripts/test-kernel` in an emulated machine, whose clock counts instructions: nothing that this machine
does besides is in these figures. *Outage* is the largest gap, in the worst run, between two delivered packets of any
ICMP or UDP stream; *lost* the longest time in which every packet of such a stream was lost for ever. All times in
milliseconds. The lab has faster BFD timers than Ovenbird's defaults, so these figures cannot be compared with those of
the other tables. While ovs-vswitchd is down, the kernel keeps forwarding the connections that it knows."""


def markdown(figures: Mapping[str, Any]) -> str:
    """Return that part of the page, from the content of figures.json; "" if there is no such figure."""
    drills = {name: sides for name, sides in figures["drills"].items() if KERNEL in sides}
    if not drills:
        return ""
    rows = [_row(goal, drills[goal.drill]) for goal in GOALS if goal.drill in drills]
    lines = [
        "## With the kernel's datapath",
        "",
        INTRODUCTION,
        "",
        line(HEADS),
        line(["---" if head in ("Event", "Drill", "Met") else "---:" for head in HEADS]),
        *(line(row) for row in rows),
        "",
        *(f"- {place}" for place in dict.fromkeys(where(sides[KERNEL]) for sides in drills.values())),
    ]
    return "\n".join(lines) + "\n"


def _row(goal: Goal, sides: Mapping[str, Any]) -> list[str]:
    ours = sides[KERNEL]
    detect_ms = ours.get("detect_limit_ms") or None
    limit_ms = goal.limit(detect_ms)
    is_fault = goal.figure == "path_outage_ms"
    return [
        goal.event,
        f"`{goal.drill}`",
        cell(ours, goal.figure, "worst"),
        cell(ours, LOST[goal.figure], "worst"),
        cell(ours, "tcp_outage_ms", "worst") if is_fault else "-",
        number(limit_ms),
        met(ours, goal.figure, limit_ms),
        cell(ours, "noise_ms", "worst"),
        number(detect_ms) if is_fault else "-",
        runs(ours),
    ]
