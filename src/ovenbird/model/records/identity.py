"""The identity of a cluster. Names repeat, so a cluster has a UUID, which is stored in `Cluster.marks`."""

from uuid import UUID


def as_uuid(text: str) -> str:
    """Return a UUID in its canonical form, or "" if the text is not a UUID."""
    try:
        return str(UUID(text.strip()))
    except ValueError:
        return ""
