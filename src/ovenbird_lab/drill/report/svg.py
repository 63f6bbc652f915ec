"""Plot geometry, and SVG elements with escaping. Pure.

All drawing goes through this module, so record data can never become markup. Characters that are invalid in HTML or XML
are replaced. The output is deterministic.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from markupsafe import Markup, escape

from ovenbird_lab.drill.record.outage import NS_PER_MS

WIDTH, LEFT, RIGHT = 1200.0, 216.0, 16.0
COLUMNS = 660
"""Number of columns in a stream's plot: two per three pixels on a page that is 1280 pixels wide."""
TOP = 40.0
"""The fault bars are drawn above this y coordinate."""
COLORS = 8
"""Number of node colors. With more nodes, colors repeat and only the labels distinguish them."""
CHARACTER = 6.4
"""Maximum width of a character in a lane, in plot units."""
NS_PER_S = 1_000 * NS_PER_MS


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """A period of the run and its mapping to the plot."""

    name: str
    title: str
    start_ns: int
    end_ns: int
    zero_ns: int
    """The origin of the time axis, which is the time of the fault."""

    def x(self, at_ns: int) -> float:
        """Return the x coordinate of a time, clamped to the plot."""
        share = (at_ns - self.start_ns) / max(1, self.end_ns - self.start_ns)
        return LEFT + min(1.0, max(0.0, share)) * (WIDTH - LEFT - RIGHT)

    def shows(self, start_ns: int, end_ns: int) -> bool:
        """Return whether a period overlaps the view."""
        return start_ns < self.end_ns and end_ns >= self.start_ns

    def seconds(self, at_ns: int | None) -> str:
        """Format a time as seconds since the fault."""
        return "?" if at_ns is None else f"{(at_ns - self.zero_ns) / NS_PER_S:+.3f} s"


FORBIDDEN = re.compile("[^\t\n\x20-\x7e\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
VOID = frozenset({"path", "rect", "line", "circle"})

Child = str | Iterable[str]


def cleaned[T](value: T) -> T | str:
    """Replace invalid characters in a string. `Markup` and non-string values are returned unchanged."""
    if isinstance(value, str) and not isinstance(value, Markup):
        return FORBIDDEN.sub("\N{REPLACEMENT CHARACTER}", value)
    return value


def tag(name: str, /, *children: Child, **attributes: str | float | None) -> Markup:
    """Return one element.

    In attribute names, a trailing underscore is dropped and other underscores become hyphens. Attributes that are None
    are omitted. Children are strings, `Markup`, or iterables of these.
    """
    shown = "".join(
        f' {_attribute(key)}="{_escaped(number(value) if isinstance(value, int | float) else value)}"'
        for key, value in attributes.items()
        if value is not None
    )
    if name in VOID and not children:
        return Markup(f"<{name}{shown}/>")
    return Markup(f"<{name}{shown}>{join(children)}</{name}>")


def join(children: Iterable[Child], separator: str = "") -> Markup:
    """Concatenate children, escaping those that are not `Markup`."""
    return Markup(separator.join(_text(child) for child in children))


def number(value: float) -> str:
    """Format a number with at most one decimal, identically on every machine."""
    text = f"{value:.1f}"
    return text[:-2] if text.endswith(".0") else text


def _attribute(key: str) -> str:
    return key.rstrip("_").replace("_", "-")


def _escaped(text: str) -> str:
    return escape(cleaned(text))


def _text(child: Child) -> str:
    if isinstance(child, Markup):
        return child
    if isinstance(child, str):
        return _escaped(child)
    return join(child)
