"""Load balancers end to end: which target answers which client, across changes and gateway failures."""

import json
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial

import pytest
from tests.lab.labs import GATEWAY_PAIR
from tests.lab.workloads.load_balancers_support import (
    NETWORKS,
    PLACES,
    VIP,
    answers,
    apply,
    checked,
    cli,
    cli_status,
    server,
    shown,
    workload,
)
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Kill
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, Workload

pytestmark = [pytest.mark.lab, pytest.mark.topology(GATEWAY_PAIR)]

UDP_FLOW = """
import socket, sys
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as flow:
    flow.settimeout(0.2)
    flow.bind(("", 4053))
    flow.connect((sys.argv[1], 53))
    for line in sys.stdin:
        flow.send(b"x")
        try:
            print(flow.recv(99).decode(), flush=True)
        except OSError:
            print("-", flush=True)
"""


def served_by(client: Node | Workload, port: int, *names: str) -> bool:
    """Whether exactly these workloads answer, each at least once, and no connection fails."""
    return {answer.split()[0] for answer in answers(client, port)} == set(names)


@pytest.fixture(scope="module")
def lab(shared_lab: Lab) -> Iterator[Lab]:
    """A cluster with three workloads that answer with their names."""
    cli(shared_lab, "apply", "-f", "-", "--wait", given=NETWORKS)
    with ExitStack() as stack:
        for port, node in PLACES.items():
            cli(shared_lab, "port", "attach", port, "--node", node, "--wait")
            stack.enter_context(server(shared_lab, port))
        yield shared_lab


@pytest.mark.ci
def test_connections_from_outside_are_spread_over_all_targets(lab: Lab):
    apply(lab, "web", 80, "vm1", "vm2")
    eventually_sync(lambda: served_by(lab.outside, 80, "vm1", "vm2"), within_s=20)
    assert {answer.split()[1] for answer in answers(lab.outside, 80)} == {"172.16.0.254"}, "targets see the client"
    assert {answer.split()[0] for answer in answers(lab.outside, 8080, 3, "172.16.0.160")} == {"vm1"}, (
        "a target's floating IP still reaches only that target"
    )


def test_workloads_behind_the_router_reach_it_even_when_they_are_targets(lab: Lab):
    apply(lab, "web", 80, "vm1", "vm2")
    for name in PLACES:
        eventually_sync(partial(served_by, workload(lab, name), 80, "vm1", "vm2"), within_s=20)
    apply(lab, "own", 81, "vm1")
    eventually_sync(lambda: served_by(workload(lab, "vm1"), 81, "vm1"), within_s=20)


def test_client_affinity_keeps_a_client_on_one_target(lab: Lab):
    apply(lab, "sticky", 82, "vm1", "vm2", affinity="client")
    eventually_sync(lambda: "failed" not in " ".join(answers(lab.outside, 82, 1)), within_s=20)
    for client in (lab.outside, workload(lab, "vm3")):
        assert len(Counter(answers(client, 82, 16))) == 1


def test_removed_target_gets_no_new_connections_and_udp_flows_move(lab: Lab):
    apply(lab, "shrinking", 83, "vm1", "vm3")
    apply(lab, "dns", 53, "vm1", protocol="udp")
    eventually_sync(lambda: served_by(lab.outside, 83, "vm1", "vm3"), within_s=20)
    command = ["python3", "-c", UDP_FLOW, VIP]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with lab.outside.popen(command, **pipes) as flow:

        def asked() -> str:
            print("ask", file=flow.stdin, flush=True)
            return str(flow.stdout.readline().strip())

        eventually_sync(lambda: asked() == "vm1", within_s=20)
        apply(lab, "dns", 53, "vm2", protocol="udp")
        eventually_sync(lambda: asked() == "vm2", within_s=20)
        flow.stdin.close()
    apply(lab, "shrinking", 83, "vm3")
    eventually_sync(lambda: served_by(lab.outside, 83, "vm3"), within_s=20)

    cli(lab, "delete", "lb", "shrinking")
    cli(lab, "wait")
    eventually_sync(lambda: "vm3" not in " ".join(answers(lab.outside, 83, 1)), within_s=20)


