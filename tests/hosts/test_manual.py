"""Runs the commands of the installation tutorial and of the disaster recovery page, as written, on Debian machines.

The tests provide each procedure's prerequisites and inject its failure.
"""

import json
import re
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from tests.cache import CHECKOUT
from tests.hosts.active_backup import active_and_standby, change, create_cluster
from tests.hosts.images import root_of
from tests.hosts.machine import Machine
from tests.hosts.manual import CENTRAL, INSTALL, RELEASE, ManualMachines, tutorial_site
from tests.hosts.pair import packages_of
from tests.hosts.wires import Wires
from tests.raft_file import framed, records_in
from tests.waiting import eventually_sync

from ovenbird.pki.ca import new_key, request
from ovenbird.pki.key_files import read_ca, write_host

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

RECOVERY = "troubleshooting/disaster-recovery.md"
NB_FILE = "/var/lib/ovn/ovnnb_db.db"
KEYS = "/etc/ovenbird/tls"


@pytest.fixture(scope="module")
def installed(package: Path, disks: Path, wires: Wires) -> Iterator[ManualMachines]:
    """Three bare machines after the steps of the tutorial."""
    with tutorial_site(package, root_of(RELEASE), disks, wires) as site:
        site.follow(INSTALL, "Steps")
        yield site


@pytest.fixture
def site(installed: ManualMachines) -> ManualMachines:
    """The tutorial's cluster, healthy."""
    installed.await_verdict("healthy")
    return installed


@pytest.fixture
def with_compute_host(site: ManualMachines) -> ManualMachines:
    """The same cluster with the compute host n1, which runs the workload vm4."""
    if "n1" not in site.machines:
        site.install_new("n1")
        site["n1"].do(*site["h1"].do("ovenbird", "host", "add", "n1", "--roles", "compute").split(), timeout_s=300)
        site.await_verdict("healthy")
        site["h1"].do("sh", "-c", "echo '{kind: Port, name: vm4, spec: {network: blue}}' | ovenbird apply -f -")
        site["h1"].do("ovenbird", "port", "attach", "vm4", "--node", "n1", "--wait", timeout_s=120)
    return site


def stop_northbound(machine: Machine) -> None:
    machine.do("systemctl", "stop", "ovenbird", "ovenbird-ovnnb_db")


def test_every_section_with_commands_has_a_test() -> None:
    source = "".join(Path(__file__).with_stem(name).read_text() for name in ("test_manual", "test_release"))
    for name, page in (("INSTALL", INSTALL), ("RECOVERY", RECOVERY)):
        for section in re.split(r"(?m)^## ", (CHECKOUT / "docs" / page).read_text()):
            heading = section.partition("\n")[0]
            assert "```sh" not in section or f'follow({name}, "{heading}")' in source, heading


@pytest.mark.before("installed")
@pytest.mark.pacemaker
def test_stale_standby_is_promoted_after_the_active_host_is_lost(package: Path, tmp_path: Path, wires: Wires) -> None:
    """Its own cluster has the addresses of the tutorial's machines."""
    site = ManualMachines(package, tmp_path, wires)
    with create_cluster(RELEASE, package, tmp_path, wires) as trio:
        site.machines = trio.machines
        if active_and_standby(trio)[0] is not site["h1"]:
            site["h1"].do("ovenbird", "db", "move-leader", "h2", timeout_s=120)
            trio.await_healthy()
        objects = site.objects()
        site["h2"].pull_the_plug()
        eventually_sync(lambda: site["h1"].run(*change("unreplicated")).ok, within_s=60, every_s=1)
        site.lose("h1")
        site["h2"].boot()
        site.install_new("h1", further=packages_of(RELEASE))
        site.await_verdict("down", host="h2")
        site.follow(RECOVERY, "The active host of two is lost")
        site.assert_recovered(objects, central=("h1", "h2"))


def test_tutorial_ends_with_a_working_network(site: ManualMachines) -> None:
    site.follow(INSTALL, "Verification")
    site.assert_recovered(site.objects())


def test_deleted_objects_are_restored(site: ManualMachines) -> None:
    objects = site.objects()
    site["h1"].do("ovenbird", "backup", "create")  # stands in for the hourly backup
    site.follow(INSTALL, "Rollback")
    assert "blue" not in site.objects()
    site.follow(RECOVERY, "Objects were deleted by mistake")
    site.assert_recovered(objects)


def test_quorum_returns_with_the_hosts(site: ManualMachines) -> None:
    objects = site.objects()
    for name in ("h2", "h3"):
        site[name].pull_the_plug()
    site.await_verdict("down")
    site["h2"].power_on()
    site.follow(RECOVERY, "Quorum is temporarily lost")
    site["h3"].boot()
    site.await_verdict("healthy")
    site.assert_recovered(objects)


