"""What a host's disk tells of its databases, its backups and its certificates, for monitors. It must never write."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ovenbird.central.backups import Backups
from ovenbird.central.disk_space import free_bytes
from ovenbird.model.cluster import KEY_FILES, Cluster, Database
from ovenbird.model.layout import Layout
from ovenbird.pki.ca import read_certificate


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalStats:
    """One central host. What could not be read is absent."""

    name: str
    file_bytes: Mapping[str, int]
    """By database."""
    free_bytes: Mapping[str, int]
    """Room on the disk of each database."""
    backup_s: int
    """When the newest backup that is kept there was made, unix seconds; 0: there is none."""
    expiry_s: Mapping[str, int]
    """When certificates end, unix seconds: `ca` is the authority's, `host` the host's own."""


def read_own(cluster: Cluster, name: str, layout: Layout) -> LocalStats:
    """Return what there is on this host."""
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
        backup_s=max(Backups(cluster.name, name, layout).times(), default=0),
        expiry_s=read_expiry_s(cluster),
    )


def read_expiry_s(cluster: Cluster) -> dict[str, int]:
    """Return when this host's certificates end; nothing where databases speak plain TCP."""
    found = {}
    for file in KEY_FILES[:2] if cluster.tls else ():
        with suppress(OSError, ValueError):
            found[file.removesuffix(".pem")] = read_certificate(Path(cluster.tls, file).read_text("ascii")).ends_s or 0
    return found
