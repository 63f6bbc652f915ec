"""When to make backups, and which to keep. Pure.

The clock may be wrong, so backups are ordered and counted by their creation, not by their times. Each belongs to a
*slot*, which stands for an hour of operation: the clock can begin the next slot, but cannot skip any.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ovenbird.model.clock import is_future

EVERY_S = 3600
SECOND_S = 300
NEWEST = 24
PERIODS = ((1, 24), (24, 14), (7 * 24, 12))
"""The length of a period in slots, and how many periods keep their last backup."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredBackup:
    """A backup in a host's backup directory."""

    name: str
    made_s: int
    slot: int
    cluster_uuid: str = ""
    """Empty if the file was found in the directory, without a record."""


def found_backup(name: str, made_s: int) -> StoredBackup:
    """Return the record of a backup of which only the file is known."""
    return StoredBackup(name=name, made_s=made_s, slot=made_s // EVERY_S)


def with_backup(stored: Sequence[StoredBackup], name: str, made_s: int, cluster_uuid: str) -> list[StoredBackup]:
    """Return the backups, oldest first, with a new one."""
    slot = made_s // EVERY_S
    if stored:
        is_next_hour = slot != stored[-1].made_s // EVERY_S
        slot = stored[-1].slot + is_next_hour
    return [*stored, StoredBackup(name=name, made_s=made_s, slot=slot, cluster_uuid=cluster_uuid)]


def latest_time_s(made_s: Iterable[int], now_s: float) -> int | None:
    """Return the last of these creation times that is not in the future."""
    return next((at_s for at_s in reversed(list(made_s)) if not is_future(at_s, now_s)), None)


def is_backup_due(made_s: Iterable[int], now_s: float) -> bool:
    """Whether to make a backup. The second one follows sooner, because the one that `init` makes has no networks."""
    times_s = list(made_s)
    interval_s = EVERY_S if len(times_s) > 1 else SECOND_S
    return not times_s or is_future(times_s[-1], now_s) or now_s - times_s[-1] >= interval_s


def expired_backups(stored: Sequence[StoredBackup]) -> list[StoredBackup]:
    """Return the backups to delete after the last one was made. Those of an earlier cluster are all kept."""
    own = [backup for backup in stored if backup.cluster_uuid in ("", stored[-1].cluster_uuid)]
    kept = set(own[-NEWEST:])
    for slots, count in PERIODS:
        last_of_period = {backup.slot // slots: backup for backup in own}
        kept.update(list(last_of_period.values())[-count:])
    return [backup for backup in own if backup not in kept]
