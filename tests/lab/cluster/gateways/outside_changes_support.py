"""What `test_outside_changes.py` shares with other tests."""

from tests.lab.cluster.site import OUTSIDE6, RunningCluster
from tests.waiting import eventually_sync

HARDWARE_ADDRESS = "/sys/class/net/br-trunk/address"


def _outside(site: RunningCluster, script: str) -> None:
    site.outside.run(["sh", "-ec", script], timeout_s=10).checked(subject=script)


def replace_upstream(site: RunningCluster, setting: str) -> None:
    """Change the upstream router's MAC address, and restore the IPv6 address that the kernel removes with it."""
    before = site.outside.run(["cat", HARDWARE_ADDRESS], timeout_s=10).stdout
    _outside(site, f"ovs-vsctl {setting}")
    eventually_sync(lambda: site.outside.run(["cat", HARDWARE_ADDRESS], timeout_s=10).stdout != before, within_s=10)
    _outside(site, f"ip -6 addr replace {OUTSIDE6}/64 dev br-trunk nodad")
