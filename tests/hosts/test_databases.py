"""Recovery from lost disks and hosts restores all declared objects. `test_manual.py` runs the documented commands."""

import json
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from tests.hosts.machine import Machine, boot
from tests.hosts.trio import Trio
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

FILES = "/var/lib/ovn/*.db /var/lib/ovenbird/*.db"


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """Three machines as one healthy cluster with workloads."""
    made = Trio("bookworm", package, disks, wires)
    try:
        made.boot()
        made.create_cluster()
        made.declare()
        made.await_healthy()
        yield made
    finally:
        made.remove()


def replace(machines: Sequence[Machine]) -> None:
    """Replace machines with fresh systems that have the same name and address."""
    for machine in machines:
        machine.pull_the_plug()
    for machine in machines:
        machine.replace_disk()


def counts(site: Trio) -> set[tuple[int, int]]:
    """Return the distinct pairs of (members that are up, members) over all databases."""
    output = site.all[0].run("ovenbird", "host", "list", "-o", "json").stdout
    databases = json.loads(output).get("databases", {}) if output.startswith("{") else {}
    return {(each["living"], each["counted"]) for each in databases.values()}


def await_three_members(site: Trio) -> None:
    eventually_sync(lambda: counts(site) == {(3, 3)}, within_s=180, every_s=1)
    site.await_healthy()


def test_host_with_a_new_disk_rejoins(site: Trio) -> None:
    before, lost = site.declared(), site.all[2]
    replace([lost])
    lost.boot()
    site.join(lost)
    await_three_members(site)
    assert site.declared() == before


def test_host_that_loses_its_databases_twice_rejoins_automatically(site: Trio) -> None:
    before, lost = site.declared(), site.all[1]
    lose = f"systemctl stop ovenbird 'ovenbird-*_db.service'; rm {FILES}"
    lost.do("sh", "-c", lose)
    lost.do("systemctl", "start", "ovenbird")
    eventually_sync(lambda: lost.run("sh", "-c", f"ls {FILES}").stdout, within_s=60)
    lost.do("sh", "-c", lose.replace("rm", "rm -f"))
    lost.do("systemctl", "start", "ovenbird")
    await_three_members(site)
    assert site.declared() == before


def test_one_host_of_three_recovers_the_quorum(site: Trio) -> None:
    before, (first, *others) = site.declared(), site.all
    replace(others)
    refused = first.run("ovenbird", "db", "recover")
    assert not refused.ok
    assert "--without h2 --without h3" in refused.stderr
    began_s = time.monotonic()
    first.do("ovenbird", "db", "recover", "--without", "h2", "--without", "h3", timeout_s=90)
    eventually_sync(lambda: counts(site) == {(1, 1)}, within_s=60, every_s=0.5)
    print(f"writes resumed {time.monotonic() - began_s:.0f} s after `ovenbird db recover`")  # noqa: T201
    boot(*others)
    for machine in others:
        site.join(machine)
    await_three_members(site)
    assert site.declared() == before


def test_backup_restores_everything_after_all_hosts_are_lost(site: Trio) -> None:
    before, first = site.declared(), site.all[0]
    first.do("sh", "-c", "ovenbird backup create - > /root/elsewhere")
    backup = first.path("/root/elsewhere").read_bytes()
    replace(site.all)
    first.place("/root/elsewhere").write_bytes(backup)
    site.boot()
    site.create_cluster()
    first.do("ovenbird", "backup", "restore", "/root/elsewhere", timeout_s=120)
    await_three_members(site)
    assert site.declared() == before
