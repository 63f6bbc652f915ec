"""With a wheel, `ovenbird init` sets up what the Debian package would, and `ovenbird host uninstall` undoes it."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.checkout import PYTHON, PYTHON_HOME, copy_interpreter, wheels
from tests.hosts.images import root_of
from tests.hosts.machine import Machine, reboot
from tests.hosts.package_support import DEBIAN_UNITS, running
from tests.hosts.trio import PACKAGE
from tests.hosts.wheel_support import INIT, OVENBIRD, RELEASE, is_healthy
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]

HOSTS = {"h1": 22, "h2": 23}
DAEMONS = ("pgrep", "-l", "^(ovs-vswitchd|ovsdb-server|ovn-northd|ovn-controller)$")


@pytest.fixture
def hosts(disks: Path, wires: Wires) -> Iterator[list[Machine]]:
    """Powered-off machines with a bare system and the wheels on their disks."""
    made = [Machine(name, number, root_of(RELEASE), disks / f"wheel-{name}", wires) for name, number in HOSTS.items()]
    words = ("-m", "pip", "--quiet", "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir")
    for machine in made:
        there = machine.place("/srv/wheels")
        shutil.copytree(wheels(), there)
        copy_interpreter(machine.place(PYTHON_HOME))
        subprocess.run([sys.executable, *words, there, CHECKOUT], check=True, timeout=600)
    try:
        yield made
    finally:
        for machine in made:
            machine.remove()


def install(machine: Machine) -> None:
    machine.await_up()
    machine.do(PYTHON, "-m", "venv", "/opt/ovenbird")
    pip = ("/opt/ovenbird/bin/pip", "install", "--no-index", "--find-links", "/srv/wheels", "ovenbird")
    machine.do(*pip, timeout_s=600)


def rules(host: Machine) -> list[str]:
    """Return the ids of the health rules that are firing."""
    output = host.run(OVENBIRD, "status", "-o", "json").stdout
    return [one["rule"] for one in json.loads(output or "{}").get("reasons", ())]


def test_wheel_host_is_set_up_despite_a_power_cut_and_is_uninstalled(hosts: list[Machine], package: Path) -> None:
    host, _ = hosts
    shutil.copy(package, host.place(PACKAGE))
    host.power_on()
    install(host)
    asked = host.run(*INIT)
    assert asked.status == 2
    assert "--yes" in asked.stderr
    assert not host.run("test", "-e", "/etc/ovenbird").ok

    with ThreadPoolExecutor(1) as pool:
        pool.submit(host.run, *INIT, "--yes", timeout_s=600)
        unpacked = ("grep", "-q", "^Status: install ok unpacked", "/var/lib/dpkg/status")
        eventually_sync(lambda: host.run(*unpacked).ok, within_s=300)
        host.pull_the_plug()
    host.boot()
    host.do(*INIT, "--yes", timeout_s=900)
    eventually_sync(lambda: is_healthy(host), within_s=120, every_s=1)
    reboot([host])
    eventually_sync(lambda: is_healthy(host), within_s=120, every_s=1)
    assert running(host) == []

    daemons = host.do(*DAEMONS)
    refused = host.run("apt-get", "install", "--yes", PACKAGE, timeout_s=600)
    assert not refused.ok
    assert "`ovenbird host uninstall`" in refused.stdout + refused.stderr
    assert is_healthy(host)
    host.do(OVENBIRD, "host", "uninstall")
    assert host.do(*DAEMONS) == daemons
    assert not host.run("systemctl", "cat", "ovenbird").ok
    reboot([host])
    assert set(running(host)) >= {f"{name}.service" for name in DEBIAN_UNITS}


def test_wheel_host_joins_and_leaves(hosts: list[Machine]) -> None:
    first, second = hosts
    for host in hosts:
        host.power_on()  # not in the pool: a machine exits with the thread that started it
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(install, hosts))
    first.do(*INIT, "--yes", timeout_s=900)
    program, *words = first.do(OVENBIRD, "host", "add", "h2").split()
    assert program == "ovenbird"
    second.do(OVENBIRD, *words, "--uplink", "ext=eth1", "--yes", timeout_s=900)
    eventually_sync(lambda: rules(first) == ["database.two_members"], within_s=120, every_s=1)
    assert '"h2"' in first.do(OVENBIRD, "get", "hosts", "-o", "json")

    left = second.run(OVENBIRD, "host", "uninstall", "--purge", timeout_s=300)
    assert left.ok
    assert "h2 was removed from the cluster" in left.stderr
    eventually_sync(lambda: is_healthy(first), within_s=120, every_s=1)  # h2 may have been a database's leader
    assert '"h2"' not in first.do(OVENBIRD, "get", "hosts", "-o", "json")
