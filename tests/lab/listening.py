"""A service on a TCP port of a node or workload, and whether somebody reaches it."""

from __future__ import annotations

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
_SILENT = """
import signal, socket, sys
listening = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
listening.bind(("::", int(sys.argv[1])))
print("up", flush=True)
signal.pause()
"""
_CLIENT = """
import socket, sys
try:
    with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=2, source_address=(sys.argv[3], 0)) as asked:
        print(asked.recv(6).decode())
except OSError as error:
    print(error)
"""


@contextmanager
def serving(place: Node | Workload, address: str, port: int) -> Iterator[None]:
    """Let a place answer on a port of one of its IPv4 addresses; "::" is all it has, of IPv6 as well."""
    with _running(place, _SERVER, address, str(port)):
        yield


@contextmanager
def udp_sink(place: Node | Workload, port: int) -> Iterator[None]:
    """Let somebody listen on a UDP port of all addresses of a place, who never answers."""
    with _running(place, _SILENT, str(port)):
        yield


@contextmanager
def _running(place: Node | Workload, program: str, *arguments: str) -> Iterator[None]:
    """Run a program of Python that says when it is up, and end it."""
    command = ["python3", "-c", program, *arguments]
    with place.popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as started:
        try:
            assert started.stdout.readline() == "up\n"
            yield
        finally:
            os.killpg(started.pid, signal.SIGKILL)


def is_served(place: Node | Workload, address: str, port: int, *, source: str = "") -> bool:
    """Whether a place reaches the service behind an address."""
    command = ["python3", "-c", _CLIENT, address, str(port), source]
    return place.run(command, timeout_s=20).stdout.strip() == "served"
