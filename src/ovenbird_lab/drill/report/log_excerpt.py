"""Extracts the part of a daemon's log that covers a run, so that the run folder is self-contained.

Two formats are supported: Open vSwitch's `2026-01-31T09:30:00.123Z|...` and the agent's JSON lines with `"at"`. A line
without a timestamp, as in a traceback, belongs to the preceding line. Any omission from the middle of a log is marked
in place.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from datetime import datetime
from pathlib import Path

MAX_BYTES = 2_000_000
"""Maximum size of one log in a run folder. A longer log keeps half of this from its start and half from its end."""
MARGIN_NS = 1_000_000_000
_TIME = re.compile(r'(?:^|"at": ")(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d))')


def at_ns(line: str) -> int | None:
    """Return the timestamp of a line in Unix nanoseconds, or None if it has none."""
    found = _TIME.search(line[:80])
    if found is None:
        return None
    try:
        return round(datetime.fromisoformat(found[1]).timestamp() * 1000) * 1_000_000
    except ValueError:
        return None


def during(lines: Iterable[str], start_ns: int, end_ns: int) -> Iterator[str]:
    """Yield the lines of a period, with a margin of one second on each side."""
    inside = False
    for line in lines:
        time_ns = at_ns(line)
        if time_ns is not None:
            inside = start_ns - MARGIN_NS <= time_ns <= end_ns + MARGIN_NS
        if inside:
            yield line


def capped(text: str, most: int = MAX_BYTES) -> str:
    """Return the text, or if it is too long, its start and end with a note between them."""
    if len(text) <= most:
        return text
    head, tail = text[: most // 2].rpartition("\n")[0], text[-(most // 2) :].partition("\n")[2]
    return f"{head}\n[... {len(text) - len(head) - len(tail)} characters omitted ...]\n{tail}"


def excerpt(log: Path, start_ns: int, end_ns: int) -> str:
    """Return the part of a log that covers a period, or an error note if the log cannot be read."""
    try:
        with log.open(encoding="utf-8", errors="replace") as lines:
            return capped("".join(during(lines, start_ns, end_ns)))
    except OSError as error:
        return f"[this log could not be read: {error}]\n"
