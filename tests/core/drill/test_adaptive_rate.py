"""A drill's load is throttled so that the cluster has enough CPU time."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from ovenbird_lab.drill.load.adaptive_rate import MIN_IDLE, SLOWEST_MS, idle_share, start_load


class Started:
    """A fake load that only tracks its packet interval."""

    def __init__(self, spacing_ms):
        self.spacing_ms, self.is_on = spacing_ms, False

    def __enter__(self):
        self.is_on = True
        return self

    def __exit__(self, *_error):
        self.is_on = False

    def wait_flowing(self, *, timeout_s):
        return ("silent one",)


@pytest.fixture
def busy() -> Iterator[None]:
    """Keep every CPU busy."""
    endless = [sys.executable, "-c", "while True: pass"]
    spinning = [subprocess.Popen(endless) for _processor in range(os.cpu_count() or 1)]
    yield
    for process in spinning:
        process.kill()
        process.wait()


def test_load_restarts_at_a_lower_rate_while_the_machine_is_saturated(busy: None) -> None:
    started = []

    def make(spacing_ms):
        started.append(Started(spacing_ms))
        return started[-1]

    assert idle_share(0.3) < MIN_IDLE
    with contextlib.ExitStack() as stack:
        load, silent = start_load(stack, make, 10.0, lambda _line: None)
        assert [one.is_on for one in started] == [False, False, True]
        assert (load.spacing_ms, silent) == (SLOWEST_MS, ("silent one",))
    assert not load.is_on
