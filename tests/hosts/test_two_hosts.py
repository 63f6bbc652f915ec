"""Active-backup databases under Pacemaker: two hosts keep them, a third one has workloads and the third vote."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from itertools import cycle, islice
from pathlib import Path

import pytest
from tests.hosts.active_backup import ADDRESS, active, active_and_standby, change, create_cluster
from tests.hosts.debs import Packages
from tests.hosts.machine import Machine, reboot
from tests.hosts.trio import Trio
from tests.hosts.wires import OUTSIDE, Wires
from tests.hosts.write_monitor import NB_PORT, monitor_writes
from tests.waiting import eventually_sync

from ovenbird.plan.election.controller_election import ResignReason

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def site(packages: Packages, disks: Path, wires: Wires, pytestconfig: pytest.Config) -> Iterator[Trio]:
    """The machines as one healthy cluster, by what an administrator types."""
    with create_cluster(pytestconfig.getoption("--release"), packages, disks, wires) as made:
        yield made


def test_the_cluster_is_healthy_and_one_host_has_the_address(site: Trio) -> None:
    site.await_healthy()
    holder = active(site)
    assert ADDRESS in holder.do("ip", "-brief", "-4", "address")
    shown = json.loads(site.all[0].do("ovenbird", "status", "-o", "json"))
    assert {one["leader"] for one in shown["databases"].values()} == {holder.name}


def test_the_other_host_takes_over_when_the_active_one_loses_its_power(site: Trio) -> None:
    before, other = active_and_standby(site)
    before.pull_the_plug()
    began_s = time.monotonic()
    eventually_sync(lambda: other.run(*change("after")).ok, within_s=60, every_s=0.2)
    print(f"changes were taken again after {time.monotonic() - began_s:.1f} s")  # noqa: T201 - `pytest -rP` shows it
    before.boot()
    site.await_healthy()
    assert active(site) is other
    assert "after" in before.do("ovenbird", "get", "networks")


def test_the_databases_move_on_purpose_and_nothing_that_was_acknowledged_is_lost(site: Trio) -> None:
    site.await_healthy()
    before = active(site)
    writing = """
n=0; last=$(date +%s%N); longest=0
while [ ! -e /run/enough ]; do
    if printf 'kind: Port\\nname: w%s\\nspec: {network: blue}\\n' $n | ovenbird apply -f - > /dev/null 2>&1; then
        now=$(date +%s%N); gap=$(((now - last) / 1000000)); last=$now
        [ $gap -le $longest ] || longest=$gap
        n=$((n + 1))
    fi
done
echo $n $longest > /run/written
"""
    other = next(one for one in site.all[:2] if one is not before)
    other.do("sh", "-c", f"rm -f /run/enough /run/written; ({writing}) > /dev/null 2>&1 &")
    eventually_sync(lambda: "w2" in other.do("ovenbird", "get", "ports"), within_s=60)
    with site.nothing_lost(), site.nothing_lost("vm2", OUTSIDE):
        said = other.do("ovenbird", "move-leader", before.name, timeout_s=60)
        assert active(site) is other
        eventually_sync(lambda: other.run(*change("moved")).ok, within_s=30)
    other.do("touch", "/run/enough")
    count, longest_ms = map(int, eventually_sync(lambda: other.run("cat", "/run/written").stdout, within_s=30).split())
    print(f"{said}longest time without an acknowledged change: {longest_ms} ms, of {count}")  # noqa: T201
    there = {each["name"] for each in json.loads(other.do("ovenbird", "get", "ports", "-o", "json"))["objects"]}
    assert {f"w{number}" for number in range(count)} <= there
    assert ResignReason.MOVED.value in before.do("journalctl", "--unit=ovenbird", "--no-pager")
    site.await_healthy()


def test_a_host_that_is_cut_off_lets_go_before_the_other_one_takes_over(site: Trio) -> None:
    before, other = active_and_standby(site)
    seen = []
    before.unplug()
    try:
        began_s = time.monotonic()
        while not (seen and seen[-1][1:] == (False, True)) and time.monotonic() - began_s < 60:
            seen.append((time.monotonic() - began_s, before.listens(NB_PORT), other.listens(NB_PORT)))
    finally:
        before.plug_in()
    let_go_s = next(at_s for at_s, here, _ in seen if not here)
    taken_s = next(at_s for at_s, _, there in seen if there)
    print(f"cut off: let go after {let_go_s:.1f} s, taken over after {taken_s:.1f} s")  # noqa: T201
    assert let_go_s < taken_s
    site.await_healthy()
    assert active(site) is other


def test_after_all_were_off_the_last_active_host_goes_on_whoever_starts_first(site: Trio) -> None:
    last, first = active_and_standby(site)
    first.pull_the_plug()
    eventually_sync(lambda: last.run(*change("alone")).ok, within_s=60, every_s=1)
    last.pull_the_plug()
    first.boot()
    eventually_sync(lambda: "may have a later copy" in first.run("ovenbird", "status").stdout, within_s=90, every_s=1)
    last.boot()
    assert active(site) is last
    site.await_healthy()
    assert "alone" in first.do("ovenbird", "get", "networks")


def test_a_host_that_went_on_alone_needs_nobody_after_its_own_reboot(site: Trio) -> None:
    last, other = active_and_standby(site)
    other.pull_the_plug()
    record = ("cat", "/var/lib/ovenbird/term")
    eventually_sync(lambda: other.name not in last.do(*record), within_s=120, every_s=1)
    reboot([last])
    eventually_sync(lambda: last.run(*change("rebooted")).ok, within_s=120, every_s=1)
    other.boot()
    site.await_healthy()
    assert active(site) is last


def test_the_active_host_tells_that_the_other_one_has_no_pacemaker(site: Trio) -> None:
    here, there = active_and_standby(site)
    kill_unit(there, "pacemaker")
    there.do("systemctl", "stop", "pacemaker")
    try:
        hint = f"`systemctl status pacemaker corosync` on {there.name}"
        eventually_sync(lambda: hint in here.run("ovenbird", "status").stdout, within_s=20, every_s=1)
    finally:
        there.do("systemctl", "start", "pacemaker")
    assert active_and_standby(site) == (here, there)


def until_active(machine: Machine) -> None:
    """Return when a host has taken over."""
    eventually_sync(lambda: machine.path("/run/ovenbird/databases-active").exists(), within_s=60)


def until_missed(machine: Machine, by: Machine) -> None:
    """Return when Pacemaker of another host has noticed that one is gone."""
    eventually_sync(lambda: by.run("crm_node", "--partition").stdout.split() == [by.name], within_s=60)


def until_without_lease(machine: Machine) -> None:
    """Return when the kernel lets nobody reach a host's databases any more; its processes may stand still."""
    get = ("nft", "get", "element", "inet", "ovenbird_lease", "held", "{ tcp }")
    eventually_sync(lambda: not machine.ask_kernel(*get), within_s=30)


