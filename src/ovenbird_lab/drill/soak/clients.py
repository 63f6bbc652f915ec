"""Clients that create and delete ports concurrently, and record every outcome.

Each client stays with one host's API, so that a host which has split from the cluster keeps getting changes.
"""

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ovenbird.model.errors import Bug, OvenbirdError
from ovenbird_lab.drill.load import writer
from ovenbird_lab.drill.soak.checks import CRASH, Change, Violation
from ovenbird_lab.drill.soak.terminal import Terminal
from ovenbird_lab.drill.soak.timeline import Timeline

INTERVAL_S = 2.0
TIMEOUT_S = 5.0
DELETE_EVERY = 3


class Clients:
    """The clients of all rounds."""

    def __init__(self, terminal: Terminal, timeline: Timeline, hosts: tuple[str, ...]) -> None:
        self.changes: list[Change] = []
        self._terminal = terminal
        self._timeline = timeline
        self._hosts = hosts
        self._numbers = itertools.count(1)
        self._deletable: list[str] = []
        self._lock = threading.Lock()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Send changes until the block ends. The changes of the previous round are forgotten."""
        self.changes, self._deletable, stop = [], [], threading.Event()
        threads = [threading.Thread(target=self._run, args=(host, stop), name=f"client {host}") for host in self._hosts]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def _run(self, host: str, stop: threading.Event) -> None:
        for turn in itertools.count(1):
            if stop.wait(INTERVAL_S):
                return
            if host not in self._terminal.serving():
                continue
            with self._lock:
                port = self._deletable.pop(0) if self._deletable and turn % DELETE_EVERY == 0 else ""
            if port:
                self._send(host, port, "/v1/delete", {"objects": [{"kind": "Port", "name": port}]})
                continue
            number = next(self._numbers) % writer.MAX_WRITES
            body = {"documents": [{"file": "soak", "text": writer.document(number)}]}
            if self._send(host, writer.object_name(number), "/v1/apply", body):
                self._deletable.append(writer.object_name(number))

    def _send(self, host: str, port: str, path: str, body: dict[str, Any]) -> bool:
        sent_s, outcome, revision = time.time(), "acked", 0
        try:
            revision = int(self._terminal.client(host).post(path, body, timeout_s=TIMEOUT_S)["revision"])
        except OvenbirdError as error:
            outcome = writer.outcome_of(error)
            if isinstance(error, Bug):
                self._timeline.violate(Violation(CRASH, f"POST {path} on {host}: {error.message}"))
        self.changes.append(
            Change(
                port=port,
                is_delete=path == "/v1/delete",
                host=host,
                sent_s=sent_s,
                outcome=outcome,
                revision=revision,
            )
        )
        return outcome == "acked"
