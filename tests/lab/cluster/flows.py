"""Runs many UDP flows from one workload, each with its own source port, and records how the upstream host saw them.

Two scripts run inside namespaces with the machine's Python. The echo server replies with the source address that it
sees. The sender sends on every flow each 100 ms, and finally reports each flow's source addresses and its largest gap.
It signals when every flow has had `ENOUGH` replies, and after a stop request waits for as many again, so the
measurement has a defined start and end even on a slow machine.
"""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ovenbird_lab.lab.node import Node, Workload

PORT = 7100
ENOUGH = 8
"""The number of replies that shows that a flow works."""
STOP_S = 20.0
"""A flow without replies for this long after the stop request is considered dead."""
ECHO = f"""
import selectors, socket, sys
selector = selectors.DefaultSelector()
for address in sys.argv[1:]:
    # One socket per address, so that each reply comes from the request's destination.
    one = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    one.bind((address, {PORT}))
    selector.register(one, selectors.EVENT_READ)
while True:
    for key, _ in selector.select():
        data, peer = key.fileobj.recvfrom(100)
        key.fileobj.sendto(peer[0].encode(), peer)
"""
SEND = f"""
import json, selectors, socket, sys, time
count, targets = int(sys.argv[1]), sys.argv[2:]
selector, flows = selectors.DefaultSelector(), []
for number in range(count):
    target = targets[number % len(targets)]
    one = socket.socket(socket.AF_INET6 if ":" in target else socket.AF_INET, socket.SOCK_DGRAM)
    one.setblocking(False)
    one.connect((target, {PORT}))
    flow = {{"addresses": [], "last": None, "gap_ms": 0.0, "answers": 0}}
    flows.append(flow)
    selector.register(one, selectors.EVENT_READ, flow)
stop = selectors.DefaultSelector()
stop.register(sys.stdin, selectors.EVENT_READ)
due, said, ends = time.monotonic(), False, None
while ends is None or time.monotonic() < ends and any(flow["answers"] < {ENOUGH} for flow in flows):
    if not said and all(flow["answers"] >= {ENOUGH} for flow in flows):
        said = True
        print("flowing", flush=True)
    if ends is None and stop.select(0):
        ends = time.monotonic() + {STOP_S}
        for flow in flows:
            flow["answers"] = 0
    if time.monotonic() >= due:
        for key in selector.get_map().values():
            try:
                key.fileobj.send(b"?")
            except OSError:
                pass
        due = max(due + 0.1, time.monotonic())
    for key, _ in selector.select(max(0, due - time.monotonic())):
        try:
            address = key.fileobj.recv(100).decode()
        except OSError:
            continue
        flow, now = key.data, time.monotonic()
        if flow["last"] is not None:
            flow["gap_ms"] = max(flow["gap_ms"], 1000 * (now - flow["last"]))
        if flow["addresses"][-1:] != [address]:
            flow["addresses"].append(address)
        flow["last"] = now
        flow["answers"] += 1
for flow in flows:
    if flow["last"] is not None:
        flow["gap_ms"] = max(flow["gap_ms"], 1000 * (time.monotonic() - flow["last"]))
print(json.dumps(flows))
"""


@dataclass(frozen=True)
class Flow:
    """The result of one flow."""

    addresses: tuple[str, ...]
    """The source addresses that the upstream host saw, in order."""
    gap_ms: float
    """The longest time without a reply."""


class Flows:
    """Running flows. Call `wait_flowing` first; `stop` ends them and returns their results."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def stop(self) -> list[Flow]:
        """End the flows."""
        output, _ = self._process.communicate(b"\n", timeout=3 * STOP_S)
        return [Flow(tuple(one["addresses"]), one["gap_ms"]) for one in json.loads(output)]

    def wait_flowing(self) -> None:
        """Wait until every flow has had replies. Raises AssertionError on timeout."""
        stdout = self._process.stdout
        assert stdout is not None
        ready, _, _ = select.select([stdout], [], [], 3 * STOP_S)
        assert ready and os.read(stdout.fileno(), 100) == b"flowing\n", "some flows get no replies"


@contextlib.contextmanager
def flows(source: Workload, target: Node, addresses: Sequence[str], count: int) -> Iterator[Flows]:
    """Run `count` flows from a workload to addresses of `target`, in turn."""
    echo = target.popen([sys.executable, "-I", "-c", ECHO, *addresses], start_new_session=True)
    argv = [sys.executable, "-I", "-c", SEND, str(count), *addresses]
    sender = source.popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    try:
        yield Flows(sender)
    finally:
        for process in (sender, echo):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait(timeout=10)
            for stream in (process.stdin, process.stdout):
                if stream is not None:
                    stream.close()
