"""What `test_package_upgrade.py` shares with other tests."""

from __future__ import annotations

EARLIER = "f4c3802c"
"""Its daemons run in transient units, and all its builds have the version 0.1.0."""