def until_without_witness(machine: Machine) -> None:
    eventually_sync(lambda: "witness does not vote" in machine.run("ovenbird", "status").stdout, within_s=60)


@contextmanager
def powered_off(machine: Machine) -> Iterator[None]:
    machine.pull_the_plug()
    yield
    machine.boot()


@contextmanager
def partitioned(machine: Machine) -> Iterator[None]:
    machine.unplug()
    yield
    machine.plug_in()


@contextmanager
def frozen(machine: Machine) -> Iterator[None]:
    machine.stand_still()
    yield
    machine.go_on()


def during(fault: AbstractContextManager[None], until: Callable[..., None], *machines: Machine) -> None:
    """Have a fault last until something has come of it."""
    with fault:
        until(*machines)


def cold_boot(*machines: Machine) -> None:
    for one in random.sample(machines, 3):
        one.pull_the_plug()
    for one in random.sample(machines, 3):
        one.power_on()
    for one in machines:
        one.await_up()


def kill_process(machine: Machine, pid_file: str) -> None:
    machine.do("sh", "-c", f"kill -KILL $(cat {pid_file})")


def kill_unit(machine: Machine, unit: str) -> None:
    machine.do("systemctl", "kill", "--signal=KILL", unit)


FAILOVERS: dict[str, Callable[[Machine, Machine, Machine], object]] = {
    "the databases are moved": lambda here, there, _: there.do("ovenbird", "move-leader", here.name),
    "the active host loses its power": lambda here, there, _: during(powered_off(here), until_active, there),
    "the active host is cut off": lambda here, there, _: during(partitioned(here), until_active, there),
    "the active host stands still until it is replaced": lambda here, there, _: during(
        frozen(here), until_active, there
    ),
}
"""After these, the other host is active."""
OTHERS: dict[str, Callable[[Machine, Machine, Machine], object]] = {
    "NB's server is killed": lambda here, _, __: kill_process(here, "/run/ovn/ovnnb_db.pid"),
    "the follower's server is killed": lambda _, there, __: kill_process(there, "/run/ovn/ovnnb_db.pid"),
    "the active host's Pacemaker is killed": lambda here, _, __: kill_unit(here, "pacemaker"),
    "the active host's Corosync is killed": lambda here, _, __: kill_unit(here, "corosync"),
    "the active host stands still until it is missed": lambda here, there, _: during(
        frozen(here), until_missed, here, there
    ),
    "the active host stands still until its lease ends": lambda here, _, __: during(
        frozen(here), until_without_lease, here
    ),
    "the other host loses its power": lambda here, there, _: during(powered_off(there), until_missed, there, here),
    "the other host is cut off": lambda here, there, _: during(partitioned(there), until_missed, there, here),
    "the witness is away": lambda here, _, third: during(partitioned(third), until_without_witness, here),
    "all lose their power": cold_boot,
}
LATER = 100
"""So many changes are taken after an event until it is over: what is wrong may show a little later."""


def inject_and_check(site: Trio, event: str) -> None:
    """Have something happen, and see that only one host acts, all the time, until all is well again."""
    here, there = active_and_standby(site)
    began_s = time.monotonic()
    with monitor_writes([here, there], ADDRESS) as seen:
        eventually_sync(lambda: seen.taken, within_s=20)
        (FAILOVERS | OTHERS)[event](here, there, site.all[2])
        count = len(seen.taken)
        eventually_sync(lambda: len(seen.taken) > count + LATER, within_s=60)
        site.await_healthy()
        now = active(site)
    waited_s, healthy_s = seen.longest_wait_s(), time.monotonic() - began_s
    print(f"{event}: {now.name} is active; no changes for {waited_s:.1f} s; healthy after {healthy_s:.0f} s")  # noqa: T201
    assert not seen.both(), f"{event}: both took changes: {seen.both()}"
    assert not seen.address_alone, f"{event}: {seen.address_alone[0]} had the address, and no active databases"
    assert event not in FAILOVERS or now is there


@pytest.mark.parametrize("event", FAILOVERS | OTHERS)
def test_in_a_bad_week_never_do_two_hosts_take_changes(site: Trio, event: str) -> None:
    inject_and_check(site, event)


def test_nor_in_many_failovers_in_a_row(site: Trio, pytestconfig: pytest.Config) -> None:
    for event in islice(cycle(FAILOVERS), pytestconfig.getoption("--failovers")):
        inject_and_check(site, event)
