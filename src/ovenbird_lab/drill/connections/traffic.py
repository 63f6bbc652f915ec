"""Starts the endpoints of a drill's connections in a lab, and gives them commands."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ovenbird.model.errors import Unavailable
from ovenbird_lab.lab.node import Node, Workload

PORT = 7100
PROGRAM = Path(__file__).with_name("endpoint.py")
QUIET_S = 4.0
"""A check ends when no connection has answered for this long, which allows for several TCP retransmissions."""
BULK_BYTES = 300_000
POLL_S = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class Count:
    """The connections of one case."""

    connections: int
    survived: int
    rewritten: int
    """Those whose source port the gateway has changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Resets:
    """TCP resets. A client that misses one waits for its timeout."""

    sent: int
    delivered: int


class Endpoint:
    """One process that accepts connections on `PORT` and opens others. Closing it resets them."""

    def __init__(self, place: Node | Workload) -> None:
        self._name = place.name
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        self._process = place.popen([sys.executable, "-I", str(PROGRAM)], **pipes, text=True, start_new_session=True)
        self.ask("listen", port=PORT)

    def open(
        self, case: str, address: str, count: int, *, first_port: int, protocol: str = "tcp", port: int = PORT
    ) -> None:
        """Open connections from consecutive source ports. Raises Unavailable if one is not accepted."""
        self.ask("open", case=case, protocol=protocol, address=address, port=port, count=count, first_port=first_port)

    def ask(self, command: str, **arguments: Any) -> Any:
        """Run one of the program's commands, each of which has a time limit."""
        self.tell(command, **arguments)
        return self.answer(str(arguments.get("case", command)))

    def tell(self, command: str, **arguments: Any) -> None:
        """Start a command."""
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError):  # `answer` reports it
            print(json.dumps({"do": command, **arguments}), file=self._process.stdin, flush=True)

    def answer(self, what: str) -> Any:
        """Wait for the result of the last command."""
        assert self._process.stdout is not None
        found = json.loads(self._process.stdout.readline() or '{"error": "the program has exited"}')
        if "error" in found:
            raise Unavailable(f"{what} failed in {self._name}", subject=self._name, evidence=found["error"])
        return found["result"]

    def cpu_wait_s(self) -> float:
        """Return how long the process has waited for a CPU so far."""
        return float(self.ask("cpu_wait"))

    def close(self) -> None:
        """End the process."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.communicate()


def survivors(
    servers: Iterable[Endpoint], *, quiet_s: float = QUIET_S, bulk_bytes: int = BULK_BYTES
) -> dict[str, Count]:
    """Have each server speak on all its connections, and return the counts by case."""
    servers, found = tuple(servers), dict[str, Counter[str]]()
    for server in servers:
        server.tell("check", quiet_s=quiet_s, bulk_bytes=bulk_bytes)
    for server in servers:
        for case, counts in server.answer("the check").items():
            found.setdefault(case, Counter()).update(counts)
    return {case: Count(**counts) for case, counts in sorted(found.items())}


def deliver_resets(endpoints: Iterable[Endpoint]) -> Resets:
    """Have each server reset its TCP connections, and count the clients that learn of it."""
    endpoints, sent, delivered = tuple(endpoints), 0, 0
    for each in endpoints:
        sent += sum(each.ask("reset").values())
    progress_s = time.monotonic()
    while delivered < sent and time.monotonic() - progress_s < QUIET_S:
        time.sleep(POLL_S)
        before, delivered = delivered, sum(sum(each.ask("resets").values()) for each in endpoints)
        progress_s = time.monotonic() if delivered > before else progress_s
    return Resets(sent=sent, delivered=delivered)
