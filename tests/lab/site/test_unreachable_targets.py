"""Load balancers avoid a host that has lost its tunnels but still reports that its targets are healthy."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

import pytest
from tests.lab.labs import Topology, await_healthy
from tests.lab.workloads.load_balancers_support import VIP, answers, checked, cli, cli_status
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Kill, LinkDown, Partition, PowerOff, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, Workload

LAB_FILE = """
tunnel_network: 10.97.0.0/24
gateways: {hold_down_s: 3}
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway, compute]}
  - {name: g2, roles: [gateway, compute]}
  - {name: n1, roles: [compute]}
"""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.topology(Topology.of(LAB_FILE))]

GOAL_S = 5.0
MANAGEMENT, TUNNELS = "eth0", "eth3"
HOSTS = ("g1", "g2", "n1")
"""Each has one target, which has the name of its host."""
ROUTER = "{kind: Router, name: r1, spec: {external: {network: public}, gateways: {count: 2}}}"
DECLARED = f"""
kind: ExternalNetwork
name: public
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}}
---
{ROUTER}
---
{{kind: Network, name: blue, spec: {{cidr: 192.168.1.0/24, router: r1}}}}
---
{{kind: Port, name: g1, spec: {{network: blue}}}}
---
{{kind: Port, name: g2, spec: {{network: blue}}}}
---
{{kind: Port, name: n1, spec: {{network: blue}}}}
---
kind: LoadBalancer
name: web
spec:
  network: public
  address: {VIP}
  health_check: {{}}
  ports:
    - {{port: 80, targets: [{{port: g1}}, {{port: g2}}, {{port: n1}}]}}
    - {{port: 81, targets: [{{port: n1, target_port: 80}}]}}
"""
SERVER = """
import socket, sys, threading
def talk(connection):
    with connection:
        connection.send(sys.argv[1].encode())
        while connection.recv(99):
            connection.send(sys.argv[1].encode())
threading.excepthook = lambda _: None
listener = socket.create_server(("", 80), backlog=64)
print("up", flush=True)
while True:
    threading.Thread(target=talk, args=listener.accept()[:1]).start()
"""
CLIENT = """
import json, socket, sys, time
from concurrent.futures import ThreadPoolExecutor
def connect():
    began = time.monotonic()
    try:
        with socket.create_connection((sys.argv[1], 80), timeout=0.9) as connection:
            return began, connection.recv(99).decode()
    except OSError:
        return began, ""
with ThreadPoolExecutor(20) as pool:
    attempts = []
    for _ in range(int(sys.argv[2]) * 10):
        attempts.append(pool.submit(connect))
        time.sleep(0.1)
print(json.dumps([attempt.result() for attempt in attempts]))
"""
HOLDER = """
import socket, sys
for _ in range(100):
    connection = socket.create_connection((sys.argv[1], 80), timeout=20)
    if connection.recv(99) == b"n1":
        break
print("connected", flush=True)
sys.stdin.read()
connection.send(b"?")
print(connection.recv(99).decode())
"""


@contextmanager
def serving(lab: Lab, name: str) -> Iterator[None]:
    argv, workload = ["python3", "-c", SERVER, name], lab.node(name).workload(name)
    with workload.popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            assert process.stdout.readline() == "up\n"
            yield
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture(scope="module")
def declared(shared_lab: Lab) -> Lab:
    cli(shared_lab, "apply", "-f", "-", "--wait", given=DECLARED)
    for name in HOSTS:
        cli(shared_lab, "port", "attach", name, "--node", name, "--wait")
    return shared_lab


@pytest.fixture
def servers(declared: Lab, lab: Lab) -> Iterator[dict[str, ExitStack]]:
    """All targets serve. Closing a target's stack stops its server."""
    with ExitStack() as stack:
        running = {name: stack.enter_context(ExitStack()) for name in HOSTS}
        for name, own in running.items():
            own.enter_context(serving(lab, name))
        await_all_targets(lab)
        yield running


