"""The order of attempts and sleeps around a deadline, and waiting for an event."""

import asyncio
import math

import pytest

from ovenbird.process import waiting
from ovenbird.process.waiting import async_attempts, attempts, retry, wait_event


class Clock:
    now_s = 0.0

    def monotonic(self) -> float:
        return self.now_s

    def sleep(self, delay_s: float) -> None:
        self.now_s += delay_s

    async def async_sleep(self, delay_s: float) -> None:
        self.sleep(delay_s)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    monkeypatch.setattr(waiting, "time", fake := Clock())
    return fake


@pytest.mark.parametrize(
    ("timeout_s", "takes_s", "strict", "begin_s", "end_s"),
    [
        (5, 0, False, [0, 2, 4, 6], 6),
        (5, 0, True, [0, 2, 4], 6),
        (5, 9, False, [0], 9),
        (-1, 0, False, [0], 0),
        (0, 0, True, [], 0),
    ],
)
async def test_attempts_around_the_deadline(clock: Clock, monkeypatch, timeout_s, takes_s, strict, begin_s, end_s):
    began = []
    for _ in attempts(timeout_s, 2, strict=strict):
        began.append(clock.now_s)
        clock.sleep(takes_s)
    assert (began, clock.now_s) == (begin_s, end_s)

    began, clock.now_s = [], 0
    with monkeypatch.context() as patched:
        patched.setattr(asyncio, "sleep", clock.async_sleep)
        async for _ in async_attempts(timeout_s, 2, strict=strict):
            began.append(clock.now_s)
            clock.sleep(takes_s)
    assert (began, clock.now_s) == (begin_s, end_s)


def test_retry_raises_the_last_expected_error_and_any_other_at_once(clock: Clock) -> None:
    def fail() -> None:
        raise KeyError(clock.now_s)

    with pytest.raises(KeyError, match="0"):
        retry(fail, OSError, 5, 2)
    with pytest.raises(KeyError, match="6"):
        retry(fail, KeyError, 5, 2)
    assert retry(lambda: {10: "up"}[int(clock.now_s)], KeyError, 5, 2) == "up"


async def test_wait_event_tells_an_event_from_a_timeout() -> None:
    event = asyncio.Event()
    assert not await wait_event(event, 0)
    asyncio.get_running_loop().call_soon(event.set)
    assert await wait_event(event, None)
    assert await wait_event(event, 0), "it is still set"


async def test_cancellation_is_not_lost() -> None:
    async def poll() -> None:
        async for _ in async_attempts(math.inf, 60):
            pass

    event = asyncio.Event()
    tasks = [asyncio.create_task(wait_event(event, 60)), asyncio.create_task(poll())]
    await asyncio.sleep(0)
    event.set()
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks, timeout=30)
    assert [task.cancelled() for task in tasks] == [True, True]
