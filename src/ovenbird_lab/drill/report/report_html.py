"""Renders the report of one run as a single, self-contained and deterministic HTML page.

The report must be readable without knowledge of Ovenbird. It shows the verdict and its reasons first, then the
measurements with their limits and the machine's noise, then the timeline. The layout is in `report.html.j2`. This
module does not evaluate the run and must not hide a violation.
"""

from datetime import UTC, datetime
from importlib.resources import files

from jinja2 import Environment, StrictUndefined
from markupsafe import Markup

from ovenbird_lab.drill.judge.judge import Outcome
from ovenbird_lab.drill.record.outage import NS_PER_MS, SESSIONS
from ovenbird_lab.drill.record.record import RunRecord
from ovenbird_lab.drill.report.plot import patterns, plot, view_streams, views
from ovenbird_lab.drill.report.svg import cleaned
from ovenbird_lab.drill.report.timeline import notable_events
from ovenbird_lab.drill.results.judged import HELD, VIOLATED, Judged
from ovenbird_lab.drill.watch.flow_recompute import describe_bursts

MAX_EVENTS = 400
MAX_VIOLATIONS = 50
"""Limits per page. The page points to the files in the run folder for the rest."""
MAX_CHARACTERS = 600
"""Maximum length of one text from the record."""
NS_PER_S = 1_000 * NS_PER_MS
_FOLDER = files("ovenbird_lab.drill.report")


def page(record: RunRecord, judged: Judged) -> str:
    """Return the complete HTML page."""
    meta, measurements = record.meta, judged.verdict.measurements
    over = [
        name
        for name, one in sorted(measurements.streams.items())
        if one["outage_ms"] > (judged.stream_limits_ms.get(name) or float("inf"))
    ]
    environment = Environment(
        autoescape=True, finalize=cleaned, trim_blocks=True, lstrip_blocks=True, undefined=StrictUndefined
    )
    environment.filters |= {"ms": _ms, "short": _short}
    return environment.from_string(_FOLDER.joinpath("report.html.j2").read_text()).render(
        record=record,
        meta=meta,
        judged=judged,
        style=Markup(_FOLDER.joinpath("report.css").read_text()),
        when=datetime.fromtimestamp(meta.started_ns // NS_PER_S, UTC).strftime("%Y-%m-%d %H:%M:%S UTC"),
        headline=_headline(judged),
        over=over,
        patterns=patterns(),
        plots=[
            (view, len(record.streams) - len(view_streams(record, view)), plot(record, view)) for view in views(record)
        ],
        streams={stream.name: stream for stream in record.streams},
        sessions=SESSIONS,
        outcomes=[write.outcome for write in record.writes],
        held=HELD,
        violated=VIOLATED,
        most_violations=MAX_VIOLATIONS,
        events=notable_events(record.timeline),
        most_events=MAX_EVENTS,
        fault_ns=record.fault_ns,
        command=command(record),
        notes=(*meta.notes, *describe_bursts(meta.computing)),
    )


def command(record: RunRecord) -> str:
    """Return the command that repeats the run."""
    baseline = " --baseline" if record.meta.baseline else " --live" if record.meta.live else ""
    baseline += " --same-timers" * record.meta.same_timers
    groups = " --security-groups" if record.has_groups else ""
    return f"ovenbird drill run {record.meta.drill} --seed {record.meta.seed}{baseline}{groups}"


def _headline(judged: Judged) -> str:
    measurements = judged.verdict.measurements
    if judged.outcome is Outcome.INVALID:
        return "This run is invalid, so its measurements do not count."
    parts = []
    if measurements.outage_ms is not None:
        parts.append(f"The longest time without a delivered packet was {_ms(measurements.outage_ms)}")
    if measurements.write_outage_ms is not None:
        parts.append(f"the longest time without an acknowledged write was {_ms(measurements.write_outage_ms)}")
    if not parts:
        return "Only the invariants were checked."
    return f"{'; '.join(parts)}. Before the fault, the largest gap on this machine was {_ms(measurements.noise_ms)}."


def _ms(value: float | None) -> str:
    return "-" if value is None else f"{value:,.0f} ms".replace(",", "\N{NARROW NO-BREAK SPACE}")


def _short(text: str) -> str:
    """Truncate a text from the record if it is very long."""
    return text if len(text) <= MAX_CHARACTERS else f"{text[:MAX_CHARACTERS]}… ({len(text)} characters)"
