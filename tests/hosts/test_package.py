"""The Debian package on three machines: installed, rebooted, upgraded, removed."""

import json
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.hosts.images import SUPPORTED, root_of
from tests.hosts.machine import Machine, reboot
from tests.hosts.package_support import DEBIAN_UNITS, running
from tests.hosts.trio import PACKAGE, UPLINKS, WORKLOADS, Trio
from tests.hosts.wires import OUTSIDE, UNDERLAY, Wires
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module", params=[*SUPPORTED, "unstable"])
def trio(request: pytest.FixtureRequest, package: Path, disks: Path, wires: Wires) -> Iterator[Trio]:
    """Three machines with the package, and a network whose workloads reach each other."""
    made = Trio(request.param, package, disks, wires, root=root_of(request.param))
    try:
        for machine in made.all:
            machine.power_on()
        for machine in made.all:
            machine.await_up()
        made.each(made.install)
        made.each(lambda machine: machine.do("mount", "-o", "remount,bind,noexec", "/run"))  # as on real hosts
        made.create_cluster()
        made.declare()
        made.await_healthy("the last command")
        yield made
    finally:
        made.remove()


def test_installed_hosts_make_one_healthy_cluster_without_debians_units(trio: Trio) -> None:
    trio.await_healthy()
    for machine in trio.all:
        assert running(machine) == []
        assert machine.do("systemctl", "is-enabled", "ovenbird").strip() == "enabled"


def test_stopping_the_agent_or_reinstalling_packages_stops_no_daemon(trio: Trio) -> None:
    trio.await_healthy()
    machine = trio.all[0]
    before = trio.daemons(machine)
    assert before
    with trio.no_packet_loss():
        machine.do("systemctl", "stop", "ovenbird")
        machine.do("dpkg", "--install", PACKAGE, timeout_s=600)
        again = ("openvswitch-switch", "ovn-central", "ovn-host", "bird2")
        machine.do("apt-get", "install", "--yes", "--reinstall", *again, timeout_s=1200)
    after = trio.daemons(machine)
    assert before.items() - after.items() <= {  # Debian's package restarts it, which keeps the flows
        (pid, name) for pid, name in before.items() if name == "ovn-controller"
    }
    assert running(machine) == []
    assert machine.do("systemctl", "is-active", "ovenbird").strip() == "active"


def unit_of(machine: Machine, pid: str) -> str:
    return machine.do("cat", f"/proc/{pid}/cgroup").strip().rpartition("/")[2]


def test_each_daemon_is_a_unit_with_its_log_in_the_journal(trio: Trio) -> None:
    trio.await_healthy()
    machine = trio.all[0]
    units = {unit_of(machine, pid) for pid in trio.daemons(machine)}
    names = [
        "ovsdb-server",
        "ovs-vswitchd",
        "ovn-controller",
        "ovn-northd",
        "ovnnb_db",
        "ovnsb_db",
        "ovenbird_db",
        "ovnsb_relay",
    ]
    assert units == {f"ovenbird-{name}.service" for name in names}
    for unit in units:
        assert "|INFO|" in machine.do("journalctl", "--unit", unit, "--output", "cat")
        shown = machine.do("systemctl", "show", "--property=LimitNOFILE,OOMScoreAdjust,TasksMax", unit)
        assert sorted(shown.split()) == ["LimitNOFILE=1048576", "OOMScoreAdjust=-900", "TasksMax=infinity"]


def test_killed_or_stopped_daemon_is_restarted(trio: Trio) -> None:
    trio.await_healthy()
    machine = trio.all[0]
    began = f"--since=@{time.time():.6f}"
    machine.do("systemctl", "daemon-reload")  # as every package installation does
    for name, *words in (
        ("ovn-northd", "kill", "--signal=KILL"),
        ("ovn-northd", "stop"),
        ("ovnsb_db", "restart"),
        ("ovn-controller", "restart"),
    ):
        unit, before = f"ovenbird-{name}.service", trio.daemons(machine)
        machine.do("systemctl", *words, unit)

        def is_back(unit: str = unit, before: dict[str, str] = before) -> bool:
            return any(unit_of(machine, pid) == unit for pid in trio.daemons(machine).keys() - before.keys())

        eventually_sync(is_back, within_s=30)
    for name in ("ovnsb_db", "ovn-controller"):
        assert "SIGKILL" not in machine.do("journalctl", began, "--unit", f"ovenbird-{name}", "--output", "cat")
    trio.await_healthy()


def test_hung_agent_is_restarted_without_packet_loss(trio: Trio) -> None:
    trio.await_healthy()
    machine = trio.all[0]
    before, show = trio.daemons(machine), ("systemctl", "show", "--property=MainPID", "--value", "ovenbird")
    pid = machine.do(*show).strip()
    with trio.no_packet_loss():
        machine.do("kill", "-STOP", pid)
        eventually_sync(lambda: machine.do(*show).strip() not in {pid, "0"}, within_s=90, every_s=1)
    trio.await_healthy()
    assert trio.daemons(machine) == before


def test_workloads_behind_a_gateway_are_unaffected_by_its_reboot(trio: Trio) -> None:
    trio.await_healthy()
    shown = json.loads(trio.all[0].do("ovenbird", "gateway", "list", "-o", "json"))
    gateway = trio.machines[shown["routers"][0]["active"]]
    workload = next(name for name, host in WORKLOADS.items() if host != gateway.name)
    with trio.no_packet_loss(workload, OUTSIDE):
        gateway.run("systemctl", "poweroff")
        gateway.await_off()
    with trio.no_packet_loss(workload, OUTSIDE):  # ovs-vswitchd runs long before it has flows
        gateway.boot()
        trio.await_healthy()


