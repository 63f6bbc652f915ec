"""The sizes that clients and the API agree on."""

from ovenbird.model.errors import UserError

MIB = 1024 * 1024
MAX_MANIFEST_BYTES = 32 * MIB
"""All files of one change. Manifests for 100,000 ports take about 10 MB."""
MAX_OBJECTS = 200_000
"""All objects of one change."""
MAX_BODY_BYTES = 32 * MIB
"""A request without manifests."""
MAX_REQUEST_BYTES = 2 * MAX_MANIFEST_BYTES + MIB
"""A request with manifests. JSON needs two bytes for each of their line breaks and quotation marks."""
MAX_RESTORE_BYTES = 512 * MIB
"""A request with the rows of a backup. It cannot be split, and a site can be the result of many changes."""


def too_large_manifests() -> UserError:
    """Return the error for manifests above `MAX_MANIFEST_BYTES`."""
    message = f"the manifests are larger than {MAX_MANIFEST_BYTES // MIB} MiB, the limit for one change"
    return UserError(message, hint="apply them in smaller parts")


def too_many_objects() -> UserError:
    """Return the error for manifests with more than `MAX_OBJECTS`."""
    message = f"the manifests have more than {MAX_OBJECTS:,} objects, the limit for one change"
    return UserError(message, hint="apply them in smaller parts")
