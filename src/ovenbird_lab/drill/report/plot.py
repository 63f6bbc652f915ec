"""The SVG plot of a run: loss and latency of each stream, writes, and role holders, on a common time axis.

The same plot is drawn for the whole run and for close-ups. Its size depends on the number of columns, not on the number
of packets. This module does not evaluate the run, and draws only what the record contains.
"""

from __future__ import annotations

from markupsafe import Markup

from ovenbird_lab.drill.judge.validity import EFFECT_MS
from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import RunRecord
from ovenbird_lab.drill.record.streams import outage_gap
from ovenbird_lab.drill.report.markup import number, tag
from ovenbird_lab.drill.report.plot_frame import axis, bands, fault_bars
from ovenbird_lab.drill.report.plot_lanes import (
    STREAM_H,
    WRITES_H,
    draw_stream,
    draw_writes,
    significant_outage,
    significant_return_gap,
    significant_write_gap,
)
from ovenbird_lab.drill.report.plot_timeline import LANE_H, draw_lane, draw_marks
from ovenbird_lab.drill.report.svg import COLORS, NS_PER_S, TOP, WIDTH, View
from ovenbird_lab.drill.report.timeline import lanes, marks

SPACE, LANE_SPACE, FOOT_H = 14.0, 4.0, 26.0
WHOLE = "run"
IMPACT_WINDOW_S = 3
"""The outage close-up omits gaps that start after both the last heal and this many seconds after the fault."""


def views(record: RunRecord) -> list[View]:
    """Return the view of the whole run, plus close-ups of the outage and the recovery if they are too short to see."""
    start_ns, end_ns, fault_ns = record.meta.load_started_ns, record.meta.ended_ns, record.fault_ns
    result = [View(name=WHOLE, title="The whole run", start_ns=start_ns, end_ns=end_ns, zero_ns=fault_ns)]
    affected = [
        gap
        for gap in (*(significant_outage(each, record) for each in record.streams), significant_write_gap(record))
        if gap
    ]
    affected = [gap for gap in affected if gap.start_ns <= max(record.healed_ns, fault_ns + IMPACT_WINDOW_S * NS_PER_S)]
    if affected and record.meta.windows:
        last_ns = max(gap.end_ns for gap in affected)
        result.append(_close_up(record, "outage", "Close-up: the outage", fault_ns, last_ns))
    late = [gap for gap in (significant_return_gap(each, record) for each in record.streams) if gap]
    if late:
        worst = max(late, key=lambda gap: gap.ms)
        result.append(_close_up(record, "return", "Close-up: the recovery", worst.start_ns, worst.end_ns))
    return [result[0], *(view for view in result[1:] if view.end_ns - view.start_ns < 0.7 * (end_ns - start_ns))]


def view_streams(record: RunRecord, view: View) -> list[Record]:
    """Return the streams of a plot, worst first. A close-up omits streams without a significant gap in its period."""
    worst = {stream.name: outage_gap(stream, record).ms for stream in record.streams}
    affected = [stream for stream in record.streams if view.name == WHOLE or _is_affected_in(stream, record, view)]
    return sorted(affected, key=lambda stream: (-round(worst[stream.name] / EFFECT_MS), stream.name))


def _is_affected_in(stream: Record, record: RunRecord, view: View) -> bool:
    gaps = (significant_outage(stream, record), significant_return_gap(stream, record))
    return any(gap is not None and view.shows(gap.start_ns, gap.end_ns) for gap in gaps)


def plot(record: RunRecord, view: View) -> Markup:
    """Return one plot. `view.name` makes its element ids unique on the page."""
    y = TOP + 6
    parts: list[Markup] = []
    colors = {node: f"n{at % COLORS}" for at, node in enumerate(_nodes(record))}
    for stream in view_streams(record, view):
        parts.append(draw_stream(record, stream, view, y))
        y += STREAM_H + SPACE
    if record.writes:
        parts.append(draw_writes(record, view, y))
        y += WRITES_H + SPACE
    for lane in lanes(record):
        parts.append(draw_lane(lane, view, y, colors))
        y += LANE_H + LANE_SPACE
    if marks(record):
        parts.append(draw_marks(marks(record), view, y))
        y += LANE_H + LANE_SPACE
    title = tag("title", f"{view.title} of {record.meta.drill}", id=f"{view.name}-title")
    about = tag("desc", _description(record, view), id=f"{view.name}-desc")
    return tag(
        "svg",
        title,
        about,
        axis(view, y),
        bands(record, view, y),
        parts,
        fault_bars(record, view),
        class_="plot",
        role="img",
        aria_labelledby=f"{view.name}-title {view.name}-desc",
        viewBox=f"0 0 {number(WIDTH)} {number(y + FOOT_H)}",
    )


def patterns() -> Markup:
    """Return the hatch pattern that all plots on a page share."""
    stroke = tag("path", d="M0 6 L6 0", class_="hatchline")
    hatch = tag("pattern", stroke, id="hatch", width="6", height="6", patternUnits="userSpaceOnUse")
    return tag("svg", tag("defs", hatch), width="0", height="0", aria_hidden="true", style="position:absolute")


def _close_up(record: RunRecord, name: str, title: str, start_ns: int, end_ns: int) -> View:
    margin_ns = max(NS_PER_S // 2, (end_ns - start_ns) // 4)
    return View(
        name=name,
        title=title,
        start_ns=max(record.meta.load_started_ns, start_ns - margin_ns),
        end_ns=min(record.meta.ended_ns, end_ns + margin_ns),
        zero_ns=record.fault_ns,
    )


def _nodes(record: RunRecord) -> list[str]:
    return sorted({node for lane in lanes(record) for each in lane.segments for node in each.node.split(" + ")})


def _description(record: RunRecord, view: View) -> str:
    parts = []
    for stream in sorted(record.streams, key=lambda stream: stream.name):
        gap = outage_gap(stream, record)
        parts.append(
            f"{stream.name}: largest gap {gap.ms:.0f} ms at {view.seconds(gap.start_ns)}, {stream.lost()} lost."
        )
    for lane in lanes(record):
        held = [f"{each.label} from {view.seconds(each.start_ns)}" for each in lane.segments[:20]]
        parts.append(f"{lane.title}: {', '.join(held)}.")
    return " ".join(parts)
