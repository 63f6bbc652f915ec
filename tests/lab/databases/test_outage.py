"""An outage of the only central host is no evidence about other hosts, and leaves a gateway with a copy of SB."""

import itertools
import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.lab.labs import Topology, await_healthy
from tests.lab.workloads.load_balancers_support import NETWORKS, VIP, apply, checked, cli, server
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S
from ovenbird_lab.lab.faults import Kill, Partition, PowerOff, Stop
from ovenbird_lab.lab.lab import Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(400),
    pytest.mark.topology(Topology.sized(central=1, gateways=1, computes=1)),
]
OUTAGE_S = HEARTBEAT_STALE_S + 5
SB = ("unix:/run/ovn/ovnsb_db.sock", "OVN_Southbound")
RELAY, COPY = "unix:/run/ovn/ovnsb_relay.sock", "unix:/run/ovn/ovnsb_copy.sock"
CLIENT = """
import select, socket, sys, time
port, until = int(sys.argv[2]), time.monotonic() + float(sys.argv[3])
while time.monotonic() < until:
    port += 1
    with socket.create_connection((sys.argv[1], 80), 1, ("", port)) as connection:
        print(connection.recv(99).decode())
    select.select([], [], [], 0.05)
"""
_first_ports = itertools.count(10_000, 1000)
"""Each connection has its own source port, so that none meets the conntrack entry of a closed one."""


@pytest.fixture(scope="module")
def balanced(shared_lab: Lab) -> Iterator[None]:
    """A load balancer with one checked target. With a single gateway, no BFD session watches its host."""
    cli(shared_lab, "apply", "-f", "-", "--wait", given=NETWORKS)
    cli(shared_lab, "port", "attach", "vm1", "--node", "n1", "--wait")
    with server(shared_lab, "vm1"):
        apply(shared_lab, "web", 80, "vm1", health_check={})
        eventually_sync(lambda: checked(shared_lab, "web") == {"vm1": True}, within_s=30)
        yield


@contextmanager
def target_states(lab: Lab) -> Iterator[list[str]]:
    """Collect every status that SB has for the target."""
    words = ["ovsdb-client", "--timeout=300", "-f", "csv", "--no-headings", "monitor", *SB, "Service_Monitor", "status"]
    with lab.node("c1").popen(words, stdout=subprocess.PIPE, text=True, start_new_session=True) as monitor:
        lines = [monitor.stdout.readline()]
        try:
            yield lines
        finally:
            os.killpg(monitor.pid, signal.SIGKILL)
            lines += monitor.stdout


def serve_during_outage(lab: Lab) -> None:
    words = ["python3", "-c", CLIENT, VIP, str(next(_first_ports)), str(OUTAGE_S)]
    assert set(lab.outside.run(words, timeout_s=60).checked().stdout.splitlines()) == {"vm1 172.16.0.254"}


def events(lab: Lab) -> list[str]:
    return [each["kind"] for each in json.loads(cli(lab, "events", "--last", "5000", "-o", "json").out)["events"]]


@pytest.mark.usefixtures("balanced")
@pytest.mark.parametrize("hangs", ["ovenbird", "agent"])
def test_target_stays_online_while_the_database_or_the_controller_hangs(lab: Lab, hangs: str) -> None:
    fault, before = Stop(lab=lab, node="c1", daemon=hangs), events(lab).count("host.lost")
    with target_states(lab) as states:
        fault.inject()
        serve_during_outage(lab)
        fault.heal()
        await_healthy(lab)
    assert set(re.findall(r"online|offline", "".join(states))) == {"online"}
    assert events(lab).count("host.lost") == before


@pytest.mark.usefixtures("balanced")
@pytest.mark.parametrize("is_off", [True, False], ids=["off", "partitioned"])
def test_target_is_not_set_offline_by_a_central_host_that_was_away(lab: Lab, is_off: bool) -> None:
    log = lab.node("c1").logs()["agent"]
    before = log.read_text().count("load_balancer.targets_lost")
    fault = PowerOff(lab=lab, node="c1") if is_off else Partition(lab=lab, nodes=("c1",))
    fault.inject()
    serve_during_outage(lab)
    fault.heal()
    await_healthy(lab)
    assert log.read_text().count("load_balancer.targets_lost") == before


@pytest.mark.usefixtures("balanced")
def test_gateway_serves_a_copy_of_sb_that_failed_while_its_agent_was_down(lab: Lab) -> None:
    def output(*words: str) -> str:
        return lab.node("g1").run(words).stdout

    def is_relay_disconnected() -> bool:
        return "false" in output("ovsdb-client", "dump", RELAY, "_Server", "Database", "connected")

    agent, central = Kill(lab=lab, node="g1", daemon="agent"), PowerOff(lab=lab, node="c1")
    agent.inject()
    central.inject()
    eventually_sync(is_relay_disconnected, within_s=90, every_s=1)
    agent.heal()
    eventually_sync(lambda: COPY in output("ovs-vsctl", "get", "Open", ".", "external_ids:ovn-remote"), within_s=30)
    assert VIP in output("ovn-sbctl", f"--db={COPY}", "list", "Load_Balancer")
    central.heal()
    await_healthy(lab)


@pytest.mark.destructive
@pytest.mark.usefixtures("balanced")
def test_host_that_is_silent_while_others_report_loses_its_targets(lab: Lab) -> None:
    Partition(lab=lab, nodes=("n1",)).inject()
    eventually_sync(lambda: "load_balancer.targets_lost" in events(lab), within_s=40, every_s=1)
    assert checked(lab, "web") == {"vm1": False}
    reasons = Client(lab.central_sockets()).get("/v1/status")["reasons"]
    assert ("chassis.agent_silent", "n1") in {(one["rule"], one["subject"]) for one in reasons}