def await_all_targets(lab: Lab) -> None:
    eventually_sync(lambda: checked(lab, "web") == dict.fromkeys(HOSTS, True), within_s=60, every_s=0.5)
    await_healthy(lab)
    eventually_sync(lambda: set(answers(lab.outside, 80, 30)) == set(HOSTS), within_s=30)


def served_after(client: Node | Workload, fault: Callable[[], object], address: str = VIP, for_s: int = 12) -> set[str]:
    """Inject a fault, and return who answers the connections from `GOAL_S` later on. "" stands for a failure."""
    began_s = time.monotonic()
    fault()
    attempts = json.loads(client.run(["python3", "-c", CLIENT, address, str(for_s)], timeout_s=90).checked().stdout)
    failed_s = [round(at_s - began_s, 1) for at_s, answer in attempts if not answer]
    print(f"the failed connections began after {failed_s} s")  # noqa: T201 - `pytest -rP` shows it
    return {answer for at_s, answer in attempts if at_s - began_s > GOAL_S}


def unplug(lab: Lab, interface: str, *names: str) -> Callable[[], object]:
    return lambda: [LinkDown(lab=lab, node=name, interface=interface).inject() for name in names]


def active_and_standby(lab: Lab) -> tuple[str, str]:
    active = cli_status(lab)["routers"][0]["active"]
    return active, "g1" if active == "g2" else "g2"


def excluded_hosts(lab: Lab) -> list[str]:
    """Return the host of every exclusion so far."""
    events = cli(lab, "events", "--last", "5000", "-o", "json").json["events"]
    return sorted(event["subject"] for event in events if event["kind"] == "load_balancer.targets_lost")


def backends(lab: Lab, port: int, address: str = VIP) -> int:
    """Return the number of targets that OVN's flows choose from."""
    flows = lab.node("c1").run(["ovn-sbctl", "lflow-list", "blue"]).checked().stdout.splitlines()
    (flow,) = (line for line in flows if "backends=" in line and address in line and f"== {port})" in line)
    return flow.partition("backends=")[2].count(":80")


def test_host_without_tunnels_is_excluded_until_they_work_again(lab: Lab, servers: dict[str, ExitStack]) -> None:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    before = excluded_hosts(lab)
    with lab.outside.popen(["python3", "-c", HOLDER, VIP], **pipes) as holder:
        assert holder.stdout.readline() == "connected\n"
        assert served_after(lab.outside, unplug(lab, TUNNELS, "n1")) == {"g1", "g2"}
        assert checked(lab, "web") == {"g1": True, "g2": True, "n1": False}
        assert (backends(lab, 80), backends(lab, 81)) == (2, 1), "a listener keeps its last target"
        assert "LoadBalancer/web sends no connections to Port/n1" in " ".join(cli_status(lab)["warnings"])

        agent = Kill(lab=lab, node="c1", daemon="agent")
        agent.inject()
        agent.verify_injected()
        agent.heal()
        eventually_sync(lambda: cli_status(lab).get("controller", {}).get("leader"), within_s=60, every_s=0.5)
        assert served_after(lab.outside, lambda: None) == {"g1", "g2"}, "a new controller keeps the exclusion"
        assert excluded_hosts(lab) == sorted([*before, "n1"])

        cli(lab, "pause", "--reason", "test")  # so that the connection resumes while its target is still excluded
        heal(lab)
        assert holder.communicate(timeout=30)[0] == "n1\n"
        assert backends(lab, 80) == 2
        cli(lab, "resume")
    await_all_targets(lab)


def test_target_returns_with_a_current_health_check_result(lab: Lab, servers: dict[str, ExitStack]) -> None:
    unplug(lab, TUNNELS, "n1")()
    eventually_sync(lambda: backends(lab, 80) == 2, within_s=10)
    servers["n1"].close()
    statuses = ["ovn-sbctl", "--bare", "--columns=status", "find", "Service_Monitor", "logical_port=n1"]
    eventually_sync(lambda: lab.node("c1").run(statuses).stdout.strip() == "offline", within_s=20)
    assert served_after(lab.outside, lambda: heal(lab), for_s=15) == {"g1", "g2"}


