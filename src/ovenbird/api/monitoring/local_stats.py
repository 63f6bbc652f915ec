"""Reads metrics about this host's database files, backups and certificates from disk. It must never write."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ovenbird.central.backups.backups import Backups
from ovenbird.central.backups.export import Exports, backup_report, read_exports
from ovenbird.central.databases.disks import free_bytes
from ovenbird.model.cluster import KEY_FILES, Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import BackupReport
from ovenbird.pki.ca import read_certificate


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalStats:
    """Statistics of one central host. Values that could not be read are omitted."""

    name: str
    file_bytes: Mapping[str, int]
    """File size by database."""
    free_bytes: Mapping[str, int]
    """Free space on each database's file system."""
    backups: BackupReport
    expiry_s: Mapping[str, int]
    """Unix time at which each certificate expires: `ca` for the CA, `host` for this host."""
    exports: Exports | None = None


def read_local_stats(cluster: Cluster, name: str, layout: Layout) -> LocalStats:
    """Return this host's statistics."""
    sizes, free = {}, {}
    for database in Database:
        file = layout.database_file(database)
        with suppress(OSError):
            sizes[database.short] = file.stat().st_size
            free[database.short] = free_bytes(file.parent)
    return LocalStats(
        name=name,
        file_bytes=sizes,
        free_bytes=free,
        backups=backup_report(Backups(cluster.name, name, layout), layout),
        expiry_s=read_expiry_s(cluster),
        exports=read_exports(layout),
    )


def read_expiry_s(cluster: Cluster) -> dict[str, int]:
    """Return when this host's certificates expire; empty if the cluster does not use TLS."""
    found = {}
    for file in KEY_FILES[:2] if cluster.tls else ():
        with suppress(OSError, ValueError):
            found[file.removesuffix(".pem")] = read_certificate(Path(cluster.tls, file).read_text("ascii")).ends_s or 0
    return found
