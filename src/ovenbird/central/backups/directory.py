"""The directory of a host's backups, and the record of the order in which they were made."""

import fcntl
import json
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.backups.retention import StoredBackup, expired_backups, found_backup, with_backup
from ovenbird.process.atomic_file import read_or_empty, write_atomically

SUFFIX = ".ovenbird-backup.tar.gz"
_NAME_TIME = "%Y-%m-%dT%H%M%SZ"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Order:
    backups: tuple[StoredBackup, ...] = ()


def stored_backups(layout: Layout) -> list[StoredBackup]:
    """Return the backups, oldest first. Files without a record come first, in the order of their times."""
    times_s = {}
    for file in layout.backups.glob(f"*{SUFFIX}"):
        with suppress(ValueError):  # it is not one of our backups
            made = datetime.strptime(f"{file.name.removesuffix(SUFFIX).rpartition('_')[2]}+0000", f"{_NAME_TIME}%z")
            times_s[file.name] = round(made.timestamp())
    order = from_json(_Order, read_object(read_or_empty(layout.backup_order))) or _Order()
    recorded = [backup for backup in order.backups if backup.name in times_s]
    found = sorted(times_s.keys() - {backup.name for backup in recorded}, key=times_s.__getitem__)
    return [*(found_backup(name, times_s[name]) for name in found), *recorded]


def unused_time_s(layout: Layout, now_s: int) -> int:
    """Return the first second from now that no backup has. A host without a clock boots at the same time each time."""
    used_s = {backup.made_s for backup in stored_backups(layout)}
    return next(at_s for at_s in count(now_s) if at_s not in used_s)


def backup_file(layout: Layout, cluster: str, host: str, made_s: int) -> Path:
    """Return the path of a backup in the directory."""
    return layout.backups / f"{cluster}_{host}_{datetime.fromtimestamp(made_s, UTC).strftime(_NAME_TIME)}{SUFFIX}"


def record_and_prune(layout: Layout, file: Path, made_s: int, cluster_uuid: str) -> None:
    """Record a new backup as the latest, and delete those that have expired. Raises `OSError`."""
    with layout.backup_order.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the agent and the CLI both make backups
        earlier = [backup for backup in stored_backups(layout) if backup.name != file.name]
        stored = with_backup(earlier, file.name, made_s, cluster_uuid)
        write_atomically(layout.backup_order, json.dumps(to_json(_Order(backups=tuple(stored)))))
        for backup in expired_backups(stored):
            (layout.backups / backup.name).unlink(missing_ok=True)
