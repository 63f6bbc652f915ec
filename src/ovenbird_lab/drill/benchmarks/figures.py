"""Aggregates finished runs into figures.json, and renders its drills for the benchmarks page.

Each entry records its runs, date, machine, versions and seeds, so that one drill can be measured again while the
others keep their results. A failed run is never left out.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from ovenbird_lab.drill.benchmarks.tables import (
    cell,
    environments,
    escaped,
    median_cell,
    number,
    range_cell,
    section,
    table,
    valid_runs,
)
from ovenbird_lab.drill.judge.judge import Outcome
from ovenbird_lab.drill.record.record import Meta
from ovenbird_lab.drill.report.environment import KERNEL as KERNEL_DATAPATH
from ovenbird_lab.drill.results.judged import Judged
from ovenbird_lab.drill.results.repeats import repeats

FORMAT = 1
NS_PER_S = 1_000_000_000
OURS, KERNEL, BASELINE = "ours", "kernel", "baseline"
"""The setups in which a drill is measured: Ovenbird in a lab, the same with the kernel datapath, and stock OVN."""
TITLE = """\
# Benchmarks

Unless a section says otherwise, a drill ran in a lab with the userspace datapath. `ovenbird drill list` describes the
fault of each drill, and [Drill method](../explanation/drill-method.md) explains how a run is measured. The page is
generated from `figures.json` by `ovenbird drill figures`; do not edit it.

Times are in milliseconds unless a section says otherwise. An **outage** is the longest gap between two delivered
packets of any ICMP or UDP stream. It includes the normal packet spacing of 5 to 40 ms, so a value in that range
means that little or nothing was lost. **TCP** is the longest stall of a TCP connection, which resumes only with its
next retransmission, about 0.2, 0.7, 1.6 or 3.4 s after the first loss. **Return** is the outage while the failed
component returns to service. **Runs** counts valid runs; a median is given for three or more.
"""
OTHER_MEASUREMENTS = """\
## Other measurements

