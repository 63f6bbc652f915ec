"""UDP servers and clients that run in workloads and outside, for the tests of DNS and of fragments."""

import json
import os
import signal
import struct
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from ipaddress import ip_address
from typing import NamedTuple

from ovenbird_lab.lab.node import Node, Workload

A, PTR, AAAA = 1, 12, 28
_ECHO = """
import select, socket, sys
servers = [socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) for _ in sys.argv[1:]]
for server, port in zip(servers, sys.argv[1:]):
    server.bind(("::", int(port)))
print("up", flush=True)
while True:
    for server in select.select(servers, [], [])[0]:
        server.sendto(*server.recvfrom(9000))
"""
_CLIENT = """
import json, select, socket, sys, time
waiting, replies = {}, {}
for label, (address, port, data, source_port) in json.load(sys.stdin).items():
    one = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, bool(source_port))
    one.bind(("", source_port))
    one.connect((address, port))
    one.send(bytes.fromhex(data))
    waiting[one] = label
deadline = time.monotonic() + 1
while waiting and (left := deadline - time.monotonic()) > 0:
    for one in select.select(list(waiting), [], [], left)[0]:
        label = waiting.pop(one)
        try:
            replies[label] = one.recv(9000).hex()
        except OSError:
            pass
print(json.dumps(replies))
"""


class Datagram(NamedTuple):
    address: str
    port: int
    data: bytes = b"x"
    source_port: int = 0


@contextmanager
def echoing(place: Node | Workload, *ports: int) -> Iterator[None]:
    """Return every datagram to these ports unchanged."""
    argv = ["python3", "-S", "-c", _ECHO, *map(str, ports)]
    with place.popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True) as server:
        try:
            assert server.stdout.readline() == "up\n"
            yield
        finally:
            os.killpg(server.pid, signal.SIGKILL)


def replies(place: Node | Workload, sent: Mapping[str, Datagram]) -> dict[str, bytes]:
    """Send all datagrams at once, and return the replies that arrive within a second."""
    given = json.dumps({label: (*one[:2], one.data.hex(), one.source_port) for label, one in sent.items()})
    argv = ["python3", "-S", "-c", _CLIENT]
    client = place.popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    return {label: bytes.fromhex(data) for label, data in json.loads(client.communicate(given, timeout=30)[0]).items()}


def query(name: str, kind: int = A, *, edns: bool = False) -> bytes:
    """Return a DNS query. For PTR, `name` is an address."""
    labels = (ip_address(name).reverse_pointer if kind == PTR else name).split(".")
    question = b"".join(bytes((len(label),)) + label.encode() for label in labels) + struct.pack("!BHH", 0, kind, 1)
    option = struct.pack("!BHHIH", 0, 41, 1232, 0, 0) if edns else b""
    return struct.pack("!6H", 7, 0x0100, 1, 0, 0, edns) + question + option


def responders(place: Node | Workload, sent: Mapping[str, Datagram]) -> dict[str, str]:
    """Return who replies to each datagram: the "server" of `echoing`, "ovn" or "nobody"."""
    got = replies(place, sent)
    return {
        label: "nobody" if label not in got else "server" if got[label] == one.data else "ovn"
        for label, one in sent.items()
    }
