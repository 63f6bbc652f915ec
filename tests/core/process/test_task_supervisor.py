"""The agent's tasks are restarted after any kind of failure."""

import asyncio
from contextlib import suppress
from pathlib import Path

from ovenbird.ovsdb import NotConnected
from ovenbird.process import task_health
from ovenbird.process.task_supervisor import supervise_task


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


async def test_backoff_and_repeated_errors_start_over_after_a_stable_run(monkeypatch) -> None:
    runs = ["a", "a", "b", "stable", "b", "done"]
    delays_s, repeats = [], []

    async def task() -> None:
        step = runs.pop(0)
        monkeypatch.setattr(task_health, "STABLE_S", -1 if step == "stable" else 3600)
        if step not in ("stable", "done"):
            raise OSError(step)

    async def sleep(delay_s: float) -> None:
        delays_s.append(delay_s)
        if not runs:
            raise asyncio.CancelledError

    monkeypatch.setattr(asyncio, "sleep", sleep)
    with suppress(asyncio.CancelledError):
        await task_health.supervise(
            "task", task, lambda _, is_repeated: repeats.append(is_repeated), delays_s=(1, 3), until_done=False
        )
    assert (delays_s, repeats) == ([1, 2, 3, 1, 2, 3], [False, True, False, False])
