"""What `test_containers.py` shares with other tests."""

from __future__ import annotations

LXC = ("lxc", "busybox-static")
PACKAGES = ("incus-base", *LXC)
