"""Finds the cluster's latest backup and its latest off-site copy in the reports of the central hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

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


def cluster_backups(reports: Mapping[str, BackupReport], up: Collection[str]) -> ClusterBackups:
    """Return the latest backups. A backup on a host that is not `up` is out of reach, but its copy is not."""
    made = {host: report.made_s for host, report in reports.items() if host in up}
    exported = {host: report.exported_s for host, report in reports.items()}
    return ClusterBackups(latest=_newest(made), off_site=_newest(exported))


def _newest(times_s: Mapping[str, int | None]) -> BackupOnHost | None:
    backups = (BackupOnHost(host=host, made_s=made_s) for host, made_s in sorted(times_s.items()) if made_s is not None)
    return max(backups, key=lambda backup: backup.made_s, default=None)
