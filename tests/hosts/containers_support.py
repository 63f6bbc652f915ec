"""What `test_containers.py` shares with other tests."""

from __future__ import annotations

PACKAGES = ("incus-base", "lxc", "busybox-static")
