"""Under systemd, the daemons are in a weighted slice, and the status says when their priority is not in effect."""

import re

import pytest
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine, reboot
from tests.hosts.package_contents_support import await_healthy
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def host(package, disks, wires):
    made = Machine("h1", 67, root_with_all("bookworm"), disks / "priority", wires, installed=package)
    try:
        made.boot()
        made.do("ovenbird", "init", "--uplink", "ext=eth1", timeout_s=120)
        reboot([made])
        await_healthy(made)
        yield made
    finally:
        made.remove()


def vswitchd(host):
    return host.read("/run/openvswitch/ovs-vswitchd.pid").strip()


def warnings(host):
    return [each for each in host.ask("status")["warnings"] if "CPU priority" in each]


def test_daemons_are_in_the_weighted_slice_and_the_switch_is_locked_in_memory(host):
    pids = host.do("sh", "-c", "grep -h . /run/ovn/*.pid /run/openvswitch/*.pid /run/ovenbird/*.pid").split()
    assert len(pids) >= 9
    assert all("0::/ovenbird.slice/" in host.do("cat", f"/proc/{pid}/cgroup") for pid in pids)
    assert host.do("systemctl", "show", "--value", "--property=CPUWeight", "ovenbird.slice") == "1000\n"
    assert int(re.search(r"VmLck:\s*(\d+)", host.read(f"/proc/{vswitchd(host)}/status"))[1]) > 0
    assert not warnings(host)


@pytest.mark.destructive
def test_status_warns_if_the_priority_is_lost(host):
    host.do("systemctl", "set-property", "--runtime", "system.slice", "CPUWeight=5000")
    pid = vswitchd(host)  # without the CPU controller, these count instead:
    host.do("sh", "-c", f"renice -n 20 -p {pid}; [ ! -e /proc/{pid}/autogroup ] || echo 0 > /proc/{pid}/autogroup")
    eventually_sync(lambda: warnings(host), within_s=20, every_s=2)


def test_hung_switch_is_restarted_in_its_unit(host):
    host.do("kill", "-STOP", hung := vswitchd(host))
    eventually_sync(lambda: vswitchd(host) not in ("", hung), within_s=20, every_s=1)
    await_healthy(host)
