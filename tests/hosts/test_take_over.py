"""An existing OVN installation loses no data, and Ovenbird takes the host over only on request."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.hosts.hand_built import SERVERS
from tests.hosts.images import root_of
from tests.hosts.machine import Machine
from tests.hosts.trio import PACKAGE
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

DATABASE = "/var/lib/ovn/ovnnb_db.db"


@pytest.fixture
def host(package: Path, disks: Path, wires: Wires) -> Iterator[Machine]:
    """A machine that runs Debian's OVN."""
    machine = Machine("h1", 21, root_of("trixie"), disks / "earlier", wires)
    machine.place(PACKAGE).write_bytes(package.read_bytes())
    machine.boot()
    install(machine, "ovn-central", "ovn-host")
    yield machine
    machine.remove()


def install(machine: Machine, *packages: str) -> None:
    machine.do("apt-get", "install", "--yes", "--no-install-recommends", *packages, timeout_s=1200)


def is_active(machine: Machine, unit: str) -> bool:
    return machine.run("systemctl", "is-active", unit).ok


def test_existing_ovn_keeps_running_until_its_networks_are_deleted(host: Machine) -> None:
    host.do("ovn-nbctl", "ls-add", "somebodys")
    install(host, PACKAGE)
    assert is_active(host, "ovn-northd")
    assert f"{DATABASE} contains the networks of another OVN" in host.run("ovenbird", "init").stderr
    cluster_file = f"{{name: one, hosts: [{{name: h1, address: {host.address}, roles: [central]}}]}}"
    host.do(
        "sh",
        "-c",
        'echo "$1" > /etc/ovenbird/cluster.yaml; cd /etc/ovenbird; touch bootstrap allow-plain-tcp',
        "sh",
        cluster_file,
    )
    assert not host.run("systemctl", "start", "ovenbird").ok
    assert f"another OVN in {DATABASE}" in host.do("journalctl", "--unit", "ovenbird", "--output", "cat")
    assert host.do("ovn-nbctl", "show").split()[-1] == "(somebodys)"

    host.do("ovn-nbctl", "ls-del", "somebodys")
    eventually_sync(lambda: host.run("ovenbird", "status").ok, within_s=300, every_s=1)
    assert not is_active(host, "ovn-northd")
    host.do("test", "-s", f"{DATABASE}.before-ovenbird")


def test_cluster_file_does_not_take_over_a_raft_member(host: Machine) -> None:
    options = f"--db-nb-cluster-local-addr={host.address} --db-sb-cluster-local-addr={host.address}"
    host.do("sh", "-ec", SERVERS, "sh", options, timeout_s=180)
    install(host, PACKAGE)
    cluster_file = f"{{name: one, hosts: [{{name: h1, address: {host.address}, roles: [central]}}]}}"
    host.do(
        "sh",
        "-c",
        'echo "$1" > /etc/ovenbird/cluster.yaml; cd /etc/ovenbird; touch bootstrap allow-plain-tcp',
        "sh",
        cluster_file,
    )
    assert not host.run("systemctl", "start", "ovenbird").ok
    assert "Raft member of another OVN" in host.do("journalctl", "--unit", "ovenbird", "--output", "cat")
    assert is_active(host, "ovn-ovsdb-server-nb")
