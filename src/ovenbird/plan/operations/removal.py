"""The stages of a host's removal, as stored in its operation. Pure."""

from ovenbird.model.records.operations import Kind, Operation

# Keys in the checkpoint of a removal or replacement.
STARTED = "started"
"""The removal has begun. A replacement may first wait for the successor."""
DRAINED = "drained"
"""The operation drains the gateway, so it must undrain it unless it completes."""
DELETED = "deleted"
"""The Host object is deleted, which cannot be undone."""
MEMBERS = "members"
"""Database -> server IDs of the members that must leave."""
REMOVED = "removed"
"""The members have left. A replacement may still wait for the successor."""


def is_removing(operation: Operation) -> bool:
    """Whether an operation has begun to remove its host and has not finished that yet."""
    is_kind = operation.kind in (Kind.REMOVE_HOST, Kind.REPLACE_HOST)
    return is_kind and operation.is_open and STARTED in operation.checkpoint and REMOVED not in operation.checkpoint
