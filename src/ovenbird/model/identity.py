"""The identity of a cluster. Names repeat, so a cluster has a UUID, which is stored in `Cluster.marks`."""

from __future__ import annotations

from uuid import UUID

UUID_MARK = ":uuid"
"""Key in `Cluster.marks`. It is written once, with the row or by the first central host that finds it missing."""


def as_uuid(text: str) -> str:
    """Return a UUID in its canonical form, or "" if the text is not a UUID."""
    try:
        return str(UUID(text.strip()))
    except ValueError:
        return ""
