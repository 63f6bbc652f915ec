"""What goes on and on is told at once, then ever more rarely, and none of it is lost from the count."""

from __future__ import annotations

from ovenbird.plan.host.repeats import MAX_PAUSE_S, Repeats


def test_a_daemon_that_dies_every_ten_seconds_for_a_day():
    known, told = Repeats(), list[tuple[int, int]]()
    for at_s in range(0, 86400, 10):
        known = known.occurred(at_s)
        if known.is_due(at_s):
            told.append((at_s, known.unreported))
            known = known.reported(at_s)
    assert told[:4] == [(0, 1), (60, 6), (180, 12), (420, 24)]
    assert len(told) < 35
    assert sum(times for _, times in told) + known.unreported == 8640


def test_the_second_time_is_told_too_though_no_third_one_follows():
    known = Repeats().occurred(0).reported(0).occurred(5)
    assert not known.is_due(6)
    assert known.is_due(61)


def test_what_comes_back_after_long_is_news():
    known = Repeats().occurred(0).reported(0).occurred(61).reported(61)
    assert known.occurred(61 + MAX_PAUSE_S).is_due(61 + MAX_PAUSE_S)
