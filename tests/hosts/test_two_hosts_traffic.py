"""Two hosts whose witness is not a chassis, so that each gateway is the other's only BFD peer.

The tests print their outages (`-rP`).
"""

import json
import re
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.gateway_monitor import monitor_traffic
from tests.hosts.active_backup import ADDRESS, active
from tests.hosts.machine import Machine
from tests.hosts.pair import packages_of
from tests.hosts.trio import EXAMPLE, HEALTHY_S, Trio
from tests.hosts.wires import OUTSIDE, UNDERLAY, Wires
from tests.waiting import eventually_sync

from ovenbird.model.reports.heartbeat import HEARTBEAT_S
from ovenbird.plan.pacemaker.corosync import UNIQUE_NAME

pytestmark = [pytest.mark.lab, pytest.mark.pacemaker, pytest.mark.timeout(3600)]

FLOATING_IPS = {"vm1": "172.16.0.101", "vm2": "172.16.0.110"}
SECOND_FLOATING_IP = "kind: FloatingIP\\nname: vm2\\nspec: {network: public, address: 172.16.0.110, port: vm2}"
FAST_S = 4.0
"""Less than a failover of the databases."""
REGISTER = """
import sys
from ovenbird.model.errors import OvenbirdError
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.tokens import read_token
client = JoinClient(read_token(sys.argv[1]))
client.verify_cluster()
try:
    client.witness(sys.argv[2], "a certificate", {"1": "10.1.0.1"})
except OvenbirdError as error:
    print(error.code)
"""
"""Registers a witness that already has a client with the cluster's plain name."""


@pytest.fixture(scope="module")
def site(package: Path, disks: Path, wires: Wires, pytestconfig: pytest.Config) -> Iterator[Trio]:
    """h1 and h2, each with a workload that has a floating IP, and h3 as their witness."""
    release = pytestconfig.getoption("--release")
    made = Trio(release, package, disks, wires, packages_of(release))
    try:
        made.boot()
        first, second, witness = made.all
        words = ("--databases", "active-backup", "--address", ADDRESS, "--uplink", "ext=eth1")
        first.do("ovenbird", "init", *words, timeout_s=240)
        witness.do(*witness_command(first), timeout_s=240)
        made.join(second)
        first.do("ovenbird", "apply", "-f", EXAMPLE, "--wait", timeout_s=120)
        first.do("sh", "-c", f"printf '{SECOND_FLOATING_IP}' | ovenbird apply -f -")
        for host in (first, second):
            first.do("ovenbird", "port", "attach", made.workload_on(host), "--node", host.name, "--wait", timeout_s=120)
        yield made
    finally:
        made.remove()


def witness_command(host: Machine) -> list[str]:
    return host.do("ovenbird", "host", "add", "witness", "--witness").split()


def prepare(site: Trio) -> tuple[Machine, Machine]:
    """Put the router on the host with the active databases, and return that host and the other one."""
    first, second, _ = site.all
    eventually_sync(lambda: first.ask("status").get("verdict") == "healthy", within_s=HEALTHY_S, every_s=2)
    here = active(site)
    eventually_sync(lambda: here.run("ovenbird", "gateway", "move", "r1", "--to", here.name, "--wait").ok, within_s=60)
    return here, second if here is first else first


def measure(site: Trio, wires: Wires, there: Machine, fault: Callable[[], None]) -> float:
    """Return the outage in the workload of the host that survives, after checking the history and the ARP replies."""
    workload = site.workload_on(there)
    # Its agent may have just been restarted.
    known = len(eventually_sync(lambda: there.ask("gateway", "history").get("changes"), within_s=30))

    def recorded() -> Any:
        changes = there.ask("gateway", "history").get("changes", [])
        return len(changes) > known and changes[0]["outage_ms"] is not None and changes[0]

    def upstream(command: str) -> str:
        return wires.outside("sh", "-c", command).stdout

    places = (lambda command: there.do("sh", "-c", command), workload, OUTSIDE, upstream, "outer")
    with monitor_traffic(*places, FLOATING_IPS[workload]) as traffic:
        fault()
        change = eventually_sync(recorded, within_s=90, every_s=2)
        eventually_sync(lambda: not there.read("/run/ovn/ovnsb_copy.pid") and traffic.flows(), within_s=30)
        print(f"outage {traffic.outage_s():.2f} s; the history has {change}")  # noqa: T201
        assert not traffic.duplicates()
        assert change["outage_ms"] / 1000 == pytest.approx(traffic.outage_s(), abs=2)
        return traffic.outage_s()


@pytest.fixture(scope="module")
def journal_of_join(site: Trio) -> str:
    return site.all[0].do("journalctl", "--unit=corosync", "--unit=pacemaker", "--no-pager")


def test_first_host_keeps_its_quorum_while_the_second_joins(journal_of_join: str) -> None:
    assert "Members[2]" in journal_of_join
    assert not re.findall(r".*(?:non-primary component|Quorum lost|due to no quorum).*", journal_of_join)


def test_cluster_with_a_plain_name_refuses_a_witness_that_serves_a_namesake(site: Trio, wires: Wires) -> None:
    prepare(site)
    assert 'Cluster "ovenbird-' in site.all[2].do("corosync-qnetd-tool", "-l")
    files = [host.path("/etc/corosync/authkey") for host in site.all[:2]]
    key, address = files[0].read_text("ascii"), f"{UNDERLAY}.200"
    token = witness_command(site.all[0])[-1]
    wires.add_underlay_address(address)
    try:
        for file in files:  # Corosync does not read it again
            file.write_text(key.removeprefix(UNIQUE_NAME), "ascii")
        done = wires.outside(sys.executable, "-c", REGISTER, token, address)
        assert done.stdout.strip() == "witness_name_taken", done.stderr
    finally:
        for file in files:
            file.write_text(key, "ascii")
        wires.remove_underlay_address(address)


def test_power_loss_of_the_active_host_is_a_short_outage(site: Trio, wires: Wires) -> None:
    here, there = prepare(site)
    outage_s = measure(site, wires, there, here.pull_the_plug)
    here.boot()
    assert outage_s < FAST_S


def test_only_one_gateway_answers_while_the_underlay_is_cut(site: Trio, wires: Wires) -> None:
    """The standby misses a heartbeat while the cut-off host still has active databases and a controller."""
    here, there = prepare(site)

    def heartbeat_s() -> str:
        select = {"op": "select", "table": "Node", "where": [["name", "==", there.name]], "columns": ["heartbeat_s"]}
        return here.do("ovsdb-client", "transact", "unix:/run/ovenbird/db.sock", json.dumps(["Ovenbird", select]))

    def cut_before_a_heartbeat() -> None:
        last = heartbeat_s()
        eventually_sync(lambda: heartbeat_s() != last, within_s=20, every_s=0.05)
        due_s = time.monotonic() + HEARTBEAT_S - 0.5
        eventually_sync(lambda: time.monotonic() > due_s, within_s=HEARTBEAT_S, every_s=0.05)
        here.unplug()

    measure(site, wires, there, cut_before_a_heartbeat)
    here.plug_in()


@pytest.mark.destructive
def test_controller_decides_if_the_external_network_drops_the_probes(site: Trio, wires: Wires) -> None:
    here, there = prepare(site)
    for number in (1, 2):
        wires.isolate_uplink(number)
    there.do("systemctl", "restart", "ovenbird")  # it forgets that the peer has answered
    here, there = prepare(site)
    assert measure(site, wires, there, here.pull_the_plug) > FAST_S
    here.boot()
