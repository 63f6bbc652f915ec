"""The agent's tasks are restarted after any kind of failure."""

from __future__ import annotations

import asyncio
from pathlib import Path

from ovenbird.agent.task_supervisor import supervise_task
from ovenbird.ovsdb import NotConnected


async def test_task_survives_a_timeout_after_its_task_group_failed() -> None:
    tries = []

    async def fail() -> None:
        raise OSError("one of its loops failed")

    async def task() -> None:
        tries.append(len(tries))
        if len(tries) == 1:
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())
        if len(tries) == 2:
            async with asyncio.timeout(0):
                await asyncio.Event().wait()

    await asyncio.wait([asyncio.create_task(supervise_task("task", task))], timeout=30)
    assert tries == [0, 1, 2]


async def test_full_disk_is_logged_with_a_hint_instead_of_a_traceback(caplog) -> None:
    files = ["/dev/null", "/dev/full"]

    async def task() -> None:
        Path(files.pop()).write_text("x")

    await supervise_task("task", task)
    (failure,) = (record for record in caplog.records if record.levelname == "ERROR")
    assert (failure.exc_info, "No space left" in failure.error, "df -h" in failure.hints[0]) == (None, True, True)


async def test_only_an_unexpected_failure_is_logged_with_a_traceback(caplog) -> None:
    errors = [KeyError("h1"), NotConnected("no connection to Open_vSwitch")]

    async def task() -> None:
        if errors:
            raise errors.pop()

    await supervise_task("task", task)
    assert [bool(record.exc_info) for record in caplog.records if record.levelname == "ERROR"] == [False, True]
