"""A host's copy of its cluster's UUID.

It has its own file, because older versions reject unknown keys in the cached cluster configuration, and because a
change of that configuration restarts the agent.
"""

from ovenbird.model.layout import Layout
from ovenbird.model.records.identity import as_uuid
from ovenbird.process.atomic_file import write_atomically


def read_cluster_uuid(layout: Layout) -> str:
    """Return the UUID of this host's cluster, or "" if this host has not learned it yet."""
    try:
        return as_uuid(layout.cluster_uuid_file.read_text("ascii"))
    except OSError, ValueError:
        return ""


def store_cluster_uuid(layout: Layout, uuid: str) -> None:
    """Store the UUID of this host's cluster, or forget it if `uuid` is ""."""
    if not uuid:
        layout.cluster_uuid_file.unlink(missing_ok=True)
    elif uuid != read_cluster_uuid(layout):
        write_atomically(layout.cluster_uuid_file, f"{uuid}\n")