@pytest.mark.usefixtures("servers")
def test_gateways_do_not_judge_the_targets_of_an_internal_load_balancer(lab: Lab) -> None:
    address, listener = "192.168.1.80", {"port": 80, "targets": [{"port": name} for name in HOSTS]}
    spec = {"network": "blue", "address": address, "health_check": {}, "ports": [listener]}
    cli(lab, "apply", "-f", "-", "--wait", given=json.dumps({"kind": "LoadBalancer", "name": "inner", "spec": spec}))
    assert "n1" in served_after(lab.node("n1").workload("n1"), unplug(lab, TUNNELS, "n1"), address, for_s=20)
    assert (backends(lab, 80), backends(lab, 80, address)) == (2, 3)
    cli(lab, "delete", "lb", "inner")


@pytest.mark.usefixtures("servers")
def test_path_from_only_the_active_gateway_fails(lab: Lab) -> None:
    cut = Partition(lab=lab, nodes=("n1",), peers=active_and_standby(lab)[:1], plane="data")
    assert served_after(lab.outside, cut.inject) - {"n1"} == {"g1", "g2"}, "n1 returns if the router moves"


@pytest.mark.usefixtures("servers")
def test_gateway_without_bfd_relies_on_its_tunnel_probes(lab: Lab) -> None:
    cli(lab, "apply", "-f", "-", "--wait", given=ROUTER.replace("count: 2", "count: 1"))
    try:
        sessions = ["ovs-vsctl", "find", "Interface", "bfd:enable=true"]
        eventually_sync(lambda: not lab.node("n1").run(sessions).checked().stdout, within_s=30)
        eventually_sync(lambda: set(answers(lab.outside, 80, 30)) == set(HOSTS), within_s=30)
        assert served_after(lab.outside, unplug(lab, TUNNELS, "n1")) == {"g1", "g2"}
    finally:
        heal(lab)
        cli(lab, "apply", "-f", "-", "--wait", given=ROUTER)


@pytest.mark.usefixtures("servers")
def test_only_gateway_that_reaches_no_host_excludes_nothing(lab: Lab) -> None:
    cli(lab, "apply", "-f", "-", "--wait", given=ROUTER.replace("count: 2", "count: 1"))
    try:
        (active, _), before = active_and_standby(lab), excluded_hosts(lab)
        assert active in served_after(lab.outside, unplug(lab, TUNNELS, active), for_s=20)
        assert (backends(lab, 80), excluded_hosts(lab)) == (3, before)
    finally:
        heal(lab)
        cli(lab, "apply", "-f", "-", "--wait", given=ROUTER)


@pytest.mark.usefixtures("servers")
def test_loss_of_the_management_network_excludes_nothing(lab: Lab) -> None:
    before = excluded_hosts(lab)
    assert served_after(lab.outside, unplug(lab, MANAGEMENT, "n1"), for_s=35) == set(HOSTS)
    assert (backends(lab, 80), excluded_hosts(lab)) == (3, before)


@pytest.mark.usefixtures("servers")
def test_gateway_that_is_cut_off_loses_only_its_own_target(lab: Lab) -> None:
    (active, standby), before = active_and_standby(lab), excluded_hosts(lab)
    assert served_after(lab.outside, unplug(lab, TUNNELS, active)) == {standby, "n1"}
    assert excluded_hosts(lab) == sorted([*before, active])


@pytest.mark.destructive
@pytest.mark.usefixtures("servers")
def test_gateway_that_is_off_loses_only_its_own_target(lab: Lab) -> None:
    (active, standby), before = active_and_standby(lab), excluded_hosts(lab)
    assert served_after(lab.outside, PowerOff(lab=lab, node=active).inject, for_s=20) == {standby, "n1"}
    assert excluded_hosts(lab) == sorted([*before, active])
