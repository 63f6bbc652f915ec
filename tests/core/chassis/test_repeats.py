"""A repeating event is reported immediately, then at growing intervals, and every occurrence is counted."""

from ovenbird.plan.chassis.repeats import MAX_PAUSE_S, Repeats


def test_daemon_that_dies_every_ten_seconds_for_a_day_causes_few_reports():
    known, reports = Repeats(), list[tuple[int, int]]()
    for at_s in range(0, 86400, 10):
        known = known.occurred(at_s)
        if known.is_due(at_s):
            reports.append((at_s, known.unreported))
            known = known.reported(at_s)
    assert reports[:4] == [(0, 1), (60, 6), (180, 12), (420, 24)]
    assert len(reports) < 35
    assert sum(times for _, times in reports) + known.unreported == 8640


def test_second_occurrence_is_reported_even_without_a_third():
    known = Repeats().occurred(0).reported(0).occurred(5)
    assert not known.is_due(6)
    assert known.is_due(61)


def test_occurrence_after_a_long_quiet_period_is_reported_immediately():
    known = Repeats().occurred(0).reported(0).occurred(61).reported(61)
    assert known.occurred(61 + MAX_PAUSE_S).is_due(61 + MAX_PAUSE_S)
