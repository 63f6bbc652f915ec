"""What `test_switch_restart.py` shares with other tests."""

from tests.lab.cluster.site import RunningCluster


def serving(site: RunningCluster, node: str) -> tuple[str, bool]:
    """Return the pid of the released ovs-vswitchd, and whether the next one will be held."""
    (row,) = site.vswitch(node, "Open_vSwitch", "other_config", "external_ids")
    pid = row["external_ids"].get("ovenbird-serving", "").partition(" ")[0]
    return pid, row["other_config"].get("flow-restore-wait") == "true"
