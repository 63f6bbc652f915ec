"""An installation from a wheel on a system other than Debian checks for programs instead of packages.

Only Debian's packages are available, so the machine is a disguised Debian: it has Rocky's os-release, no dpkg or apt,
and Red Hat's unit names.
"""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.checkout import PYTHON, PYTHON_HOME, copy_interpreter, wheels
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine, reboot
from tests.hosts.wheel_support import INIT, OVENBIRD, RELEASE, is_healthy
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

DISGUISE = """
printf 'ID=rocky\\nVERSION_ID=9.5\\nPRETTY_NAME="Rocky Linux 9.5"\\n' > /usr/lib/os-release
rm /usr/bin/dpkg* /usr/bin/apt* /usr/bin/deb-systemd-* /usr/bin/busybox
systemctl disable --now ovn-central ovn-host openvswitch-switch
cd /lib/systemd/system
mv openvswitch-switch.service openvswitch.service
rm ovn-central.service ovn-host.service ovn-ovsdb-server-?b.service ovs-record-hostname.service
rm /etc/init.d/openvswitch-switch /etc/init.d/ovn-* -f
sed -i 's/openvswitch-switch.service/openvswitch.service/; /ovs-record-hostname/d' ov*.service openvswitch.service
systemctl daemon-reload
systemctl enable --now openvswitch
"""


@pytest.fixture
def host(disks: Path, wires: Wires) -> Iterator[Machine]:
    made = Machine("h1", 65, root_with_all(RELEASE), disks / "other-system", wires)
    there = made.place("/srv/wheels")
    shutil.copytree(wheels(), there)
    copy_interpreter(made.place(PYTHON_HOME))
    words = ("-m", "pip", "--quiet", "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir")
    subprocess.run([sys.executable, *words, there, CHECKOUT], check=True, timeout=600)
    try:
        made.boot()
        made.do(PYTHON, "-m", "venv", "/opt/ovenbird", timeout_s=300)
        made.do("/opt/ovenbird/bin/pip", "install", "--no-index", "-f", "/srv/wheels", "ovenbird", timeout_s=600)
        made.do("sh", "-ec", DISGUISE, timeout_s=300)
        yield made
    finally:
        made.remove()


def test_missing_programs_are_reported_then_init_and_uninstall_work(host: Machine) -> None:
    host.do("mv", "/usr/sbin/ethtool", "/root")
    host.do("sh", "-c", "printf '#!/bin/sh\\necho ovn-northd 22.03.3\\n' > /usr/local/bin/ovn-northd")
    host.do("chmod", "+x", "/usr/local/bin/ovn-northd")
    refused = host.run(*INIT, "--yes", "--databases", "active-backup", "--address", f"{UNDERLAY}.100", "-o", "json")
    assert refused.status == 2, refused.stderr
    problems = " ".join(problem["message"] for problem in json.loads(refused.stdout)["error"]["problems"])
    assert all(word in problems for word in ("ethtool", "22.03.3", "corosync", "pacemakerd"))
    assert not host.run("test", "-e", "/etc/ovenbird").ok

    host.do("sh", "-c", "mv /root/ethtool /usr/sbin && rm /usr/local/bin/ovn-northd")
    done = host.run(*INIT, "--yes", timeout_s=300)
    assert done.ok, done.stderr
    assert "Rocky Linux 9.5 is untested" in done.stderr
    assert "busybox" in done.stderr
    assert "not found" not in done.stderr
    for is_rebooted in (False, True):
        if is_rebooted:
            reboot([host])
        eventually_sync(lambda: is_healthy(host), within_s=120, every_s=1)
        assert not host.run("systemctl", "is-active", "openvswitch", "ovsdb-server", "ovs-vswitchd").ok

    removed = host.run(OVENBIRD, "host", "uninstall", "--purge", timeout_s=300)
    assert removed.ok, removed.stderr
    assert "not found" not in removed.stderr
    assert not host.run("systemctl", "cat", "ovenbird").ok
