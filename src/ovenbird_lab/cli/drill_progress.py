"""Progress output for a suite of drills on stderr: plain lines, plus a live status line on a terminal.

The remaining time is estimated from the catalogue and corrected by the duration of the runs so far. This module must
not write to stdout, which is reserved for data.
"""

import shutil
import sys
import threading
import time
from collections.abc import Sequence
from types import TracebackType
from typing import TYPE_CHECKING

import click

from ovenbird.cli.shell.output import say

if TYPE_CHECKING:
    from ovenbird_lab.drill.catalogue.script import Drill

REFRESH_S = 0.5
COLORS = {"pass": "green", "fail": "red", "invalid": "yellow", "not run": "yellow"}


class Progress:
    """The progress listener of a suite. Use it as a context manager; it owns the terminal's last line until exit."""

    def __init__(self, planned: Sequence[Drill], repeat: int) -> None:
        self._planned = [drill for drill in planned for _ in range(repeat)]
        self._began_s = time.monotonic()
        self._done_s = self._guessed_s = 0.0
        """Actual and estimated total duration of the finished runs, in seconds."""
        self._now: tuple[Drill, float, str] | None = None
        """The running drill, its start time and its number."""
        self._doing = ""
        self._is_terminal = sys.stderr.isatty()
        self._over = threading.Event()
        self._mutex = threading.Lock()
        self._thread = threading.Thread(target=self._refresh, name="progress", daemon=True)

    def __enter__(self) -> Progress:
        """Start refreshing the status line, on a terminal."""
        if self._is_terminal:
            self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop refreshing and clear the status line."""
        self._over.set()
        if self._thread.is_alive():
            self._thread.join(timeout=2 * REFRESH_S)
        with self._mutex:
            self._clear()

    def run_started(self, drill: Drill, *, number: int, of: int) -> None:
        """Report the start of a run."""
        self._now, self._doing = (drill, time.monotonic(), f"[{number}/{of}]"), ""
        self._line(f"[{number}/{of}] {drill.name}: {drill.what}{self._time_summary()}")

    def step(self, what: str) -> None:
        """Report a step of the current run."""
        self._doing = what
        began_s = self._now[1] if self._now else self._began_s
        self._line(f"  {time.monotonic() - began_s:5.1f} s  {what}")

    def run_finished(self, drill: Drill, outcome: str, reasons: Sequence[str]) -> None:
        """Report the outcome of a run."""
        if self._now is not None:
            self._done_s += time.monotonic() - self._now[1]
            self._guessed_s += drill.expected_s
            self._now = None
        if drill in self._planned:
            self._planned.remove(drill)
        word = next((word for word in COLORS if outcome.startswith(word)), "pass")
        self._line(f"  {drill.name}: {click.style(outcome, fg=COLORS[word], bold=True)}")
        for reason in reasons:
            if reason:
                self._line(f"    {reason}")

    def remaining_s(self) -> float:
        """Return the estimated seconds until the suite is finished."""
        pace = self._done_s / self._guessed_s if self._guessed_s else 1.0
        spent_s = time.monotonic() - self._now[1] if self._now else 0.0
        return max(0.0, sum(drill.expected_s for drill in self._planned) * pace - spent_s)

    def _time_summary(self) -> str:
        left_s = self.remaining_s()
        return f" ({_duration(time.monotonic() - self._began_s)} elapsed, about {_duration(left_s)} left)"

    def _line(self, text: str) -> None:
        with self._mutex:
            self._clear()
            say(text)

    def _clear(self) -> None:
        if self._is_terminal:
            sys.stderr.write("\r\033[K")
            sys.stderr.flush()

    def _refresh(self) -> None:
        while not self._over.wait(REFRESH_S):
            now = self._now
            if now is None:
                continue
            drill, began_s, number = now
            text = f"{number} {drill.name} {time.monotonic() - began_s:.0f} s{self._time_summary()}  {self._doing}"
            width = shutil.get_terminal_size().columns
            with self._mutex:
                self._clear()
                sys.stderr.write(click.style(text[: width - 1], dim=True))
                sys.stderr.flush()


def _duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 100 else f"{seconds / 60:.0f} min"
