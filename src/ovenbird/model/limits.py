"""The sizes that clients and the API agree on."""

from ovenbird.model.errors import UserError

MIB = 1024 * 1024
MAX_MANIFEST_BYTES = 32 * MIB
"""All files of one change. Manifests for 100,000 ports take about 10 MB."""
MAX_REQUEST_BYTES = 2 * MAX_MANIFEST_BYTES + MIB
"""JSON needs two bytes for each line break and quotation mark of a manifest."""


def too_large_manifests() -> UserError:
    """Return the error for manifests above `MAX_MANIFEST_BYTES`."""
    message = f"the manifests are larger than {MAX_MANIFEST_BYTES // MIB} MiB, the limit for one change"
    return UserError(message, hint="apply them in smaller parts")
