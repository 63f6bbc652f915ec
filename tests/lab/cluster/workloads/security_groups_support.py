"""What `test_security_groups.py` shares with other tests."""

import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from tests.lab.cluster.site import RunningCluster
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Node, Workload

TALK = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=5) as connection:
    connection.settimeout(0.5)
    for _ in sys.stdin:
        try:
            connection.send(b"x")
            print("yes" if connection.recv(99) else "closed", flush=True)
        except OSError:
            print("no", flush=True)
"""


def attach(site: RunningCluster, hosts: Mapping[str, str]) -> None:
    """Attach ports, and wait until they are attached."""
    for port, host in hosts.items():
        spec = {"type": "namespace", "address": "dhcp"}
        site.api.post("/v1/attachments", {"port": port, "node": host, "spec": spec})

    def attached() -> bool:
        there = site.api.get("/v1/attachments")["attachments"]
        states = {one["port"]: (one.get("status") or {}).get("state") for one in there}
        assert {port: states.get(port) for port in hosts} == dict.fromkeys(hosts, "attached")
        return True

    eventually_sync(attached, within_s=30)


@contextmanager
def talking(place: Node | Workload, address: str, port: int) -> Iterator[Callable[[], bool]]:
    """Keep a TCP connection open, and yield a function that checks for a reply within half a second."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with place.popen(["python3", "-c", TALK, address, str(port)], **pipes) as process:

        def is_answered() -> bool:
            print("ask", file=process.stdin, flush=True)
            return process.stdout.readline() == "yes\n"

        yield is_answered
        process.stdin.close()
