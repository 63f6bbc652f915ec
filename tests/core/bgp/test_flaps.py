"""A BGP session that BFD ends on a full link gets time to return, but not for ever."""

import pytest

from ovenbird.plan.bgp.flaps import Flaps


def first_report_s(down_s, up_s):
    flaps = Flaps()
    for now_s in range(600):
        phase_s = now_s % (down_s + up_s)
        flaps = flaps.after(now_s, is_up=phase_s >= down_s, has_flapped=phase_s == 0)
        if flaps.are_frequent or (phase_s < down_s and not flaps.is_returning(now_s)):
            return now_s
    return None


@pytest.mark.parametrize(("down_s", "up_s", "reported_s"), [(2, 10, None), (5, 60, None), (6, 60, 5), (3, 1, 19)])
def test_session_is_reported_if_it_stays_down_or_is_down_for_a_quarter_of_the_time(down_s, up_s, reported_s):
    assert first_report_s(down_s, up_s) == reported_s