def test_lost_central_host_is_reinstalled_with_its_settings(site: ManualMachines) -> None:
    objects = site.objects()
    site["h1"].do("sh", "-c", "(ovenbird get host h3 -o yaml; echo '  weight: 7') | ovenbird apply -f -")
    site.lose("h3")
    site.install_new("h3")
    site.follow(RECOVERY, "One central host is lost: reinstall it")
    site.assert_recovered(objects)
    assert "weight: 7" in site["h1"].do("ovenbird", "get", "host", "h3", "-o", "yaml")


def test_permanently_lost_quorum_is_recovered(site: ManualMachines) -> None:
    objects = site.objects()
    site.lose("h2", "h3")
    site.install_new("h2", "h3")
    site.follow(RECOVERY, "Quorum is permanently lost")
    site.assert_recovered(objects)


def test_database_with_two_damaged_files_is_recovered(site: ManualMachines) -> None:
    objects, damaged = site.objects(), [site["h2"], site["h3"]]
    for machine in damaged:
        stop_northbound(machine)
        content = bytearray(machine.path(NB_FILE).read_bytes())
        content[len(content) // 2] ^= 1
        machine.path(NB_FILE).write_bytes(content)
    for machine in damaged:
        machine.do("systemctl", "start", "ovenbird")
    site.await_verdict("down")
    site.follow(RECOVERY, "A database file is damaged")
    site.assert_recovered(objects)


def test_database_with_two_inconsistent_members_is_recovered(site: ManualMachines) -> None:
    objects, inconsistent = site.objects(), [site["h2"], site["h3"]]
    site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "ls-add", "skipped")
    eventually_sync(lambda: all('"skipped"' in machine.read(NB_FILE) for machine in inconsistent), within_s=30)
    for machine in inconsistent:
        stop_northbound(machine)
        make_entry_inapplicable(machine.path(NB_FILE), "skipped")
    for machine in inconsistent:
        machine.do("systemctl", "start", "ovenbird")
    eventually_sync(lambda: "recover" in json.dumps(site.status().get("reasons")), within_s=120, every_s=1)
    eventually_sync(lambda: "--inconsistent" in site["h1"].run("ovenbird", "db", "recover").stderr, within_s=60)
    site.follow(RECOVERY, "A member is inconsistent")
    site.assert_recovered(objects)
    assert "skipped" in site["h3"].do("ovn-nbctl", "--no-leader-only", "ls-list")


def make_entry_inapplicable(file: Path, switch: str) -> None:
    """Make the log entry that created a switch also delete a row that does not exist, with valid checksums."""
    records = records_in(file)
    entry = next(record for record in records if f'"{switch}"' in json.dumps(record))
    entry["data"][1]["Logical_Switch"]["00000000-0000-4000-8000-000000000001"] = None
    file.write_bytes(framed(*records))


def test_host_with_an_expired_certificate_rejoins(with_compute_host: ManualMachines) -> None:
    site = with_compute_host
    objects, machine = site.objects(), site["n1"]
    ca, key = read_ca(site["h1"].path(KEYS)), new_key()
    assert ca is not None
    expired = ca.sign(request(key, "n1"), "n1", machine.address, life=timedelta(seconds=-5))
    machine.power_off()
    write_host(machine.place(f"{KEYS}/host.pem").parent, key=key, certificate=expired, trusted=ca.certificate)
    machine.boot()
    site.await_verdict("degraded")
    site.follow(RECOVERY, "A host certificate has expired")
    site.assert_recovered(objects)


def test_cluster_is_restored_from_a_backup_after_all_central_hosts_are_lost(with_compute_host: ManualMachines) -> None:
    site = with_compute_host
    objects = site.objects()
    site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "ls-add", "manual")
    site["h1"].do("sh", "-c", "ovenbird backup create - > /root/off-site")
    backup = site["h1"].path("/root/off-site").read_bytes()
    site.lose(*CENTRAL)
    site.install_new(*CENTRAL)
    site["h1"].path("/root/backup.tar.gz").write_bytes(backup)
    site.follow(RECOVERY, "All central hosts are lost")
    site.assert_recovered(objects)
    assert "(manual)" in site["h1"].do("ovenbird", "db", "exec", "ovn-nbctl", "ls-list")


@pytest.mark.destructive
def test_lost_central_host_is_replaced_under_another_name(site: ManualMachines) -> None:
    objects = site.objects()
    site.lose("h3")
    site.install_new("h4")
    site.follow(RECOVERY, "One central host is lost: replace it")
    site.assert_recovered(objects, central=("h1", "h2", "h4"))
