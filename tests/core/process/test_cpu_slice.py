"""Whether a daemon has precedence over guests, for each layout of the cgroups."""

import pytest

from ovenbird.process.daemons.cpu_slice import priority_problem

WEIGHTED = {
    "proc/7/cgroup": "0::/ovenbird.slice/ovenbird-ovs-vswitchd.service\n",
    "proc/7/autogroup": "/autogroup-9 nice -10\n",
    "proc/sys/kernel/sched_autogroup_enabled": "1\n",
    "sys/fs/cgroup/cgroup.subtree_control": "cpu memory\n",
    "sys/fs/cgroup/ovenbird.slice/cpu.weight": "1000\n",
    "sys/fs/cgroup/machine.slice/cpu.weight": "100\n",
}
UPGRADED = {"proc/7/cgroup": "0::/system.slice/ovenbird-ovs-vswitchd.service\n"}
NO_CONTROLLER = {"sys/fs/cgroup/cgroup.subtree_control": "cpuset memory\n"}


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({}, ""),
        (UPGRADED, "system.slice"),
        (UPGRADED | NO_CONTROLLER, ""),
        ({"sys/fs/cgroup/machine.slice/cpu.weight": "5000\n"}, "machine.slice"),
        (NO_CONTROLLER | {"proc/7/autogroup": "/autogroup-9 nice 0\n"}, "nice value 0"),
        ({"proc/7/cgroup": "3:cpu,cpuacct:/system.slice\n0::/ovenbird.slice/a.service\n"}, "system.slice"),
    ],
)
def test_missing_priority_is_named(tmp_path, changes, named):
    for name, text in (WEIGHTED | changes).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    found = priority_problem("ovs-vswitchd", 7, tmp_path)
    assert named in found if named else not found
