"""The lanes of a run's plot: streams, writes and role holders."""

import itertools
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from markupsafe import Markup

from ovenbird_lab.drill.judge.validity import EFFECT_MS
from ovenbird_lab.drill.record.outage import NS_PER_MS, Gap, Record
from ovenbird_lab.drill.record.record import RunRecord
from ovenbird_lab.drill.record.streams import outage_gap, return_gap, write_gap
from ovenbird_lab.drill.report.svg import CHARACTER, COLUMNS, LEFT, RIGHT, WIDTH, View, number, tag
from ovenbird_lab.drill.report.timeline import Lane, Mark, Segment

LANE_H = 19.0
MAX_MARKS = 400


def draw_lane(lane: Lane, view: View, top: float, colors: Mapping[str, str]) -> Markup:
    """Return one lane, hatched where it has no segment. `colors` maps each node to a CSS class."""
    hole = tag(
        "rect", tag("title", lane.empty), x=LEFT, y=top, width=WIDTH - LEFT - RIGHT, height=LANE_H, class_="hole"
    )
    title = lane.title if len(lane.title) * CHARACTER < LEFT else f"{lane.title[:25]}…"
    parts = [tag("text", tag("title", lane.title), title, x=8.0, y=top + 13.5, class_="name"), hole]
    shown = [each for each in lane.segments if view.shows(each.start_ns, each.end_ns)]
    return tag("g", parts, (_segment(each, view, top, colors) for each in shown))


def _segment(segment: Segment, view: View, top: float, colors: Mapping[str, str]) -> Markup:
    left, right = view.x(segment.start_ns), view.x(segment.end_ns)
    full = f"{segment.label}, {view.seconds(segment.start_ns)} to {view.seconds(segment.end_ns)}"
    kind = colors[segment.node.split(" + ")[0]] + (" clash" if segment.clash else "")
    box = tag("rect", tag("title", full), x=left, y=top, width=max(1.5, right - left), height=LANE_H, class_=kind)
    fits = int((right - left - 8) / CHARACTER)
    if fits < 2:
        return box
    text = segment.label if len(segment.label) <= fits else f"{segment.label[: fits - 1]}…"
    return tag("g", box, tag("text", text, x=left + 5, y=top + 13.5, class_="inside"))


def draw_marks(found: Sequence[Mark], view: View, top: float) -> Markup:
    """Return the row of logged errors, daemon exits and daemon starts, with a different shape for each kind."""
    parts = [tag("text", "daemons, errors", x=8.0, y=top + 13.5, class_="name")]
    middle = top + LANE_H / 2
    for mark in [each for each in found if view.shows(each.at_ns, each.at_ns)][:MAX_MARKS]:
        x = view.x(mark.at_ns)
        title = tag("title", f"{view.seconds(mark.at_ns)}: {mark.what[:300]}")
        if mark.kind == "error":
            d = f"M{number(x - 5)} {number(middle + 5)}h10l-5 -10z"
            parts.append(tag("path", title, d=d, class_="error"))
        elif mark.kind == "gone":
            parts.append(tag("path", title, d=cross(x, middle), class_="mark"))
        else:
            parts.append(tag("circle", title, cx=x, cy=middle, r=4.0, class_="started"))
    return tag("g", parts)


def cross(x: float, y: float) -> str:
    """Return the SVG path of a cross."""
    return f"M{number(x - 4)} {number(y - 4)}l8 8M{number(x - 4)} {number(y + 4)}l8 -8"


@dataclass(frozen=True, slots=True)
class Column:
    """Summary of the packets that were sent in one time slice."""

    at: int
    """Index of the column, from 0."""
    sent: int
    lost: int
    min_ms: float | None
    """Latency from sending to receiving, or None if all packets were lost."""
    max_ms: float | None


def columns(stream: Record, start_ns: int, end_ns: int, count: int) -> list[Column]:
    """Return the columns in which packets were sent, in order. There are at most `count`.

    A column contains the packets *sent* in its time slice. Nothing is averaged, so a single slow or lost packet among
    hundreds stays visible.
    """
    arrived: dict[int, int] = {}
    for seq, at_ns in stream.received:
        arrived.setdefault(seq, at_ns)  # for a duplicate, the first arrival counts
    buckets: dict[int, list[float | None]] = {}
    for seq, at_ns in stream.sent:
        if start_ns <= at_ns < end_ns:
            received_ns = arrived.get(seq)
            latency_ms = None if received_ns is None else (received_ns - at_ns) / NS_PER_MS
            buckets.setdefault(column_of(at_ns, start_ns, end_ns, count), []).append(latency_ms)
    return [_column(at, buckets[at]) for at in sorted(buckets)]


