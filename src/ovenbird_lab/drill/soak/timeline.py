"""The timeline of a soak test, and the violations found so far. Threads share it."""

import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from ovenbird_lab.drill.soak.checks import Violation


class Timeline:
    """Writes each line at once, so that an interrupted run keeps its record."""

    def __init__(self, file: Path, progress: Callable[[str], None]) -> None:
        self.violations: list[Violation] = []
        self._file = file
        self._progress = progress
        self._began_s = time.monotonic()
        self._lock = threading.RLock()

    def note(self, text: str) -> None:
        """Record a detail, with the time in UTC as in the daemons' logs."""
        with self._lock, self._file.open("a") as file:
            file.write(f"{datetime.now(UTC).time().isoformat('milliseconds')}  {text}\n")

    def show(self, text: str) -> None:
        """Record a line and show it as progress."""
        self.note(text)
        self._progress(f"{time.monotonic() - self._began_s:6.1f} s  {text}")

    def violate(self, violation: Violation) -> None:
        """Record a violation, unless it is known."""
        with self._lock:
            if violation not in self.violations:
                self.violations.append(violation)
                self.show(f"VIOLATION {violation.check}: {violation.message}")
