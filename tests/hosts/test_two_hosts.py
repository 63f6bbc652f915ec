"""Active-backup databases under Pacemaker: two central hosts, and a third host that is also the witness."""

import json
import random
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import cycle, islice
from pathlib import Path

import pytest
from tests.hosts.active_backup import ADDRESS, active, active_and_standby, change, create_cluster, remove_and_reinstall
from tests.hosts.machine import Machine, reboot
from tests.hosts.trio import Trio
from tests.hosts.wires import OUTSIDE, Wires
from tests.hosts.write_monitor import NB_PORT, monitor_writes
from tests.waiting import eventually_sync

from ovenbird.plan.election.leadership import ResignReason

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires, pytestconfig: pytest.Config) -> Iterator[Trio]:
    """The machines as one healthy cluster, created with the CLI."""
    with create_cluster(pytestconfig.getoption("--release"), package, disks, wires) as made:
        yield made


def test_cluster_is_healthy_and_the_active_host_has_the_virtual_ip(site: Trio) -> None:
    site.await_healthy()
    holder = active(site)
    assert ADDRESS in holder.do("ip", "-brief", "-4", "address")
    shown = json.loads(site.all[0].do("ovenbird", "status", "-o", "json"))
    assert {one["leader"] for one in shown["databases"].values()} == {holder.name}


def test_standby_is_promoted_after_power_loss(site: Trio) -> None:
    before, other = active_and_standby(site)
    before.pull_the_plug()
    began_s = time.monotonic()
    eventually_sync(lambda: other.run(*change("after")).ok, within_s=60, every_s=0.2)
    print(f"writes resumed after {time.monotonic() - began_s:.1f} s")  # noqa: T201 - `pytest -rP` shows it
    before.boot()
    site.await_healthy()
    assert active(site) is other
    assert "after" in before.do("ovenbird", "get", "networks")


def test_running_corosync_adds_renumbers_and_removes_a_link_on_the_tunnel_network(site: Trio) -> None:
    site.await_healthy()
    first, second = site.all[:2]
    ring = ("sh", "-c", "corosync-quorumtool -s -i | grep 'Ring ID'")
    before = first.do(*ring), active(site)
    steps = ((second, "10.97.0.2"), (first, "10.97.0.1"), (first, "10.97.0.11"), (first, ""), (second, ""))
    for machine, address in (*steps[:3], (site.all[2], "10.97.0.3")):
        device = machine.do("ip", "-brief", "address", "show", "to", machine.address).split()[0].partition("@")[0]
        machine.do("ip", "address", "add", f"{address}/24", "dev", device)

    def has_link(address: str) -> bool:
        words = first.do("corosync-cfgtool", "-s").partition("LINK ID 1")[2].split()
        return {address, "connected"} <= set(words) if address else not words

    for machine, address in steps:
        host = f"ovenbird get host {machine.name} -o yaml | grep -v tunnel_address"
        first.do("sh", "-c", f"""({host}; echo '  tunnel_address: "{address}"') | ovenbird apply -f -""", timeout_s=60)
        eventually_sync(partial(has_link, address if machine is first else ""), within_s=30, every_s=0.5)
        site.await_healthy()
    assert (first.do(*ring), active(site)) == before


def test_switchover_loses_no_acknowledged_change(site: Trio) -> None:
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
    with site.no_packet_loss(), site.no_packet_loss("vm2", OUTSIDE):
        output = other.do("ovenbird", "db", "move-leader", before.name, timeout_s=60)
        assert active(site) is other
        eventually_sync(lambda: other.run(*change("moved")).ok, within_s=30)
    other.do("touch", "/run/enough")
    count, longest_ms = map(int, eventually_sync(lambda: other.run("cat", "/run/written").stdout, within_s=30).split())
    print(f"{output}longest time without an acknowledged change: {longest_ms} ms, of {count}")  # noqa: T201
    there = {each["name"] for each in json.loads(other.do("ovenbird", "get", "ports", "-o", "json"))["objects"]}
    assert {f"w{number}" for number in range(count)} <= there
    assert ResignReason.MOVED.value in before.do("journalctl", "--unit=ovenbird", "--no-pager")
    site.await_healthy()


@pytest.mark.parametrize("role", ["active", "standby"])
def test_package_can_be_removed_and_installed_again(site: Trio, role: str) -> None:
    remove_and_reinstall(site, role)


def test_partitioned_host_is_demoted_before_the_standby_is_promoted(site: Trio) -> None:
    before, other = active_and_standby(site)
    seen = []
    before.unplug()
    try:
        began_s = time.monotonic()
        while not (seen and seen[-1][1:] == (False, True)) and time.monotonic() - began_s < 60:
            seen.append((time.monotonic() - began_s, before.listens(NB_PORT), other.listens(NB_PORT)))
    finally:
        before.plug_in()
    demoted_s = next(at_s for at_s, here, _ in seen if not here)
    taken_s = next(at_s for at_s, _, there in seen if there)
    print(f"partition: demoted after {demoted_s:.1f} s, standby promoted after {taken_s:.1f} s")  # noqa: T201
    assert demoted_s < taken_s
    site.await_healthy()
    assert active(site) is other


def test_last_active_host_is_promoted_after_a_cold_start_in_any_order(site: Trio) -> None:
    last, first = active_and_standby(site)
    first.pull_the_plug()
    eventually_sync(lambda: last.run(*change("alone")).ok, within_s=60, every_s=1)
    last.pull_the_plug()
    first.boot()
    eventually_sync(lambda: "may have newer data" in first.run("ovenbird", "status").stdout, within_s=90, every_s=1)
    last.boot()
    assert active(site) is last
    site.await_healthy()
    assert "alone" in first.do("ovenbird", "get", "networks")


