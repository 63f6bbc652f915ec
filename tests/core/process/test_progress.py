"""A timeout counts only the time in which nothing works."""

import pytest

from ovenbird.model.errors import Timeout
from ovenbird.process import progress
from ovenbird.process.command import run
from ovenbird.process.waiting import progress_display

WORK = "timeout 1.5 sh -c 'while :; do :; done'"


async def test_command_outlasts_its_timeout_while_its_child_works_and_shows_that(monkeypatch):
    monkeypatch.setattr(progress, "SHOW_EVERY_S", 0.2)
    progress_display.set((shown := []).append)
    assert await run("sh", "-c", f"{WORK}; echo done", timeout_s=0.4) == "done\n"
    assert any("sh is working" in line for line in shown)


@pytest.mark.parametrize(("script", "most_bytes"), [(f"{WORK}; exec sleep 30", 0), (WORK, 100)])
async def test_command_that_idles_or_may_never_finish_is_killed(script, most_bytes):
    with pytest.raises(Timeout):
        await run("sh", "-c", script, timeout_s=0.4, most_bytes=most_bytes)
