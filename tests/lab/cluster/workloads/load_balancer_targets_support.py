"""What `test_load_balancer_targets.py` shares with other tests."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Node, Workload

SERVER = """
import socket, sys, threading
def talk(connection, peer):
    with connection:
        while connection.recv(99):
            connection.send(seen(peer))
def accept(listener):
    while True:
        threading.Thread(target=talk, args=listener.accept()).start()
def seen(peer):
    return f"{sys.argv[1]} {peer[0].removeprefix('::ffff:')}".encode()
for port in range(8080, 8085):
    listener = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
    threading.Thread(target=accept, args=(listener,)).start()
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
udp.bind(("::", 8080))
print("up", flush=True)
while True:
    peer = udp.recvfrom(99)[1]
    udp.sendto(seen(peer), peer)
"""
CLIENT = """
import json, socket, sys
from concurrent.futures import ThreadPoolExecutor
def answer(call):
    protocol, address, port, *source = call.split()
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind) as one:
        one.settimeout(1)
        try:
            one.bind((source[0] if source else "", 0))
            one.connect((address, int(port)))
            for _ in range(2):  # OVN treats the packets of an established connection differently
                one.send(b"?")
                reply = one.recv(99)
            return reply.decode()
        except OSError:
            return ""
with ThreadPoolExecutor(20) as pool:
    print(json.dumps(dict(zip(sys.argv[1:], pool.map(answer, sys.argv[1:])))))
"""


@contextmanager
def serving(place: Workload, name: str) -> Iterator[None]:
    """Answer on ports 8080 to 8084 with `name` and the client's address."""
    argv = ["python3", "-c", SERVER, name]
    with place.popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            assert process.stdout.readline() == "up\n"
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def holding(place: Workload, address: str, *, announces: bool = True) -> Iterator[None]:
    """Add an address to a workload."""
    place.run(["ip", "address", "add", f"{address}/32", "dev", "eth0"], timeout_s=10).checked(subject=address)
    try:
        if announces:
            place.run(["arping", "-q", "-U", "-c1", "-I", "eth0", address], timeout_s=10).checked(subject=address)
        yield
    finally:
        place.run(["ip", "address", "del", f"{address}/32", "dev", "eth0"], timeout_s=10)


def answers(place: Node | Workload, expected: Mapping[str, str]) -> None:
    """Wait until each call, "PROTOCOL ADDRESS PORT [SOURCE]", gets the expected answer; "" stands for none."""

    def is_as_expected() -> bool:
        assert json.loads(place.run(["python3", "-c", CLIENT, *expected], timeout_s=20).stdout) == expected
        return True

    eventually_sync(is_as_expected, within_s=20)
