"""Test servers on a node or workload, and a check of whether a client can reach them."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from ovenbird_lab.lab.node import Node, Workload

_SERVER = """
import socket, sys
both = sys.argv[1] == "::"
family = socket.AF_INET6 if both else socket.AF_INET
listening = socket.create_server((sys.argv[1], int(sys.argv[2])), family=family, dualstack_ipv6=both)
print("up", flush=True)
while True:
    client, _ = listening.accept()
    client.sendall(b"served")
    client.close()
"""
_UDP_SINK = """
import signal, socket, sys
listening = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
listening.bind(("::", int(sys.argv[1])))
print("up", flush=True)
signal.pause()
"""
_CLIENT = """
import socket, sys
try:
    with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=2, source_address=(sys.argv[3], 0)) as conn:
        print(conn.recv(6).decode())
except OSError as error:
    print(error)
"""


@contextmanager
def serving(place: Node | Workload, address: str, port: int) -> Iterator[None]:
    """Serve a TCP port on one IPv4 address of a node or workload, or on all its IPv4 and IPv6 addresses with "::"."""
    with _running(place, _SERVER, address, str(port)):
        yield


@contextmanager
def udp_sink(place: Node | Workload, port: int) -> Iterator[None]:
    """Listen on a UDP port on all addresses of a node or workload, without ever replying."""
    with _running(place, _UDP_SINK, str(port)):
        yield


@contextmanager
def _running(place: Node | Workload, program: str, *arguments: str) -> Iterator[None]:
    """Run a Python program, wait until it prints "up", and kill it on exit."""
    command = ["python3", "-c", program, *arguments]
    with place.popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as started:
        try:
            assert started.stdout.readline() == "up\n"
            yield
        finally:
            os.killpg(started.pid, signal.SIGKILL)


def is_served(place: Node | Workload, address: str, port: int, *, source: str = "") -> bool:
    """Whether a node or workload can reach the test server at an address."""
    command = ["python3", "-c", _CLIENT, address, str(port), source]
    return place.run(command, timeout_s=20).stdout.strip() == "served"
