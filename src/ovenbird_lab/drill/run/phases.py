"""Measures the duration of each phase of a run, to show where a drill spends its time.

These times are informational and must not affect any decision.
"""

import contextlib
import time
from collections.abc import Iterator


class Phases:
    """Named phases of a run and their durations. Repeated names accumulate."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = {}
        """Name -> seconds, in the order in which the phases started."""

    @contextlib.contextmanager
    def measure(self, name: str) -> Iterator[None]:
        """Measure one phase, even if it fails."""
        began_s = time.monotonic()
        self.seconds.setdefault(name, 0.0)
        try:
            yield
        finally:
            self.seconds[name] += time.monotonic() - began_s

    def rounded(self) -> dict[str, float]:
        """Return the durations rounded to two decimals, as stored in the run record."""
        return {name: round(seconds, 2) for name, seconds in self.seconds.items()}
