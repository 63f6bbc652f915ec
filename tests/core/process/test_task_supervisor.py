"""The agent's parts are run again, whatever they have failed with."""

from __future__ import annotations

import asyncio

from ovenbird.agent.task_supervisor import supervise_task


async def test_a_part_whose_task_group_has_failed_outlives_its_next_timeout() -> None:
    tries = []

    async def fail() -> None:
        raise OSError("of one of its loops")

    async def part() -> None:
        tries.append(len(tries))
        if len(tries) == 1:
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())
        if len(tries) == 2:
            async with asyncio.timeout(0):
                await asyncio.Event().wait()

    await asyncio.wait([asyncio.create_task(supervise_task("part", part))], timeout=30)
    assert tries == [0, 1, 2]
