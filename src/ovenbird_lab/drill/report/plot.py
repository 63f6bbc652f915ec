"""The SVG plot of a run: loss and latency of each stream, writes, and role holders, on a common time axis.

The same plot is drawn for the whole run and for close-ups. Its size depends on the number of columns, not on the number
of packets. This module does not evaluate the run, and draws only what the record contains.
"""

import math

from markupsafe import Markup

from ovenbird_lab.drill.judge.validity import EFFECT_MS
from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import RunRecord, Window
from ovenbird_lab.drill.record.streams import outage_gap
from ovenbird_lab.drill.report.plot_lanes import (
    LANE_H,
    STREAM_H,
    WRITES_H,
    draw_lane,
    draw_marks,
    draw_stream,
    draw_writes,
    significant_outage,
    significant_return_gap,
    significant_write_gap,
)
from ovenbird_lab.drill.report.svg import CHARACTER, COLORS, LEFT, NS_PER_S, TOP, WIDTH, View, number, tag
from ovenbird_lab.drill.report.timeline import lanes, marks


def axis(view: View, bottom: float) -> Markup:
    """Return the time axis, with at most about ten labels."""
    span_s = (view.end_ns - view.start_ns) / NS_PER_S
    step_s = _step(span_s / 10)
    digits = max(0, -math.floor(math.log10(step_s) + 1e-9))
    first = math.ceil((view.start_ns - view.zero_ns) / NS_PER_S / step_s - 1e-9)
    last = math.floor((view.end_ns - view.zero_ns) / NS_PER_S / step_s + 1e-9)
    parts = []
    for at in range(first, last + 1):
        x = view.x(view.zero_ns + round(at * step_s * NS_PER_S))
        parts.append(tag("line", x1=x, x2=x, y1=TOP, y2=bottom, class_="faint"))
        label = f"{at * step_s:.{digits}f} s" if at else "0"
        parts.append(tag("text", label, x=x, y=bottom + 16, text_anchor="middle", class_="small"))
    caption = tag("text", "seconds since the fault", x=LEFT - 12, y=bottom + 16, text_anchor="end", class_="small")
    return tag("g", parts, caption)


def _step(wanted: float) -> float:
    power = 10.0 ** math.floor(math.log10(max(wanted, 1e-6)))
    return next(factor * power for factor in (1, 2, 5, 10) if factor * power >= wanted)


def bands(record: RunRecord, view: View, bottom: float) -> Markup:
    """Return the shaded bands that mark the fault periods across the whole plot."""
    parts = []
    for window in record.meta.windows:
        until_ns = window.healed_ns or window.injected_ns
        if not view.shows(window.injected_ns, until_ns):
            continue
        left, right = view.x(window.injected_ns), view.x(until_ns)
        parts.append(tag("rect", x=left, y=40.0, width=right - left, height=bottom - TOP, class_="band"))
        edges = (window.injected_ns, until_ns)
        parts += [
            tag("line", x1=view.x(at), x2=view.x(at), y1=34.0, y2=bottom, class_="edge")
            for at in dict.fromkeys(edges)
            if view.shows(at, at)
        ]
    return tag("g", parts)


def fault_bars(record: RunRecord, view: View) -> Markup:
    """Return the labeled fault bars and the "back in service" marker."""
    parts = [tag("text", "fault", x=8.0, y=29.0, class_="name")]
    free = LEFT
    for window in record.meta.windows:
        if view.shows(window.injected_ns, window.healed_ns or window.injected_ns):
            bar, free = _fault_bar(window, view, free)
            parts.append(bar)
    back_ns = record.meta.back_ns
    if back_ns is not None and view.shows(back_ns, back_ns):
        x = view.x(back_ns)
        anchor, shift = ("end", -5.0) if x > WIDTH - 120 else ("start", 5.0)
        parts.append(tag("line", x1=x, x2=x, y1=16.0, y2=TOP, class_="back"))
        parts.append(tag("text", "back in service", x=x + shift, y=13.0, text_anchor=anchor, class_="backtext"))
    return tag("g", parts)


def _fault_bar(window: Window, view: View, free: float) -> tuple[Markup, float]:
    """Return one fault bar and the next free x position. The label is drawn only if it fits to the right of `free`."""
    left, right = view.x(window.injected_ns), view.x(window.healed_ns or window.injected_ns)
    named = any(target in window.fault for target in window.targets)
    name = window.fault if named else f"{window.fault} {', '.join(window.targets)}".strip()
    name += "" if window.verified else " (not verified!)"
    until = f" to {view.seconds(window.healed_ns)}" if window.healed_ns else ""
    title = tag("title", f"{name}, from {view.seconds(window.injected_ns)}{until}")
    if right - left > 3:
        shape = tag("rect", title, x=left, y=16.0, width=right - left, height=18.0, class_="bar")
    else:
        shape = tag("path", title, d=f"M{number(left - 6)} 16 h12 l-6 18 z", class_="bar")
    if right - left > len(name) * CHARACTER + 8:
        return tag("g", shape, tag("text", name, x=left + 6, y=29.0, class_="onbar")), max(free, right)
    if right + 9 < free:
        return shape, free
    return tag("g", shape, tag("text", name, x=right + 9, y=29.0, class_="small")), right + 12 + len(name) * CHARACTER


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
