"""Gives a host's newest backup to the operator's command, which copies it to another site.

The command runs as root, so it is a file that only root can have written, and never part of the desired state.
"""

import asyncio
import json
import logging
import math
import os
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import takewhile

from ovenbird.central.backups.backups import Backups, verify
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.reports.facts import BackupReport
from ovenbird.model.reports.sections import HostFinding
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.backups.retention import latest_time_s
from ovenbird.process.atomic_file import read_or_empty, write_atomically
from ovenbird.process.operator_program import run_program, trusted_program

EXPORTED, EXPORT_FAILED = "backup.exported", "backup.export_failed"
POLL_S, RETRY_S, TIMEOUT_S, OLD_S = 5.0, 120.0, 1800.0, 3 * 3600
ANY_SIZE_MIB = 1 << 20

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Exports:
    """The results of the command."""

    made_s: tuple[int, ...] = ()
    """The creation times of the retained backups that it has accepted, in the order in which they were made."""
    error: str = ""
    """Why the last attempt failed. The command's output may have credentials, so it is only in a private file."""


def read_exports(layout: Layout) -> Exports | None:
    """Return the results, or None if the host has no command."""
    if not os.path.lexists(layout.backup_command):
        return None
    return from_json(Exports, read_object(read_or_empty(layout.backup_exports))) or Exports()


def backup_report(backups: Backups, layout: Layout) -> BackupReport:
    """Return the newest backup of this host, and the newest one that has left the site."""
    exports, now_s = read_exports(layout) or Exports(), time.time()
    return BackupReport(made_s=latest_time_s(backups.times(), now_s), exported_s=latest_time_s(exports.made_s, now_s))


def export_findings(layout: Layout) -> Iterator[HostFinding]:
    """Yield a warning for the status if backups do not leave the site."""
    if (found := read_exports(layout)) is not None and found.error:
        yield HostFinding(message=f"backups are not copied off site: {found.error}; see {layout.backup_output} there")
    elif found is not None and found.made_s and abs(time.time() - found.made_s[-1]) > OLD_S:
        yield HostFinding(message=f"the newest backup that was copied off site is over {OLD_S // 3600} hours old")


async def export_backups(backups: Backups, layout: Layout) -> None:
    """Run until cancelled. A new backup or a corrected command ends the wait after a failure."""
    tried, retry_s = None, -math.inf
    while True:
        await asyncio.sleep(POLL_S)
        with suppress(FileNotFoundError):
            now = layout.backup_command.lstat().st_ctime_ns, backups.times()
            if now != tried or time.monotonic() >= retry_s:
                await export_pending(backups, layout)
                tried, retry_s = now, time.monotonic() + RETRY_S


async def export_pending(backups: Backups, layout: Layout, timeout_s: float = TIMEOUT_S) -> None:
    """Export the newest intact backup, unless the command has accepted it or a newer one.

    A backlog is skipped. Sent after the newest backup, it would leave the oldest as the latest at a destination that
    keeps one file or the last snapshots. Sent before, it would delay the one that matters.
    """
    damaged: dict[int, str] = {}
    while (before := read_exports(layout)) is not None:
        files = backups.times()
        unsent = takewhile(lambda made_s: made_s not in before.made_s, reversed(files))
        pending = latest_time_s(reversed([made_s for made_s in unsent if made_s not in damaged]), time.time())
        now, is_over = replace(before, error="; ".join(damaged.values())), pending is None
        try:
            command = trusted_program(layout.backup_command, layout.root)
            if pending is not None:
                await verify(file := files[pending], limit_mib=ANY_SIZE_MIB)
                await run_program([command, file], layout.backup_output, timeout_s)
                _log.info(EXPORTED, extra={"file": str(file)})
                now = replace(now, made_s=tuple(made_s for made_s in files if made_s in (*before.made_s, pending)))
        except OvenbirdError as error:
            _log.error(EXPORT_FAILED, extra={"error": error.message})
            now, is_over = replace(now, error=error.message), error.code != "bad_backup"
            damaged[pending or 0] = error.message
        except OSError as error:
            now, is_over = replace(now, error=f"{layout.backup_command} cannot run: {error.strerror}"), True
        if now != before:
            write_atomically(layout.backup_exports, json.dumps(to_json(now)))
        if is_over:
            return
