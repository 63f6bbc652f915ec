"""Upgrades a cluster from the last release to this checkout's package, host by host, under traffic."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.debs import version_of
from tests.hosts.machine import Machine, reboot
from tests.hosts.package_upgrade_support import earlier_cluster, undisturbed
from tests.hosts.trio import Trio
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

SWITCH_UNITS = ("ovenbird-ovsdb-server.service", "ovenbird-ovs-vswitchd.service")


@pytest.fixture(scope="module")
def trio(package: Path, disks: Path, wires: Wires, pytestconfig: pytest.Config) -> Iterator[Trio]:
    """A healthy cluster of the earlier package, with the newer one on its disks."""
    release = pytestconfig.getoption("--release")
    with earlier_cluster(release, package, disks, wires) as made:
        yield made


def versions(machine: Machine) -> dict[str, tuple[str, bool]]:
    """Return each host's Ovenbird version and whether it is outdated, as seen from one host."""
    done = machine.run("ovenbird", "upgrade", "status", "-o", "json")
    hosts = json.loads(done.stdout or "{}").get("hosts", ())
    return {one["host"]: (one["versions"]["ovenbird"], one["behind"]) for one in hosts}


def shown(machine: Machine, unit: str, name: str) -> str:
    return machine.do("systemctl", "show", f"--property={name}", "--value", unit).strip()


def upgrade(trio: Trio, machine: Machine, expected: dict[str, tuple[str, bool]]) -> None:
    trio.install(machine)
    eventually_sync(lambda: all(versions(each) == expected for each in trio.all), within_s=120, every_s=1)
    eventually_sync(lambda: all(each.run("ovenbird", "status").ok for each in trio.all), within_s=120, every_s=1)


@pytest.mark.before("upgraded")
def test_hosts_are_upgraded_one_by_one_without_a_restart_or_a_lost_packet(
    trio: Trio, package: Path, pytestconfig: pytest.Config
) -> None:
    newer = version_of(package)
    expected = dict.fromkeys(trio.machines, ("0.2.0", True))
    for machine in reversed(trio.all):
        expected[machine.name] = (newer, False)
        with undisturbed(trio):
            upgrade(trio, machine, expected)
            network = f"{{kind: Network, name: after-{machine.name}, spec: {{cidr: 192.168.77.0/24}}}}"
            trio.all[0].do("sh", "-c", f"echo '{network}' | ovenbird apply --wait -f -", timeout_s=120)
        assert machine.do("ovenbird", "--version").split() == ["ovenbird", newer]
        assert machine.do("dpkg", "--verify", "ovenbird") == ""
        if machine is trio.all[-1]:
            assert "only-ovenbird" in machine.do("ovenbird", "upgrade", "status")
            # An older host renews a newer host's certificate, and vice versa.
            trio.all[0].do("ovenbird", "cert", "renew", machine.name, timeout_s=120)
            machine.do("ovenbird", "cert", "renew", trio.all[0].name, timeout_s=120)
    trio.await_healthy()


@pytest.fixture(scope="module")
def upgraded(trio: Trio) -> Trio:
    """The cluster after the upgrade."""
    trio.each(trio.install)
    trio.await_healthy()
    return trio


def pids_in(trio: Trio, machine: Machine, unit: str) -> set[str]:
    return {pid for pid in trio.daemons(machine) if unit in machine.read(f"/proc/{pid}/cgroup")}


@pytest.mark.parametrize(("host", "action"), [("h1", "restart"), ("h2", "kill --signal=KILL"), ("h3", "stop")])
def test_daemons_of_the_earlier_package_are_restarted_before_any_reboot(upgraded: Trio, host: str, action: str) -> None:
    machine = upgraded.machines[host]
    for unit in (*SWITCH_UNITS, "ovenbird-ovnsb_db.service"):
        before = pids_in(upgraded, machine, unit)
        assert before
        machine.do("systemctl", *action.split(), unit, timeout_s=120)
        eventually_sync(lambda: pids_in(upgraded, machine, unit) - before, within_s=60, every_s=0.5)  # noqa: B023
        upgraded.await_healthy(f"{action} {unit}")


@pytest.mark.destructive
def test_after_a_reboot_the_packages_units_start_the_switch_before_the_network(upgraded: Trio) -> None:
    reboot(upgraded.all)
    upgraded.await_healthy()
    for machine in upgraded.all:
        network_us = int(shown(machine, "network.target", "ActiveEnterTimestampMonotonic"))
        for unit in SWITCH_UNITS:
            assert shown(machine, unit, "FragmentPath").endswith(f"/lib/systemd/system/{unit}")
            assert 0 < int(shown(machine, unit, "ActiveEnterTimestampMonotonic")) <= network_us