def test_a_target_gets_connections_only_while_its_guest_runs(lab: Lab):
    # With this many required successes, vm1 has no result during the test but must still get connections.
    apply(lab, "pair", 84, "vm1", "late", health_check={"interval_s": 1, "successes": 100})
    eventually_sync(lambda: checked(lab, "pair") == {"vm1": None, "late": False}, within_s=10)
    eventually_sync(lambda: served_by(lab.outside, 84, "vm1"), within_s=20)

    apply(lab, "pair", 84, "late", health_check={"interval_s": 1})
    down = 'ovenbird_load_balancer_down{cause="guests",load_balancer="pair"} 1.0'
    eventually_sync(lambda: down in cli(lab, "metrics").out, within_s=10)
    eventually_sync(lambda: cli_status(lab)["verdict"] == "healthy", within_s=20)
    assert "LoadBalancer/pair has no live target" in " ".join(cli_status(lab)["warnings"])

    cli(lab, "port", "attach", "late", "--node", "n2", "--wait")
    with server(lab, "late"):
        eventually_sync(lambda: shown(lab, "Load balancers")["pair"] == "well", within_s=20)
        eventually_sync(lambda: served_by(lab.outside, 84, "late"), within_s=20)
        apply(lab, "pair", 84, "vm2", "late", health_check={"interval_s": 1})
        assert "failed" not in " ".join(answers(lab.outside, 84))
    cli(lab, "port", "detach", "late")
    eventually_sync(lambda: checked(lab, "pair") == {"vm2": True, "late": False}, within_s=20)
    eventually_sync(lambda: served_by(lab.outside, 84, "vm2"), within_s=20)
    cli(lab, "delete", "lb", "pair")


@pytest.mark.destructive
def test_new_connections_survive_the_active_gateway(lab: Lab):
    apply(lab, "web", 80, "vm1", "vm2")
    eventually_sync(lambda: served_by(lab.outside, 80, "vm1", "vm2"), within_s=20)

    def active() -> str:
        # During a failover there is briefly no active gateway.
        return str(eventually_sync(lambda: cli_status(lab)["routers"][0]["active"], within_s=20))

    first = active()
    Kill(lab=lab, node=first, daemon="ovs-vswitchd").inject()
    eventually_sync(lambda: served_by(lab.outside, 80, "vm1", "vm2"), within_s=20)

    lab.power_off(active())
    eventually_sync(lambda: served_by(lab.outside, 80, "vm1", "vm2"), within_s=20)
    assert lab.node(active()).is_up


@pytest.mark.destructive
def test_unresponsive_targets_get_no_connections(lab: Lab):
    targets = [{"port": "vm1"}, {"port": "vm2"}, {"port": "vm3", "target_port": 8081}]  # nothing listens on that port
    spec = {"network": "public", "address": VIP, "ports": [{"port": 8080, "targets": targets}], "health_check": {}}
    cli(lab, "apply", "-f", "-", given=json.dumps({"kind": "LoadBalancer", "name": "checked", "spec": spec}))
    eventually_sync(lambda: served_by(lab.outside, 8080, "vm1", "vm2"), within_s=20)
    lab.power_off(PLACES["vm2"])
    eventually_sync(lambda: served_by(lab.outside, 8080, "vm1"), within_s=30)
    eventually_sync(lambda: checked(lab, "checked") == {"vm1": True, "vm2": False, "vm3": False}, within_s=10)
    assert "LoadBalancer/checked sends no connections to Port/vm2" in " ".join(cli_status(lab)["warnings"])

    # A target that is added while its host is down is never probed either.
    spec |= {"ports": [{"port": 85, "targets": [{"port": "vm2"}]}]}
    cli(lab, "apply", "-f", "-", given=json.dumps({"kind": "LoadBalancer", "name": "lost", "spec": spec}))
    eventually_sync(lambda: checked(lab, "lost") == {"vm2": False}, within_s=10)
    rules = {one["subject"]: one["rule"] for one in cli_status(lab)["reasons"]}
    assert rules["LoadBalancer/lost"] == "load_balancer.no_target"
    assert rules["LoadBalancer/checked"] == "load_balancer.target_lost"
    eventually_sync(lambda: shown(lab, "Load balancers").get("lost") == "bad", within_s=10)
    assert shown(lab, "Workloads")["vm2"] == "unknown"