def counts(times_ns: Iterable[int], start_ns: int, end_ns: int, count: int) -> dict[int, int]:
    """Return the number of timestamps in each column, omitting empty columns."""
    found: dict[int, int] = {}
    for at_ns in times_ns:
        if start_ns <= at_ns < end_ns:
            at = column_of(at_ns, start_ns, end_ns, count)
            found[at] = found.get(at, 0) + 1
    return dict(sorted(found.items()))


def column_of(at_ns: int, start_ns: int, end_ns: int, count: int) -> int:
    """Return the index of the column that contains a timestamp."""
    return min(count - 1, (at_ns - start_ns) * count // max(1, end_ns - start_ns))


def _column(at: int, latencies: Sequence[float | None]) -> Column:
    known = [value for value in latencies if value is not None]
    return Column(
        at=at,
        sent=len(latencies),
        lost=len(latencies) - len(known),
        min_ms=min(known, default=None),
        max_ms=max(known, default=None),
    )


STREAM_H, WRITES_H = 52.0, 38.0
GAP_LABEL_WIDTH = 110.0
"""Minimum width of the label next to a gap."""
FLOOR_MS = 0.1
"""Lower end of the logarithmic latency scale. The upper end adapts to the highest latency."""


def significant_outage(stream: Record, record: RunRecord) -> Gap | None:
    """Return a stream's outage if it is significantly longer than the packet interval."""
    return _if_significant(outage_gap(stream, record), stream.interval_ms)


def significant_return_gap(stream: Record, record: RunRecord) -> Gap | None:
    """Return the largest gap after the outage if it is significantly longer than the packet interval."""
    return _if_significant(return_gap(stream, record), stream.interval_ms)


def significant_write_gap(record: RunRecord) -> Gap | None:
    """Return the write outage if it is significantly longer than the write interval."""
    sent = sorted(write.sent_ns for write in record.writes)
    spacing = [(b - a) / NS_PER_MS for a, b in itertools.pairwise(sent)]
    return _if_significant(write_gap(record), median(spacing) if spacing else 0.0)


def _if_significant(gap: Gap | None, spacing_ms: float) -> Gap | None:
    return gap if gap is not None and gap.ms >= max(EFFECT_MS, 3 * spacing_ms) else None


def draw_stream(record: RunRecord, stream: Record, view: View, top: float) -> Markup:
    """Draw one stream: the latency range in each column, the losses, and the largest gaps."""
    count = _column_count(stream, view)
    shown = columns(stream, view.start_ns, view.end_ns, count)
    most_ms = max((each.max_ms for each in shown if each.max_ms is not None), default=1.0)
    decades = max(2, math.ceil(math.log10(max(most_ms, 1e-9) / FLOOR_MS) - 1e-9))
    bottom = top + STREAM_H

    def y(ms: float) -> float:
        return bottom - min(1.0, max(0.0, math.log10(max(ms, FLOOR_MS) / FLOOR_MS) / decades)) * (STREAM_H - 4)

    inside = sum(each.sent for each in shown)
    lost = sum(each.lost for each in shown)
    parts = [
        tag("text", stream.name, x=8.0, y=top + 15, class_="name"),
        tag("text", f"{stream.kind}, {lost} of {inside} lost", x=8.0, y=top + 31, class_="small"),
        tag("line", x1=LEFT, x2=WIDTH - RIGHT, y1=bottom, y2=bottom, class_="grid"),
    ]
    for decade in range(0, decades + 1, 1 if decades < 4 else 2):
        ms = FLOOR_MS * 10**decade
        label = f"{ms / 1000:g} s" if ms >= 1000 else f"{ms:g} ms"
        parts.append(tag("text", label, x=LEFT - 6, y=y(ms) + 3.5, text_anchor="end", class_="small"))
        parts.append(tag("line", x1=LEFT, x2=WIDTH - RIGHT, y1=y(ms), y2=y(ms), class_="faint"))
    width = (WIDTH - LEFT - RIGHT) / count
    bars = [
        f"M{number(LEFT + (each.at + 0.5) * width)} {number(y(each.min_ms) + 0.6)}V{number(y(each.max_ms) - 0.6)}"
        for each in shown
        if each.min_ms is not None and each.max_ms is not None
    ]
    losses = [_loss(run, width, top, bottom) for run in _loss_runs(shown)]
    parts.append(tag("path", d="".join(bars) or "M0 0", class_="latency"))
    parts.append(tag("path", d="".join(losses) or "M0 0", class_="loss"))
    outage, late = significant_outage(stream, record), significant_return_gap(stream, record)
    parts.append(_draw_gap(outage, view, top, "outage"))
    crowded = outage is not None and late is not None and view.x(late.end_ns) - view.x(outage.end_ns) < GAP_LABEL_WIDTH
    parts.append(_draw_gap(late, view, top, "on recovery", line=1 if crowded else 0))
    parts += [
        tag("text", "✕", tag("title", f"connection broke: {why}"), x=view.x(at), y=top + 12, class_="note")
        for at, why in stream.breaks
        if view.shows(at, at)
    ]
    return tag("g", parts)


def _column_count(stream: Record, view: View) -> int:
    """Return a column count at which every column contains packets, even in a close-up."""
    spacing_ns = max(1.0, stream.interval_ms * NS_PER_MS)
    return max(1, min(COLUMNS, int((view.end_ns - view.start_ns) / spacing_ns / 2)))


def _loss_runs(shown: Sequence[Column]) -> list[tuple[int, int, float]]:
    """Return runs of adjacent columns with the same loss ratio, as (start, exclusive end, ratio)."""
    runs: list[tuple[int, int, float]] = []
    for each in shown:
        share = each.lost / each.sent
        if not share:
            continue
        if runs and runs[-1][1] == each.at and runs[-1][2] == share:
            runs[-1] = (runs[-1][0], each.at + 1, share)
        else:
            runs.append((each.at, each.at + 1, share))
    return runs


def _loss(run: tuple[int, int, float], width: float, top: float, bottom: float) -> str:
    first, behind, share = run
    height, wide = number(max(12.0, share * (bottom - top))), number(max(2.0, (behind - first) * width))
    return f"M{number(LEFT + first * width)} {number(bottom)}v-{height}h{wide}v{height}z"


def _draw_gap(gap: Gap | None, view: View, top: float, noun: str, line: int = 0) -> Markup:
    """Draw a bracket over a gap, labeled with its length on the first or second line."""
    if gap is None or not view.shows(gap.start_ns, gap.end_ns):
        return Markup("")
    left, right = view.x(gap.start_ns), view.x(gap.end_ns)
    text = f"{noun} {gap.ms:.0f} ms"
    at_end = right + len(text) * 7 > WIDTH - RIGHT
    x, anchor = (left - 5, "end") if at_end else (right + 5, "start")
    bracket = f"M{number(left)} {number(top + 6)}v-5H{number(max(right, left + 1.5))}v5"
    return tag(
        "g",
        tag("path", d=bracket, class_="gap"),
        tag("text", text, x=x, y=top + 11 + 13 * line, text_anchor=anchor, class_="note"),
    )


def draw_writes(record: RunRecord, view: View, top: float) -> Markup:
    """Draw the write acknowledgements over time, with a cross for each unacknowledged write."""
    acked = [each.answered_ns for each in record.writes if each.outcome == "acked" and each.answered_ns is not None]
    shown = counts(acked, view.start_ns, view.end_ns, COLUMNS)
    most, bottom = max(shown.values(), default=1), top + WRITES_H
    width = (WIDTH - LEFT - RIGHT) / COLUMNS
    bars = [
        f"M{number(LEFT + (at + 0.5) * width)} {number(bottom)}v-{number(count / most * (WRITES_H - 16))}"
        for at, count in shown.items()
    ]
    others = [each for each in record.writes if each.outcome != "acked" and view.shows(each.sent_ns, each.sent_ns)]
    parts = [
        tag("text", "writes", x=8.0, y=top + 15, class_="name"),
        tag("text", f"{len(acked)} of {len(record.writes)} acknowledged", x=8.0, y=top + 30, class_="small"),
        tag("line", x1=LEFT, x2=WIDTH - RIGHT, y1=bottom, y2=bottom, class_="grid"),
        tag("path", d="".join(bars) or "M0 0", class_="acked"),
        *(
            tag(
                "path",
                tag("title", f"write {each.number}: {each.outcome} {each.detail[:120]}"),
                d=cross(view.x(each.sent_ns), bottom - 6),
                class_="mark",
            )
            for each in others[:MAX_MARKS]
        ),
    ]
    return tag("g", parts, _draw_gap(significant_write_gap(record), view, top, "no acknowledgement for"))
