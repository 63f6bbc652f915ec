"""The event loop of compute hosts."""

import pytest

from ovenbird.agent.runtime import EARLY_S, TICK_S, CoalescingLoop


class ManualLoop(CoalescingLoop):
    now_s = 1000.0

    def time(self) -> float:
        return self.now_s

    def due_s(self, delay_s: float) -> float:
        return self.call_later(delay_s, print).when()


@pytest.fixture
def loop():
    made = ManualLoop()
    yield made
    made.close()


def test_long_timers_share_wakeups_and_stay_close_to_their_time(loop) -> None:
    wakeups = set()
    for step in range(100):
        loop.now_s = 1000 + step / 100
        wakeups.add(due_s := loop.due_s(1.0))
        assert -EARLY_S - 1e-9 <= due_s - (loop.now_s + 1.0) <= TICK_S
    assert len(wakeups) <= 3


def test_a_periodic_task_keeps_its_period(loop) -> None:
    first_s = due_s = loop.due_s(1.0)
    for _ in range(10):
        loop.now_s = due_s + 0.02
        due_s = loop.due_s(1.0)
    assert due_s - first_s == pytest.approx(10.0)


def test_short_timers_are_exact(loop) -> None:
    assert loop.due_s(0.2) == pytest.approx(1000.2)
