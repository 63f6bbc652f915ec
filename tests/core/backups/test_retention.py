"""The backup retention policy."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.backups.retention import DAY_S, expired_backups, is_backup_due

NOW_S = 1_800_000_000
HOUR_S = 3600


def test_the_backup_of_a_new_cluster_does_not_delay_the_next_one_by_an_hour():
    made = [NOW_S]
    for now_s in range(NOW_S, NOW_S + 2 * HOUR_S, 60):
        made += [now_s] if is_backup_due(made, now_s) else []
    assert [at_s - NOW_S for at_s in made] == [0, 300, 300 + HOUR_S]


def test_year_of_hourly_backups_is_thinned_to_about_fifty_over_twelve_weeks():
    kept: set[int] = set()
    for hour in range(365 * 24):
        now_s = NOW_S + hour * HOUR_S
        kept.add(now_s)
        kept -= expired_backups(kept, now_s)
    ages = sorted((now_s - at_s) / DAY_S for at_s in kept)
    assert [age for age in ages if age <= 1] == [hour / 24 for hour in range(25)]
    assert 12 <= sum(1 < age <= 14 for age in ages) <= 14
    assert 75 < ages[-1] <= 84
    assert len(ages) < 55


@given(st.sets(st.integers(NOW_S - 400 * DAY_S, NOW_S)))
def test_last_day_is_kept_and_thinning_is_idempotent(made):
    going = expired_backups(made, NOW_S)
    assert not any(NOW_S - at_s <= DAY_S for at_s in going)
    assert expired_backups(made - going, NOW_S) == set()
