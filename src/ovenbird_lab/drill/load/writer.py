"""API writes and reads during a drill, each recorded with its times and its outcome.

Each write declares one port whose name, MAC and address encode the write's number, so the NB rows reveal lost,
duplicated and phantom writes. There is one writer thread per central host. It prefers that host's API and fails over to
the others, as a client would. A write without a response is never resent. This module only records; it does not
evaluate.
"""

import contextlib
import itertools
import json
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

from ovenbird.client.client import Client
from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError, Refused, Timeout, Unavailable, UserError
from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import Write

NETWORK = "drill-writes"
CIDR = "10.214.0.0/16"
PREFIX = "drill-w-"
_MAC = "0a:64:77"
"""First half of the MAC of each written port. The second half encodes the write's number."""
MAX_WRITES = 60_000
TIMEOUT_S = 2.0
STOP_TIMEOUT_S = 10.0
READ_PATH = f"/v1/objects/Network/{NETWORK}"
NOT_APPLIED_CODES = frozenset({"busy", "conflict"})
"""`Timeout` codes that guarantee that nothing was changed."""


def object_name(number: int) -> str:
    """Return the name of the port that write `number` declares."""
    return f"{PREFIX}{number}"


def mac_of(number: int) -> str:
    """Return the MAC that encodes a write's number."""
    return f"{_MAC}:{number >> 16 & 255:02x}:{number >> 8 & 255:02x}:{number & 255:02x}"


def number_of(mac: str) -> int | None:
    """Return the number encoded in a MAC, or None if the MAC does not belong to a write."""
    head, tail = mac[: len(_MAC)], mac[len(_MAC) :].replace(":", "")
    return int(tail, 16) if head == _MAC and len(tail) == 6 else None


def document(number: int) -> str:
    """Return the manifest of one write."""
    at = number + 10
    spec = {"network": NETWORK, "mac": mac_of(number), "address": f"10.214.{at >> 8 & 255}.{at & 255}"}
    return json.dumps({"kind": "Port", "name": object_name(number), "spec": spec})


def outcome_of(error: OvenbirdError) -> str:
    """Return "refused" if the error guarantees that nothing was written, otherwise "unknown"."""
    if isinstance(error, UserError | Refused | Unavailable):
        return "refused"
    return "refused" if isinstance(error, Timeout) and error.code in NOT_APPLIED_CODES else "unknown"


class Centrals(Protocol):
    """The source of API sockets: a lab, or the cluster of a live drill."""

    @property
    def nodes(self) -> Mapping[str, Any]:
        """Hosts by name."""

    def central_sockets(self) -> Sequence[Path]:
        """Return the API sockets that are currently reachable."""


class Servers:
    """One client's view of the API servers, with one preferred server. The set of running nodes may change."""

    REFRESH_S = 1.0

    def __init__(self, lab: Centrals, prefer: int) -> None:
        self._lab = lab
        self._prefer = prefer
        self._sockets: Sequence[Path] = []
        self._refreshed_s = -self.REFRESH_S

    def client(self) -> Client:
        """Return a client for the servers that are currently running."""
        if time.monotonic() - self._refreshed_s >= self.REFRESH_S:
            with contextlib.suppress(OvenbirdError, OSError):  # a node was powered off during the lookup
                self._sockets = self._lab.central_sockets()
                self._refreshed_s = time.monotonic()
        first = self._prefer % max(1, len(self._sockets))
        return Client([*self._sockets[first:], *self._sockets[:first]])

    def rotate(self) -> None:
        """Prefer the next server, after the current one has failed."""
        self._prefer += 1
        self._refreshed_s = -self.REFRESH_S


