"""Decides how long a gateway rests between two readings of its connections. Pure."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """How often the connections are read."""

    interval_s: float
    rest_factor: int
    """After dumping a large table of the userspace datapath, rest at least this many times as long."""

    def is_slow(self, took_s: float) -> bool:
        """Return whether a dump has taken so long that the size of the table matters."""
        return self.rest_factor * took_s > self.interval_s

    def rest_s(self, took_s: float, *, is_small_table: bool) -> float:
        """Return the rest after a dump.

        A slow dump of a small table has waited for a CPU. A long rest would leave new connections without a replica.
        """
        return self.rest_factor * took_s if self.is_slow(took_s) and not is_small_table else self.interval_s


STEADY, MOVING = Pace(interval_s=3.0, rest_factor=10), Pace(interval_s=0.4, rest_factor=4)
