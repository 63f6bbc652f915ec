"""Checks that a lab without faults stays HEALTHY under CPU load."""

import itertools
import os
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.interfaces.command import ovenbird

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.resources import LONGEST_S, CpuLoad
from ovenbird_lab.lab.lab import Lab

EXAMPLES = Path(__file__).parents[2] / "examples"
PORT_HOSTS = {"vm1": "n1", "vm2": "n2", "vm3": "n2"}
EVERY_S = 1.0
SERVER = """
import socket, select
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("", 53))
tcp = [socket.create_server(("", port)) for port in (22, 8080)]
while True:
    for ready in select.select([udp, *tcp], [], [])[0]:
        udp.recv(99) if ready is udp else ready.accept()[0].close()
"""
"""Listens on every target port of examples/load-balancer.yaml."""


def samples(lab: Lab, duration_s: float) -> Iterator[list[str]]:
    """Yield the reasons of each status, from the central hosts in turn, under CPU load; [] is HEALTHY."""
    sockets = itertools.cycle(lab.central_sockets())
    end_s = time.monotonic() + duration_s
    while time.monotonic() < end_s:
        renew_s = min(end_s, time.monotonic() + LONGEST_S / 2)  # the load ends on its own after LONGEST_S
        with busy(lab):
            while (began_s := time.monotonic()) < renew_s:
                yield reasons(Client([next(sockets)]))
                time.sleep(max(0.0, began_s + EVERY_S - time.monotonic()))


def reasons(api: Client) -> list[str]:
    try:
        status = api.get("/v1/status")
    except OvenbirdError as error:
        return [f"no status: {error}"]
    if status["verdict"] == "healthy":
        return []
    return [status["verdict"].upper(), *(f"{one['rule']}: {one['message']}" for one in status["reasons"])]


@contextmanager
def busy(lab: Lab) -> Iterator[None]:
    """Run two busy processes per core, half on a gateway and half on a compute host."""
    with ExitStack() as stack:
        for node in ("g1", "n1"):
            load = CpuLoad(lab=lab, node=node, processes=len(os.sched_getaffinity(0)))
            load.inject()
            stack.callback(load.heal)
            load.verify_injected()
        yield


@contextmanager
def workloads(lab: Lab) -> Iterator[None]:
    """Run the quickstart and the load balancers of the examples. The workloads' servers end with the block."""

    def cli(*words: str) -> None:
        done = ovenbird(*words, env={"OVENBIRD_LAB": lab.name}, timeout_s=120)
        assert done.status == 0, done

    cli("apply", "-f", str(EXAMPLES / "quickstart.yaml"), "--wait")
    with ExitStack() as stack:
        for port, node in PORT_HOSTS.items():
            cli("port", "attach", port, "--node", node, "--wait")
            server = lab.node(node).workload(port).popen(["python3", "-c", SERVER], start_new_session=True)
            stack.enter_context(server)
            stack.callback(os.killpg, server.pid, signal.SIGKILL)
        cli("apply", "-f", str(EXAMPLES / "load-balancer.yaml"), "--wait")
        cli("wait", "--for", "healthy", "--timeout", "60")
        yield