def test_hosts_come_back_after_a_reboot_one_by_one_and_all_at_once(trio: Trio) -> None:
    for machines in (*([one] for one in trio.all), trio.all):
        trio.await_healthy()
        reboot(machines)
    trio.await_healthy("all have booted")
    assert [running(machine) for machine in trio.all] == [[], [], []]


def test_hosts_come_back_after_reboots_in_any_order(trio: Trio, request: pytest.FixtureRequest) -> None:
    """`--reboots` sets the number of reboots."""
    trio.await_healthy()
    order = random.choices(trio.all, k=request.config.getoption("reboots"))
    print([machine.name for machine in order])  # noqa: T201 - pytest shows it with a failure
    for machine in order:
        reboot([machine])  # the next reboot may begin while this host is still recovering
    trio.await_healthy()


def test_a_central_host_gets_a_new_address(trio: Trio) -> None:
    trio.await_healthy()
    first, machine = trio.all[0], trio.all[1]
    old, new, before = machine.address, f"{UNDERLAY}.32", trio.declared()
    machine.do("sed", "-i", f"s/{old}/{new}/", "/etc/systemd/network/eth0.network")
    reboot([machine])
    machine.address = new
    change = f"ovenbird get host h2 -o yaml | sed 's/{old}/{new}/' | ovenbird apply -f -"
    eventually_sync(lambda: first.run("sh", "-c", change).ok, within_s=60, every_s=1)

    def addresses() -> set[tuple[str, str, int]]:
        shown = json.loads(first.do("ovenbird", "host", "list", "-o", "json"))["databases"]
        return {
            (one["address"].rpartition(":")[0].rpartition(":")[2], one["life"], each["counted"])
            for each in shown.values()
            for one in each["members"]
        }

    hosts = (trio.all[0].address, new, trio.all[2].address)
    eventually_sync(lambda: addresses() == {(address, "lives", 3) for address in hosts}, within_s=120, every_s=1)
    trio.await_healthy()
    assert trio.declared() == before


def test_a_purged_host_has_left_its_cluster_and_may_join_again(trio: Trio) -> None:
    trio.await_healthy()
    first, machine = trio.all[0], trio.all[1]
    refused = machine.run("/usr/lib/ovenbird/bin/leave-cluster")
    assert refused.status == 3
    assert "vm2" in refused.stdout
    first.do("ovenbird", "port", "detach", "vm2")

    first.do("sh", "-c", "echo '{kind: Port, name: guest, spec: {network: blue}}' | ovenbird apply --wait -f -")
    machine.do("sh", "-e", "-c", "ip link add guest type veth peer name inside; ovs-vsctl add-port br-int guest")
    eventually_sync(lambda: "guest" in first.do("ovenbird", "port", "list"), within_s=30, every_s=1)
    assert first.run("ovenbird", "host", "remove", "h2").status == 3
    refused = machine.run("apt-get", "purge", "--yes", "ovenbird", timeout_s=600)
    assert not refused.ok
    assert "OVENBIRD_FORCE=1" in refused.stdout
    assert machine.run("test", "-e", "/etc/ovenbird/tls/host-key.pem").ok
    machine.do("sh", "-e", "-c", "ovs-vsctl del-port guest; ip link del guest")
    first.do("ovenbird", "delete", "port", "guest")
    output = machine.do("apt-get", "purge", "--yes", "ovenbird", timeout_s=600)
    assert "h2 was removed from the cluster" in output
    hosts = json.loads(first.do("ovenbird", "get", "hosts", "-o", "json"))["objects"]
    assert [host["name"] for host in hosts] == ["h1", "h3"]
    members = json.loads(first.do("ovenbird", "host", "list", "-o", "json"))["databases"]
    assert {name: each["counted"] for name, each in members.items()} == {"nb": 2, "sb": 2, "ovenbird": 2}

    trio.install(machine)
    command = first.do("ovenbird", "host", "add", "h2").split()
    words = (*command, "--uplink", f"ext={UPLINKS['h2']}")
    with ThreadPoolExecutor(1) as pool:  # cut the power during the join, then repeat the command
        cut_short = pool.submit(machine.run, *words, timeout_s=120)
        eventually_sync(lambda: machine.run("test", "-e", "/etc/ovenbird/tls/host-key.pem").ok, within_s=30)
        machine.pull_the_plug()
        assert not cut_short.result().ok
    machine.boot()
    machine.do(*words, timeout_s=120)
    first.do("ovenbird", "port", "attach", "vm2", "--node", "h2", "--wait", timeout_s=120)
    trio.await_healthy()


@pytest.mark.destructive
def test_without_the_package_packets_flow_and_debians_units_serve_the_data_after_a_reboot(trio: Trio) -> None:
    trio.await_healthy()
    machine = trio.all[0]
    before = trio.daemons(machine)
    with trio.no_packet_loss():
        machine.do("apt-get", "remove", "--yes", "ovenbird", timeout_s=600)
    assert trio.daemons(machine) == before
    reboot([machine])
    has_bird = machine.run("test", "-e", "/etc/bird/bird.conf").ok  # unstable's package has no default
    assert set(running(machine)) >= {f"{name}.service" for name in DEBIAN_UNITS if name != "bird" or has_bird}
    eventually_sync(lambda: trio.all[1].run("ping", "-c", "1", "-W", "1", machine.address).ok, within_s=60, every_s=1)
    networks = ("ovn-nbctl", "--no-leader-only", "--timeout=10", "show")
    eventually_sync(lambda: "vm1" in machine.run(*networks).stdout, within_s=60, every_s=1)
    assert "br-int" in machine.do("ovs-vsctl", "show")
