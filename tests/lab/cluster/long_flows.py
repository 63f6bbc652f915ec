"""Long-lived flows of several kinds, each on one socket, between peers that a test controls through pipes."""

import json
import subprocess
import sys
from collections.abc import Mapping
from typing import Any, Literal

from ovenbird_lab.lab.node import Node, Workload

PORTS = (7201, 7202)
"""Every peer serves these UDP and TCP ports. Each reply has the server's name and the client address that it sees."""
Kind = Literal["udp-requests", "udp-stream", "tcp-download", "tcp-requests", "ping"]
"""A stream or download sends nothing, except TCP acknowledgments, once it has the first reply."""
_PEER = f"""
import json, random, select, socket, struct, sys, time
from contextlib import suppress
me, flows, seen, streams, until = sys.argv[1], {{}}, {{}}, set(), None
def dual_stack(kind, port):
    one = socket.socket(socket.AF_INET6, kind)
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    one.setblocking(False)
    one.bind(("::", port))
    return one
udp, tcp = ([dual_stack(kind, port) for port in {PORTS}] for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM))
for one in tcp:
    one.listen()
accepted, started = {{}}, set()
def reply(peer):
    return f"{{me}} {{peer[0].removeprefix('::ffff:')}};".encode()
def run(command, name=None, kind=None, address=None, port=None):
    global until
    if command == "watch":
        seen.clear()
        until = time.monotonic() + 0.25
        return
    if kind == "ping":
        flows[name] = socket.socket(socket.AF_INET, socket.SOCK_RAW, 1), kind, random.randrange(1, 0xF000), address
    else:
        one = dual_stack(socket.SOCK_STREAM if "tcp" in kind else socket.SOCK_DGRAM, 0)
        one.connect_ex((address if ":" in address else "::ffff:" + address, port))
        flows[name] = one, kind
    print("null", flush=True)
def send(one, kind, identifier=None, address=None):
    if kind == "ping":
        one.sendto(struct.pack("!BBHHH", 8, 0, 0xF7FF - identifier, identifier, 0), (address, 0))
    elif "requests" in kind or one not in started:
        one.send(b"?" if "requests" in kind else b"stream")
def receive(name, one, kind, identifier=None, address=None):
    data = one.recv(65536, socket.MSG_DONTWAIT)
    if kind == "ping" and data[20:21] == bytes(1) and data[24:26] == identifier.to_bytes(2, "big"):
        seen[name] = "pong"
    elif kind != "ping" and data.endswith(b";"):
        started.add(one)
        seen[name] = data.decode().split(";")[-2]
print("null", flush=True)
while True:
    if select.select([sys.stdin], [], [], 0.025)[0]:
        run(*json.loads(sys.stdin.readline() or sys.exit()))
    for one in udp:
        with suppress(OSError):
            while True:
                data, peer = one.recvfrom(99)
                one.sendto(reply(peer), peer) if data == b"?" else data == b"stream" and streams.add((one, peer))
    for one in tcp:
        with suppress(OSError):
            accepted.update([one.accept()])
    for one, peer in accepted.items():
        with suppress(OSError):
            data = one.recv(999, socket.MSG_DONTWAIT)
            streams.add((one, peer)) if b"stream" in data else data and one.send(reply(peer))
    for one, peer in streams:
        with suppress(OSError):
            one.sendto(reply(peer), socket.MSG_DONTWAIT, peer)
    for name, flow in flows.items():
        with suppress(OSError):
            for _ in range(100):
                receive(name, *flow)
        with suppress(OSError):
            send(*flow)
    if until and time.monotonic() > until:
        until = print(json.dumps(seen), flush=True)
"""


class Peer:
    """A server, and the client of any number of flows."""

    def __init__(self, name: str, place: Node | Workload) -> None:
        argv = [sys.executable, "-I", "-c", _PEER, name]
        self._process = place.popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._read()

    def open(self, name: str, kind: Kind, address: str, port: int = PORTS[0]) -> None:
        """Start a flow."""
        self._write("open", name, kind, address, port)
        self._read()

    def close(self) -> None:
        """End the server and all flows."""
        if self._process.returncode is None:
            self._process.communicate(timeout=10)

    def _write(self, *words: object) -> None:
        print(json.dumps(words), file=self._process.stdin, flush=True)

    def _read(self) -> Any:
        assert self._process.stdout is not None
        return json.loads(self._process.stdout.readline())


def replies(*peers: Peer) -> Mapping[str, str]:
    """Return the last reply of each flow that gets any during a quarter of a second."""
    for peer in peers:
        peer._write("watch")
    return {name: reply for peer in peers for name, reply in peer._read().items()}
