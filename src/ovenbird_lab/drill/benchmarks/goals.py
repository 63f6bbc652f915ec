"""Outage goals of the gateway drills, and whether the measured runs meet them.

A goal applies to the ICMP and UDP outage of the worst run; it is never reported as met if one run exceeded it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ovenbird_lab.drill.benchmarks import comparison
from ovenbird_lab.drill.benchmarks.figures import BASELINE, KERNEL, OURS
from ovenbird_lab.drill.benchmarks.tables import number, section, table, valid_runs
from ovenbird_lab.drill.catalogue.script import Drill

DETECTIONS, MANY_DETECTIONS = 1.2, 2.0
"""The outage allowed for a failed gateway with one router and with many, as multiples of the BFD detection time."""
FAST_DETECT_MS = 150.0
STOCK_OVERHEAD_S, RETURN_S = 16.0, 5.0
"""Extra duration of a run of stock OVN: stopping and starting the agents, and waiting for the return."""
LOST = {"path_outage_ms": "lost_ms", "path_return_ms": "lost_return_ms"}
"""For each outage measurement, the one that counts only lost packets and not late ones."""
HEADS = ("Event", "Drill", "Met", "Goal")
INTRODUCTION = """\
Each goal applies to the worst of Ovenbird's runs in the tables above. For a fault that BFD detects, it is 1.2 times the
shortest detection time of the runs, or twice that time with 100 routers. The goal of 20 ms is for planned moves and
returns, in which nothing has to be detected. **Late only** means that packets were delayed beyond the goal, but that no
run lost packets for that long. **Within the noise** means that the outage exceeded the goal, but not the longest gap
before the fault, so the runs prove neither result."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Goal:
    """The outage allowed for one event."""

    event: str
    drill: str
    limit_ms: float = 0.0
    detections: float = 0.0
    """The limit as a multiple of the BFD detection time, for a fault that BFD detects."""
    figure: str = "path_outage_ms"

    def limit(self, detect_ms: float | None) -> float:
        """Return the limit for the worst run, given the shortest BFD detection time in force."""
        return self.limit_ms or self.detections * (detect_ms or FAST_DETECT_MS)


PLANNED_MS, UNHEALTHY_MS, CHANGED_MS = 20.0, 1500.0, 3000.0
RESTARTED = "ovn-controller is restarted"
"""The agent restarts ovn-controller within a second, so that outage is measured as the return."""
GOALS: tuple[Goal, ...] = (
    Goal(event="ovs-vswitchd is killed on the active gateway", drill="gateway-crash", detections=DETECTIONS),
    Goal(event="the gateway returns", drill="gateway-crash", limit_ms=PLANNED_MS, figure="path_return_ms"),
    Goal(event="the gateway fails again after it returned", drill="gateway-return", detections=DETECTIONS),
    Goal(event="the gateway returns", drill="gateway-return", limit_ms=PLANNED_MS, figure="path_return_ms"),
    Goal(event="the active gateway loses power", drill="gateway-power-off", detections=DETECTIONS),
    Goal(event="the gateway returns", drill="gateway-power-off", limit_ms=PLANNED_MS, figure="path_return_ms"),
    Goal(event="the active gateway's tunnels are cut", drill="gateway-tunnel-cut", detections=DETECTIONS),
    Goal(event="the gateway returns", drill="gateway-tunnel-cut", limit_ms=PLANNED_MS, figure="path_return_ms"),
    Goal(event="the active gateway is drained", drill="gateway-drain", limit_ms=PLANNED_MS),
    Goal(event="failback after the drain", drill="gateway-drain", limit_ms=PLANNED_MS, figure="path_return_ms"),
    Goal(event="50 routers are drained and rebalanced", drill="gateway-rebalance", limit_ms=PLANNED_MS),
    Goal(event="the uplink fails", drill="gateway-uplink-cut", limit_ms=UNHEALTHY_MS),
    Goal(event="the next hop is unreachable", drill="gateway-nexthop-cut", limit_ms=UNHEALTHY_MS),
    Goal(event="ovn-controller is killed during changes", drill="gateway-controller-kill", limit_ms=CHANGED_MS),
    Goal(event=RESTARTED, drill="gateway-controller-kill", limit_ms=CHANGED_MS, figure="path_return_ms"),
    Goal(event="ovn-controller hangs during changes", drill="gateway-controller-stop", limit_ms=CHANGED_MS),
    Goal(event=RESTARTED, drill="gateway-controller-stop", limit_ms=CHANGED_MS, figure="path_return_ms"),
    Goal(event="the gateways are partitioned", drill="gateway-partition", limit_ms=UNHEALTHY_MS),
    Goal(
        event="the active gateway fails while all central hosts are down",
        drill="central-off-gateway-crash",
        detections=DETECTIONS,
    ),
    Goal(event="the hosts return", drill="central-off-gateway-crash", limit_ms=PLANNED_MS, figure="path_return_ms"),
    Goal(
        event="one of four gateways fails, with 100 routers", drill="gateway-many-routers", detections=MANY_DETECTIONS
    ),
    Goal(event="one of two gateways fails, with 100 routers", drill="gateway-many-at-once", detections=MANY_DETECTIONS),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Todo:
    """The missing runs of one drill."""

    drill: Drill
    baseline: bool
    runs: int

    @property
    def expected_s(self) -> float:
        """Their estimated duration."""
        held_s = self.drill.expected_s
        return self.runs * (held_s + STOCK_OVERHEAD_S + RETURN_S if self.baseline else held_s)


def todo(figures: Mapping[str, Any], drills: Sequence[Drill], *, repeat: int, stock: int) -> list[Todo]:
    """Return the runs needed for each drill to have `repeat` valid runs, and `stock` valid runs of stock OVN."""
    found = []
    for drill in drills:
        for side, wanted in ((OURS, repeat), (BASELINE, stock if drill.has_baseline else 0)):
            done = valid_runs(figures["drills"].get(drill.name, {}).get(side, {}))
            if done < wanted:
                found.append(Todo(drill=drill, baseline=side == BASELINE, runs=wanted - done))
    return found


def markdown(figures: Mapping[str, Any]) -> str:
    """Return the section on goals; drills that were measured only with the kernel datapath have their own."""
    drills = {**figures["drills"], **figures.get(comparison.KEY, {})}
    sides = {goal: drills.get(goal.drill, {}) for goal in GOALS}
    rows = [_row(goal, found.get(OURS, {})) for goal, found in sides.items() if OURS in found or KERNEL not in found]
    return section("Gateway goals", INTRODUCTION, table(HEADS, rows, text_columns=3))


def _row(goal: Goal, side: Mapping[str, Any]) -> list[str]:
    limit_ms = goal.limit(min(filter(None, side.get("detect_limits_ms", ())), default=None))
    return [goal.event, f"`{goal.drill}`", met(side, goal.figure, limit_ms), number(limit_ms)]


def met(side: Mapping[str, Any], figure: str, limit_ms: float) -> str:
    """Return whether the worst run met the limit, in the words that `INTRODUCTION` explains."""
    worst_ms, lost_ms = ((side.get(each) or {}).get("worst") for each in (figure, LOST[figure]))
    if worst_ms is None:
        return "not measured"
    if worst_ms <= limit_ms:
        return "yes"
    if lost_ms is not None and lost_ms <= limit_ms:
        return "late only"
    return "within the noise" if worst_ms <= (side.get("noise_ms") or {}).get("worst", 0.0) else "no"
