"""Plot geometry: dimensions, and the mapping from a period of the run to x coordinates. Pure."""

from __future__ import annotations

from dataclasses import dataclass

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