class _Paced:
    """Calls a function at a fixed rate from several threads until stopped."""

    def __init__(self, per_s: float, threads: int, turn: Callable[[int], None], name: str) -> None:
        self._interval_s = threads / per_s
        self._turn = turn
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(number, number / per_s), name=f"{name} {number}", daemon=True)
            for number in range(threads)
        ]

    def start(self) -> None:
        """Start the threads."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop the threads. Calls in progress finish first, within their timeout."""
        self._stopping.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join(timeout=STOP_TIMEOUT_S)

    def _run(self, number: int, offset_s: float) -> None:
        due_s = time.monotonic() + offset_s
        while not self._stopping.wait(max(0.0, due_s - time.monotonic())):
            self._turn(number)
            # After a slow call, skip the missed calls instead of making a burst.
            due_s = max(due_s + self._interval_s, time.monotonic())


class Writer:
    """Sends API writes at a fixed rate."""

    def __init__(self, lab: Centrals, per_s: float, *, timeout_s: float = TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._servers = [Servers(lab, number) for number in range(_centrals(lab))]
        self._numbers = itertools.count(1)
        self._writes: list[Write] = []
        self._sent, self._acked = itertools.count(), itertools.count()
        self._paced = _Paced(per_s, len(self._servers), self._write, "drill writer")
        self.start, self.stop = self._paced.start, self._paced.stop

    def writes(self) -> list[Write]:
        """Return the writes so far, ordered by number."""
        return sorted(self._writes, key=lambda write: write.number)

    def counted(self) -> tuple[int, int]:
        """Return the sent and acknowledged counts, which are kept separately from the records.

        Call once, at the end.
        """
        return next(self._sent), next(self._acked)

    def _write(self, worker: int) -> None:
        number = next(self._numbers)
        if number > MAX_WRITES:
            return
        next(self._sent)
        servers = self._servers[worker]
        body = {"documents": [{"file": "drill", "text": document(number)}], "dry_run": False}
        sent_ns, answered_ns, revision, detail = time.time_ns(), None, None, ""
        try:
            response = servers.client().post("/v1/apply", body, timeout_s=self._timeout_s)
            answered_ns, outcome, revision = time.time_ns(), "acked", int(response["revision"])
            next(self._acked)
        except OvenbirdError as error:
            outcome, detail = outcome_of(error), f"{error.code}: {error.message}"
            servers.rotate()
        self._writes.append(
            Write(
                number=number,
                object=object_name(number),
                sent_ns=sent_ns,
                answered_ns=answered_ns,
                outcome=outcome,
                detail=detail,
                revision=revision,
            )
        )


class Reader:
    """Sends API reads at a fixed rate, like `Writer`. Its record is a stream named "read"."""

    def __init__(self, lab: Centrals, per_s: float, *, timeout_s: float = TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._interval_ms = 1000 / per_s
        self._servers = [Servers(lab, number) for number in range(_centrals(lab))]
        self._sequence = itertools.count()
        self._sent: list[tuple[int, int]] = []
        self._received: list[tuple[int, int]] = []
        self._paced = _Paced(per_s, len(self._servers), self._read, "drill reader")
        self.start, self.stop = self._paced.start, self._paced.stop

    def record(self) -> Record:
        """Return the requests and responses so far."""
        return Record(
            name="read",
            interval_ms=self._interval_ms,
            sent=sorted(self._sent),
            received=sorted(self._received, key=lambda pair: pair[1]),
            kind="read",
        )

    def _read(self, worker: int) -> None:
        servers, sequence, began_s = self._servers[worker], next(self._sequence), time.monotonic()
        self._sent.append((sequence, time.time_ns()))
        with contextlib.suppress(OvenbirdError):
            servers.client().get(READ_PATH, timeout_s=self._timeout_s)
            self._received.append((sequence, time.time_ns()))
            if time.monotonic() - began_s < self._timeout_s:
                return
        # There was no response, or another server responded after the preferred one timed out.
        servers.rotate()


def _centrals(lab: Centrals) -> int:
    return max(1, sum(bool(node.spec and Role.CENTRAL in node.spec.roles) for node in lab.nodes.values()))