The results of `scripts/bench` are on the pages of their topics: [database failover and member
replacement](../explanation/database-ha.md), [changes to security groups](../how-to/security-groups.md), [the cost
of a Prometheus scrape](../how-to/monitoring.md), [connection
replication](../explanation/connection-replication.md#measurements) and [large clusters](sizing.md).
"""
DATA_PLANE_HEADS = ("Drill", "Median", "Worst", "TCP", "Return", "Detection", "Runs", "Date")
CONTROL_PLANE_HEADS = ("Drill", "Traffic", "API writes", "NB commits", "Runs", "Date")
STOCK_HEADS = ("Drill", "Median", "Worst", "TCP", "Runs", "Date")
SLOW_HEADS = ("Drill", "Measured", "Median", "Range", "Runs", "Date")
SLOW_FAILOVERS = {
    "gateway-lossy-uplink": "settled_ms",
    "gateway-lossy-underlay": "settled_ms",
    "central-off-uplink-cut": "path_outage_ms",
}
"""Drill -> the measurement that describes it."""
_MEASURED = {"settled_ms": "time until the router has left", "path_outage_ms": "outage"}
SLOW = """\
Measured by `REPEAT=5 scripts/drills DRILL...`. The lossy uplink drops 20 % of the frames that the gateway sends, and
the lossy underlay link 10 % in each direction. Most packets still pass, so these drills measure how long the router
stays on the gateway. They turn on `gateways.move_on_loss`."""
DATA_PLANE = """\
Measured by the [drill commands](../how-to/run-drills.md#update-the-published-benchmarks).
TCP and Return are those of the worst run. **Detection**
is the time that BFD needs to detect the fault: 600 ms with the default timers, 150 ms with `timers: fast`. In the
drills of gateway routers and active-active routers, the TCP streams pass an ordinary router beside them. The drills
that were compared with stock OVN in one lab are not repeated here."""
CONTROL_PLANE = """\
Each value is that of the worst run. **Traffic** is the longest gap in any stream, including TCP, during the fault or
the return. **API writes** is the longest time between two acknowledged changes, and **NB commits** the longest
time between two changes that reached the Northbound database. The drill writes up to ten changes per second."""
STOCK = """\
Measured by `scripts/drills --baseline`, with Ovenbird's agents stopped and BFD at its default of 1000 ms x 3. Where
BFD detects the fault, the difference from Ovenbird comes from the timers, which any OVN user can change. In
`gateway-pair-idle`, stock OVN does not fail over, so the outage lasts until the gateway is back. The drills that were
compared in one lab are not repeated here."""


def measured(runs: Sequence[tuple[Meta, Judged]]) -> dict[str, Any]:
    """Return the content of figures.json for a set of runs: drill -> setup -> measurements."""
    groups: dict[tuple[str, str], list[tuple[Meta, Judged]]] = {}
    for meta, run in runs:
        if not meta.same_timers:  # valid only within one series: see `comparison`
            groups.setdefault((run.drill, _side_of(meta)), []).append((meta, run))
    drills: dict[str, dict[str, Any]] = {}
    for (drill, side), group in groups.items():
        drills.setdefault(drill, {})[side] = summary(group)
    return {"format": FORMAT, "drills": dict(sorted(drills.items()))}


def merge(existing: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, Any]:
    """Return the existing results updated with new ones; each setup of each drill is replaced as a whole.

    Results with the kernel datapath replace userspace results. Invalid runs of stock OVN replace nothing.
    """
    drills = {name: dict(sides) for name, sides in existing.get("drills", {}).items()}
    for name, sides in new["drills"].items():
        known = drills.get(name, {})
        kept = {BASELINE: known[BASELINE]} if BASELINE in known and not valid_runs(sides.get(BASELINE, {})) else {}
        drills[name] = {**known, **sides, **kept}
        if KERNEL in sides and OURS not in sides:
            drills[name].pop(OURS, None)
    return {**existing, **new, "format": FORMAT, "drills": dict(sorted(drills.items()))}


def markdown(
    figures: Mapping[str, Any],
    *,
    data_plane: Sequence[str] = (),
    control_plane: Sequence[str] = (),
    compared: Collection[str] = (),
) -> str:
    """Return the tables of all drills, in the order given. Drills that neither list names count as data plane.

    The `compared` drills have a section of their own, so only their failed runs are listed.
    """
    drills = {name: sides for name, sides in figures["drills"].items() if OURS in sides or KERNEL not in sides}
    names = [*data_plane, *sorted(set(drills) - {*data_plane, *control_plane}), *control_plane]
    ours, stock = (
        {name: drills[name][setup] for name in names if valid_runs(drills.get(name, {}).get(setup, {}))}
        for setup in (OURS, BASELINE)
    )
    failures = [_failure(name, side) for name, side in ours.items() if side["outcomes"]["fail"]]
    ours, stock = ({name: side for name, side in sides.items() if name not in compared} for sides in (ours, stock))
    slow_rows = [_slow_row(name, side) for name, side in ours.items() if name in SLOW_FAILOVERS]
    elsewhere = {*control_plane, *SLOW_FAILOVERS}
    gateway_rows = [_data_plane_row(name, side) for name, side in ours.items() if name not in elsewhere]
    control_rows = [_control_plane_row(name, side) for name, side in ours.items() if name in control_plane]
    stock_rows = [[f"`{name}`", *_outages(side), str(valid_runs(side)), side["date"]] for name, side in stock.items()]
    parts = [
        section(title, introduction, _table(heads, rows))
        for title, introduction, heads, rows in (
            ("Packet loss, and failures without the central hosts", SLOW, SLOW_HEADS, slow_rows),
            ("Gateway drills", DATA_PLANE, DATA_PLANE_HEADS, gateway_rows),
            ("Control plane and host drills", CONTROL_PLANE, CONTROL_PLANE_HEADS, control_rows),
            ("Stock OVN at its default timers", STOCK, STOCK_HEADS, stock_rows),
        )
        if rows
    ]
    if failures:
        parts.append(section("Failed runs", "\n".join(failures)))
    if parts:
        parts.append(section("Machines and versions of the drills", environments([*ours.values(), *stock.values()])))
    return "\n".join(parts)


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table, without the column Median if no drill has enough runs for one."""
    shown = [at for at, head in enumerate(heads) if head != "Median" or any(row[at] != "-" for row in rows)]
    return table([heads[at] for at in shown], ([row[at] for at in shown] for row in rows))


def _side_of(meta: Meta) -> str:
    if meta.baseline:
        return BASELINE
    return KERNEL if meta.machine.get("datapath") == KERNEL_DATAPATH else OURS


def summary(group: Sequence[tuple[Meta, Judged]]) -> dict[str, Any]:
    """Aggregate the runs of one drill in one setup."""
    latest = max((meta for meta, _run in group), key=lambda meta: meta.started_ns)
    run = max((each for _meta, each in group), key=lambda each: each.verdict.measurements.outage_ms or 0.0)
    return {
        **repeats([each.verdict for _meta, each in group]).to_json(),
        "limit_ms": run.packet_limit_ms,
        "write_limit_ms": run.write_limit_ms,
        "return_limit_ms": run.return_limit_ms,
        "detect_limit_ms": round(latest.detect_limit_ms, 1),
        "detect_limits_ms": sorted({round(meta.detect_limit_ms, 1) for meta, _run in group}),
        "expected_failure": run.expected_failure,
        "reasons": _reasons(group, Outcome.FAIL, Outcome.INVALID),
        "failures": _reasons(group, Outcome.FAIL),
        "date": datetime.fromtimestamp(latest.started_ns // NS_PER_S, UTC).date().isoformat(),
        "versions": dict(sorted(latest.versions.items())),
        "machine": dict(sorted(latest.machine.items())),
        "seeds": [meta.seed for meta, _run in group],
    }


def _reasons(group: Sequence[tuple[Meta, Judged]], *outcomes: Outcome) -> list[str]:
    verdicts = (run.verdict for _meta, run in group if run.outcome in outcomes)
    return list(dict.fromkeys(reason for verdict in verdicts for reason in verdict.reasons))


def runs_cell(side: Mapping[str, Any]) -> str:
    """Return the number of valid runs, and how many of them failed."""
    failed = side["outcomes"]["fail"]
    return f"{valid_runs(side)} ({failed} failed)" if failed else str(valid_runs(side))


def _outages(side: Mapping[str, Any]) -> list[str]:
    return [median_cell(side, "path_outage_ms"), cell(side, "path_outage_ms"), cell(side, "tcp_outage_ms")]


def _data_plane_row(name: str, side: Mapping[str, Any]) -> list[str]:
    detections_ms = [each for each in side.get("detect_limits_ms", [side["detect_limit_ms"]]) if each]
    detection = " to ".join(dict.fromkeys(map(number, (*detections_ms[:1], *detections_ms[-1:])))) or "-"
    return [f"`{name}`", *_outages(side), cell(side, "path_return_ms"), detection, runs_cell(side), side["date"]]


def _slow_row(name: str, side: Mapping[str, Any]) -> list[str]:
    figure = SLOW_FAILOVERS[name]
    spread = cell(side, figure, "p50"), range_cell(side, figure)
    return [f"`{name}`", _MEASURED[figure], *spread, runs_cell(side), side["date"]]


def _control_plane_row(name: str, side: Mapping[str, Any]) -> list[str]:
    gaps_ms = (side[figure]["worst"] for figure in ("outage_ms", "return_outage_ms") if side.get(figure))
    writes = cell(side, "write_outage_ms"), cell(side, "nb_outage_ms")
    return [f"`{name}`", number(max(gaps_ms, default=None)), *writes, runs_cell(side), side["date"]]


def _failure(name: str, side: Mapping[str, Any]) -> str:
    reasons = side.get("failures", side["reasons"])  # older files do not separate failed from invalid runs
    text = f"- `{name}`: {'; '.join(escaped(reason) for reason in reasons[:4])}."
    return f"{text} Known limitation: {escaped(side['expected_failure'])}." if side["expected_failure"] else text
