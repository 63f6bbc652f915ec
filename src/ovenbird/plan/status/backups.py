"""Finds the cluster's latest backup and its latest off-site copy in the reports of the central hosts. Pure."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from ovenbird.model.clock import is_future
from ovenbird.model.reports.facts import BackupReport


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupOnHost:
    """A backup, and the host that has made it."""

    host: str
    made_s: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterBackups:
    """The latest backups of all central hosts. Null if there is none."""

    latest: BackupOnHost | None
    """Only hosts that are up count."""
    off_site: BackupOnHost | None
    """The latest one that was copied off site."""


def cluster_backups(reports: Mapping[str, BackupReport], up: Collection[str], now_s: float) -> ClusterBackups:
    """Return the latest backups. A backup on a host that is not `up` is out of reach, but its copy is not."""
    made = {host: report.made_s for host, report in reports.items() if host in up}
    exported = {host: report.exported_s for host, report in reports.items()}
    return ClusterBackups(latest=_newest(made, now_s), off_site=_newest(exported, now_s))


def _newest(times_s: Mapping[str, int | None], now_s: float) -> BackupOnHost | None:
    """Return the newest backup. A host whose clock is ahead must not hide that all backups have stopped."""
    backups = (BackupOnHost(host=host, made_s=made_s) for host, made_s in sorted(times_s.items()) if made_s is not None)
    plausible = (backup for backup in backups if not is_future(backup.made_s, now_s))
    return max(plausible, key=lambda backup: backup.made_s, default=None)
