"""Markdown tables and notes of the benchmarks page."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

MIN_RUNS_FOR_MEDIAN = 3
_LABELS = {
    "ovn": "OVN",
    "openvswitch": "Open vSwitch",
    "ovenbird": "Ovenbird",
    "kernel": "Linux",
    "pacemaker": "Pacemaker",
    "corosync": "Corosync",
    "python": "Python",
    "processor": "CPU",
    "processors": "cores",
    "system": "",
}


def line(cells: Sequence[str]) -> str:
    """Return one line of a table."""
    return f"| {' | '.join(cells)} |"


def table(heads: Sequence[str], rows: Iterable[Sequence[str]], *, text_columns: int = 1) -> str:
    """Return a table whose first `text_columns` columns are aligned left and the others right."""
    rule = ["---" if index < text_columns else "---:" for index in range(len(heads))]
    return "\n".join(line(row) for row in (heads, rule, *rows))


def section(title: str, *blocks: str) -> str:
    """Return a section of the page; empty blocks are left out."""
    return "\n\n".join([f"## {title}", *filter(None, blocks)]) + "\n"


def number(value: float | None) -> str:
    """Format whole milliseconds."""
    return "-" if value is None else f"{value:.0f}"


def cell(side: Mapping[str, Any], figure: str, statistic: str = "worst") -> str:
    """Return one statistic (best, p50, p95 or worst) of a measurement; "-" if it was not measured."""
    return number((side.get(figure) or {}).get(statistic))


def median_cell(side: Mapping[str, Any], figure: str) -> str:
    """Return the median of a measurement; "-" if there are too few runs for one."""
    return cell(side, figure, "p50") if valid_runs(side) >= MIN_RUNS_FOR_MEDIAN else "-"


def range_cell(side: Mapping[str, Any], figure: str) -> str:
    """Return the best and the worst value of a measurement; "-" for a single run."""
    return f"{cell(side, figure, 'best')} to {cell(side, figure)}" if valid_runs(side) > 1 else "-"


def valid_runs(side: Mapping[str, Any]) -> int:
    """Return the number of runs that passed or failed. Invalid runs yield no measurement."""
    outcomes = side.get("outcomes", {})
    return int(outcomes.get("pass", 0) + outcomes.get("fail", 0))


def environments(sides: Iterable[Mapping[str, Any]]) -> str:
    """Return a list of the machines and versions that were used, each with its dates."""
    dates: dict[str, set[str]] = {}
    for side in sides:
        facts = sorted([*side["machine"].items(), *side["versions"].items()], key=lambda fact: fact[0] != "system")
        text = ", ".join(f"{_LABELS.get(key, key)} {value}".strip() for key, value in facts)
        dates.setdefault(escaped(text), set()).add(side["date"])
    return "\n".join(sorted(f"- {', '.join(sorted(days))}: {text}." for text, days in dates.items()))


def escaped(text: str) -> str:
    """Return the text on one line, with Markdown and HTML characters escaped."""
    plain = " ".join(text.split())
    return "".join(f"\\{each}" if each in "\\`*_|<>[]" else each for each in plain)


def outage_range(outages_ms: Collection[int]) -> str:
    """Return the shortest and the longest outage in seconds."""
    if not any(outages_ms):
        return "none" if outages_ms else "-"
    ends = dict.fromkeys(f"{round(outage_ms / 1000, 1):g}" for outage_ms in (min(outages_ms), max(outages_ms)))
    return f"{' to '.join(ends)} s"