def test_host_that_was_active_alone_does_not_wait_after_a_reboot(site: Trio) -> None:
    last, other = active_and_standby(site)
    other.pull_the_plug()
    record = ("cat", "/var/lib/ovenbird/term")
    eventually_sync(lambda: other.name not in last.do(*record), within_s=120, every_s=1)
    reboot([last])
    eventually_sync(lambda: last.run(*change("rebooted")).ok, within_s=120, every_s=1)
    other.boot()
    site.await_healthy()
    assert active(site) is last


def test_active_host_reports_that_the_standby_has_no_pacemaker(site: Trio) -> None:
    here, there = active_and_standby(site)
    kill_unit(there, "pacemaker")
    there.do("systemctl", "stop", "pacemaker")
    try:
        hint = f"On {there.name}, run `systemctl status pacemaker corosync`"
        eventually_sync(lambda: hint in here.run("ovenbird", "status").stdout, within_s=20, every_s=1)
    finally:
        there.do("systemctl", "start", "pacemaker")
    assert active_and_standby(site) == (here, there)


@pytest.mark.parametrize(
    ("fault", "repair"),
    [
        pytest.param("systemctl stop corosync-qdevice", "systemctl start corosync-qdevice", id="stopped"),
        pytest.param("ip rule add dport 5403 prohibit", "ip rule del dport 5403 prohibit", id="blocked"),
    ],
)
def test_active_host_reports_that_the_standby_has_no_witness(site: Trio, fault: str, repair: str) -> None:
    here, there = active_and_standby(site)
    there.do(*fault.split())
    try:
        message = f"the witness is not voting for {there.name}"
        eventually_sync(lambda: message in here.run("ovenbird", "status").stdout, within_s=20, every_s=1)
    finally:
        there.do(*repair.split())
    assert active_and_standby(site) == (here, there)


def until_active(machine: Machine) -> None:
    """Wait until a host is promoted."""
    eventually_sync(lambda: machine.path("/run/ovenbird/databases-active").exists(), within_s=60)


def until_missed(machine: Machine, by: Machine) -> None:
    """Wait until the Pacemaker of `by` has noticed that a machine is gone."""
    eventually_sync(lambda: by.run("crm_node", "--partition").stdout.split() == [by.name], within_s=60)


def until_without_lease(machine: Machine) -> None:
    """Wait until a host's lease has expired, so that the kernel blocks its databases. The host may be frozen."""
    get = ("nft", "get", "element", "inet", "ovenbird_lease", "held", "{ tcp }")
    eventually_sync(lambda: not machine.succeeds_in_netns(*get), within_s=30)


def until_without_witness(machine: Machine) -> None:
    eventually_sync(lambda: "witness is not voting" in machine.run("ovenbird", "status").stdout, within_s=60)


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
    machine.freeze()
    yield
    machine.thaw()


def during(fault: AbstractContextManager[None], until: Callable[..., None], *machines: Machine) -> None:
    """Keep a fault in place until it has had an effect."""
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
    "switchover": lambda here, there, _: there.do("ovenbird", "db", "move-leader", here.name),
    "active host loses power": lambda here, there, _: during(powered_off(here), until_active, there),
    "active host is partitioned": lambda here, there, _: during(partitioned(here), until_active, there),
    "active host is frozen until the failover": lambda here, there, _: during(frozen(here), until_active, there),
}
"""Events after which the other host must be active."""
OTHERS: dict[str, Callable[[Machine, Machine, Machine], object]] = {
    "active NB server is killed": lambda here, _, __: kill_process(here, "/run/ovn/ovnnb_db.pid"),
    "standby NB server is killed": lambda _, there, __: kill_process(there, "/run/ovn/ovnnb_db.pid"),
    "active host's Pacemaker is killed": lambda here, _, __: kill_unit(here, "pacemaker"),
    "active host's Corosync is killed": lambda here, _, __: kill_unit(here, "corosync"),
    "active host is frozen until it leaves the membership": lambda here, there, _: during(
        frozen(here), until_missed, here, there
    ),
    "active host is frozen until its lease expires": lambda here, _, __: during(
        frozen(here), until_without_lease, here
    ),
    "standby loses power": lambda here, there, _: during(powered_off(there), until_missed, there, here),
    "standby is partitioned": lambda here, there, _: during(partitioned(there), until_missed, there, here),
    "witness is unreachable": lambda here, _, third: during(partitioned(third), until_without_witness, here),
    "all hosts lose power": cold_boot,
}
LATER = 100
"""The number of writes to wait for after an event, because a bug may show only a little later."""


def inject_and_check(site: Trio, event: str) -> None:
    """Inject an event, and check that at most one host is active until the cluster is healthy again."""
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
    print(f"{event}: {now.name} is active; no writes for {waited_s:.1f} s; healthy after {healthy_s:.0f} s")  # noqa: T201
    assert not seen.overlaps(), f"{event}: both hosts accepted writes: {seen.overlaps()}"
    assert not seen.vip_without_databases, (
        f"{event}: {seen.vip_without_databases[0]} had the virtual IP without active databases"
    )
    assert event not in FAILOVERS or now is there


@pytest.mark.parametrize("event", FAILOVERS | OTHERS)
def test_no_fault_causes_a_split_brain(site: Trio, event: str) -> None:
    inject_and_check(site, event)


def test_repeated_failovers_cause_no_split_brain(site: Trio, pytestconfig: pytest.Config) -> None:
    for event in islice(cycle(FAILOVERS), pytestconfig.getoption("--failovers")):
        inject_and_check(site, event)
