"""What `test_containers.py` shares with other tests."""

LXC = ("lxc", "busybox-static")
PACKAGES = ("incus-base", *LXC)
