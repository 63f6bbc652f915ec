"""Protects the secrets in this host's files from other users, and lists them for redaction."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import yaml

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.redaction import secrets_in


def restrict_old_files(layout: Layout) -> None:
    """Set mode 0600 on the files with BGP passwords that older versions left readable by all users."""
    database = layout.database_file(Database.OVENBIRD)
    copies = database.parent.glob(f"{database.name}.former-*")
    for path in (layout.cached_cluster_file, layout.left_cluster_file, layout.former_cluster_file, *copies):
        with suppress(OSError):  # a missing file or read-only file system must not prevent the start
            path.chmod(0o600)


def local_secrets(layout: Layout) -> Iterator[str]:
    """Yield the secrets. For a configuration that cannot be parsed, `redacted` finds them by field name."""
    for path in (layout.cluster_file, layout.cached_cluster_file):
        if path.is_file():
            try:
                text = path.read_text(encoding="utf-8", errors="replace")
                for document in yaml.load_all(
                    text, yaml.BaseLoader
                ):  # keep the text: 0123 is not 83, `yes` is not True
                    yield from secrets_in(document)
            except yaml.YAMLError:
                pass
    for path in (layout.monitor_token, *layout.keys.glob("*key*")):
        if path.is_file():
            lines = path.read_text(encoding="utf-8", errors="replace").splitlines()
            yield from (line.strip() for line in lines if line.strip() and not line.startswith("-----"))
