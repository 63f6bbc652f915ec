"""When to make backups, and which to keep: all of the last day, then one per day, then one per week. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

EVERY_S = 3600
SECOND_S = 300
DAY_S = 24 * 3600
HOURLY_S = DAY_S
DAILY_S = 14 * DAY_S
WEEKLY_S = 12 * 7 * DAY_S


def is_backup_due(made_s: Collection[int], now_s: float) -> bool:
    """Whether to make a backup. The second one follows sooner, because the one that `init` makes has no networks."""
    return now_s - max(made_s, default=0) >= (EVERY_S if len(made_s) > 1 else SECOND_S)


def expired_backups(made_s: Iterable[int], now_s: int) -> set[int]:
    """Return the times of the backups to delete. The first backup of each day and week is kept longest."""
    kept: set[tuple[str, int]] = set()
    expired: set[int] = set()
    for at_s in sorted(made_s):
        age_s = now_s - at_s
        if age_s <= HOURLY_S:
            continue
        period = ("day", at_s // DAY_S) if age_s <= DAILY_S else ("week", at_s // (7 * DAY_S))
        if age_s > WEEKLY_S or period in kept:
            expired.add(at_s)
        kept.add(period)
    return expired
