"""The backup retention policy."""

from hypothesis import given
from hypothesis import strategies as st

from ovenbird.plan.backups.retention import (
    StoredBackup,
    expired_backups,
    found_backup,
    is_backup_due,
    latest_time_s,
    with_backup,
)

NOW_S = 1_800_000_000
HOUR_S, DAY_S = 3600, 86_400
CLOCK_ERRORS_S = st.sampled_from([DAY_S, 100 * DAY_S, 3650 * DAY_S, -DAY_S, -100 * DAY_S, -NOW_S])


def after(stored: list[StoredBackup], name: str, made_s: int, cluster: str = "ours") -> list[StoredBackup]:
    stored = with_backup(stored, name, made_s, cluster)
    expired = expired_backups(stored)
    return [backup for backup in stored if backup not in expired]


def hourly(hours: int) -> list[StoredBackup]:
    """Return what is left of the backups that were made until now."""
    stored = []
    for hour in range(-hours + 1, 1):
        stored = after(stored, f"at {hour}", NOW_S + hour * HOUR_S)
    return stored


def names(stored: list[StoredBackup]) -> list[str]:
    return [backup.name for backup in stored]


FULL = hourly(100 * 24)


def test_the_backup_of_a_new_cluster_does_not_delay_the_next_one_by_an_hour():
    made = [NOW_S]
    for now_s in range(NOW_S, NOW_S + 2 * HOUR_S, 60):
        made += [now_s] if is_backup_due(made, now_s) else []
    assert [at_s - NOW_S for at_s in made] == [0, 300, 300 + HOUR_S]


def test_hourly_backups_are_thinned_to_about_fifty_over_twelve_weeks():
    ages = sorted((NOW_S - backup.made_s) / DAY_S for backup in FULL)
    assert [age for age in ages if age < 1] == [hour / 24 for hour in range(24)]
    assert 12 <= sum(1 <= age <= 14 for age in ages) <= 14
    assert 70 <= ages[-1] <= 84
    assert len(ages) < 50


@given(st.lists(CLOCK_ERRORS_S | st.just(0), min_size=1, max_size=60))
def test_wrong_clock_expires_no_backup_that_a_right_one_keeps(errors_s):
    right = wrong = FULL
    for hour, error_s in enumerate(errors_s, start=1):
        right = after(right, f"at {hour}", NOW_S + hour * HOUR_S)
        wrong = after(wrong, f"at {hour}", NOW_S + hour * HOUR_S + error_s)
        assert names(wrong) == names(right)


@given(CLOCK_ERRORS_S)
def test_backups_continue_hourly_while_the_clock_is_wrong_and_afterwards(error_s):
    made_s, made_at_s = [NOW_S - HOUR_S, NOW_S], [NOW_S]
    for now_s in range(NOW_S, NOW_S + 8 * HOUR_S, 60):
        clock_s = now_s + (error_s if NOW_S + 1000 < now_s < NOW_S + 3 * HOUR_S else 0)
        if is_backup_due(made_s, clock_s):
            made_s.append(clock_s)
            made_at_s.append(now_s)
        assert now_s - made_at_s[-1] < HOUR_S
    assert len(made_at_s) <= 11


def test_backup_from_the_future_is_not_the_latest():
    assert latest_time_s([NOW_S - DAY_S, NOW_S + DAY_S], NOW_S) == NOW_S - DAY_S


def test_outage_expires_no_more_than_an_hour_of_operation():
    assert names(after(FULL, "next", NOW_S + 90 * DAY_S)) == names(after(FULL, "next", NOW_S + HOUR_S))


def test_many_backups_within_an_hour_keep_those_of_earlier_hours():
    stored = FULL
    for second in range(1, 500):
        stored = after(stored, f"manual {second}", NOW_S + second)
    assert set(names(FULL[:-1])) < set(names(stored))


def test_new_cluster_keeps_the_backups_of_the_lost_one():
    stored = FULL
    for hour in range(1, 100):
        stored = after(stored, f"new {hour}", NOW_S + hour * HOUR_S, cluster="new")
    assert stored[: len(FULL)] == FULL


def test_files_without_a_record_are_thinned_by_their_times():
    found = [found_backup(backup.name, backup.made_s) for backup in FULL]
    assert names(after(found, "next", NOW_S + HOUR_S)) == names(after(FULL, "next", NOW_S + HOUR_S))
