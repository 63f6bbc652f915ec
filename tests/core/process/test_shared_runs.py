"""Concurrent callers share a run, but never one that began before their call."""

import asyncio

import pytest

from ovenbird.process.shared_runs import PromptRuns, SharedRuns


class Work:
    def __init__(self):
        self.runs, self.begun, self.may_end = 0, asyncio.Event(), asyncio.Event()

    async def __call__(self):
        self.runs = number = self.runs + 1
        self.begun.set()
        if number == 1:
            await self.may_end.wait()
        return number


async def test_callers_during_a_run_share_the_next_one():
    work = Work()
    shared = SharedRuns(work, max_delay_s=600)
    first = asyncio.create_task(shared.result())
    await work.begun.wait()
    later = asyncio.gather(*(shared.result() for _ in range(50)))
    work.may_end.set()
    assert (await first, await later, await shared.result()) == (1, [2] * 50, 3)


async def test_run_that_hangs_delays_the_next_one_only_briefly():
    work = Work()
    shared = SharedRuns(work, max_delay_s=0.01)
    first = asyncio.create_task(shared.result())
    await work.begun.wait()
    assert await shared.result() == 2
    work.may_end.set()
    assert await first == 1


async def test_callers_of_a_slow_function_do_not_start_ever_more_runs():
    may_end, runs = asyncio.Event(), []

    async def work():
        runs.append(None)
        await may_end.wait()

    shared = SharedRuns(work, max_delay_s=0)
    for _ in range(20):
        await asyncio.wait([latest := shared.request()], timeout=0.001)
    assert len(runs) == 2
    may_end.set()
    await latest
    assert len(runs) == 3


async def test_caller_that_is_cancelled_takes_nothing_from_the_others():
    work = Work()
    shared = SharedRuns(work, max_delay_s=600)
    gone, waiting = (asyncio.create_task(shared.result()) for _ in range(2))
    await work.begun.wait()
    gone.cancel()
    work.may_end.set()
    assert await waiting == 1
    with pytest.raises(asyncio.CancelledError):
        await gone


async def test_recent_result_joins_a_run_and_is_kept_for_its_time():
    work = Work()
    shared = SharedRuns(work)
    first = asyncio.create_task(shared.result())
    await work.begun.wait()
    joined = asyncio.create_task(shared.recent_result(0))
    work.may_end.set()
    assert (await first, await joined) == (1, 1)
    assert (await shared.recent_result(600), await shared.recent_result(0)) == (1, 2)


async def test_failure_is_not_kept():
    results = iter((0, 1))

    async def divide():
        return 1 // next(results)

    shared = SharedRuns(divide)
    with pytest.raises(ZeroDivisionError):
        await shared.recent_result(600)
    assert await shared.recent_result(600) == 1


async def test_slow_run_is_not_awaited_and_its_result_is_announced_only_if_it_differs():
    results, news = asyncio.Queue(), asyncio.Event()
    runs = PromptRuns(results.get, news.set, max_age_s=600)
    results.put_nowait("idle")
    assert await runs.result(0) == "idle", "the first run is awaited"
    assert await runs.result(0) == "idle"
    results.put_nowait("busy")
    await news.wait()
    news.clear()
    assert await runs.result(0) == "busy"
    results.put_nowait("busy")
    assert await runs.result(600) == "busy"
    assert not news.is_set()
    results.put_nowait("idle")
    assert await runs.result(600) == "idle"


async def test_run_that_hangs_does_not_keep_its_previous_result_alive():
    results = asyncio.Queue()
    runs = PromptRuns(results.get, lambda: None, max_age_s=0)
    results.put_nowait("idle")
    await runs.result(0)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(runs.result(0), 0.05)
