"""A task is reported while it keeps failing or is stuck, and not after it recovers."""

import asyncio

import pytest

from ovenbird.model.reports.facts import TaskReport
from ovenbird.process.task_health import RECOVERED_S, STEP_S, TaskCancelled, TaskHealth


class Clock:
    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


async def fail(task, clock, after_s=0.0):
    async def run():
        clock.now_s += after_s
        raise OSError("no such device")

    with pytest.raises(OSError, match="device"):
        await task.attempt(run)


async def reports_while_running(health, task, clock, *steps_s):
    seen = []

    async def run():
        for step_s in steps_s:
            clock.now_s += step_s
            seen.append(health.report())

    await task.attempt(run)
    return seen


FAILING = {"switch": TaskReport(error="OSError: no such device")}


async def test_second_failure_is_reported_until_the_task_has_run_for_a_while():
    health = TaskHealth(clock := Clock())
    with health.supervising("switch") as task:
        await fail(task, clock)
        assert health.report() == {}
        await fail(task, clock)
        clock.now_s += 1000  # waiting for the restart proves nothing
        assert health.report() == FAILING
        assert await reports_while_running(health, task, clock, 1, RECOVERED_S[0]) == [FAILING, {}]


async def test_task_that_fails_by_timeout_stays_reported_between_failures():
    health = TaskHealth(clock := Clock())
    with health.supervising("switch") as task:
        await fail(task, clock, after_s=30)
        await fail(task, clock, after_s=30)
        assert await reports_while_running(health, task, clock, 30, RECOVERED_S[1]) == [FAILING, {}]
    assert health.report() == {}


async def test_failures_far_apart_are_not_reported():
    health = TaskHealth(clock := Clock())
    with health.supervising("switch") as task:
        for _ in range(3):
            await fail(task, clock, after_s=3600)
            assert health.report() == {}


async def test_slow_step_is_reported_for_its_supervised_task():
    health, seen = TaskHealth(clock := Clock()), []

    async def inner():
        with health.step("the bridges"):
            seen.append(health.report())
            clock.now_s += STEP_S + 1
            seen.append(health.report())
        seen.append(health.report())

    async def run():
        await asyncio.create_task(inner())

    with health.supervising("switch") as task:
        await task.attempt(run)
    assert seen == [{}, {"switch": TaskReport(waits_for="the bridges")}, {}]


async def test_internal_cancellation_is_a_failure_and_does_not_stop_the_supervisor():
    async def run():
        future = asyncio.get_running_loop().create_future()
        future.cancel()
        await future

    with TaskHealth().supervising("switch") as task, pytest.raises(TaskCancelled):
        await task.attempt(run)
