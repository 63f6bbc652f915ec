"""Commands finish on time, however much output they produce."""

import gc
import time
from pathlib import Path

import pytest
from tests.waiting import eventually

from ovenbird.model.errors import Timeout
from ovenbird.process.command import CommandFailed, run


async def test_command_with_endless_output_is_killed_at_the_limit() -> None:
    began_s = time.monotonic()
    assert await run("yes", timeout_s=30, most_bytes=9) == "y\ny\ny\ny\ny"
    assert len(await run("yes", timeout_s=30, most_bytes=300_000)) == 300_000
    assert time.monotonic() - began_s < 20


async def test_short_output_is_read_completely() -> None:
    assert await run("echo", "all", most_bytes=9) == "all\n"
    with pytest.raises(CommandFailed) as caught:
        await run("sh", "-c", "echo why >&2; exit 3", most_bytes=9)
    assert (caught.value.status, caught.value.evidence) == (3, "why")


async def test_evidence_names_the_signal_that_killed_a_command() -> None:
    with pytest.raises(CommandFailed) as caught:
        await run("sh", "-c", "echo why >&2; kill -9 $$")
    assert caught.value.evidence == "why\nkilled by signal 9"


async def test_input_arrives_whole_and_unread_input_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    text = "x" * 1_000_000
    assert await run("cat", stdin=text) == text
    with pytest.raises(CommandFailed) as caught:
        await run("sh", "-c", "exit 3", stdin=text)
    assert caught.value.status == 3
    del caught
    gc.collect()  # asyncio logs an exception that nobody has retrieved when its future is collected
    assert not caplog.records


async def test_pipes_are_closed_although_a_child_of_the_command_keeps_them_open() -> None:
    await run("true")
    before = len(list(Path("/proc/self/fd").iterdir()))
    with pytest.raises(Timeout):
        await run("sh", "-c", "sleep 20 &", timeout_s=0.5)
    await eventually(lambda: len(list(Path("/proc/self/fd").iterdir())) <= before, within_s=1)
