"""The load of a drill: packet streams between workloads and the upstream host, and API writes and reads.

Each place (a workload's network namespace, or the upstream host) has one probe process, which sends its own streams and
replies to those of other places. A probe that dies with its node is restarted when the node is back, so that the whole
outage is measured. The load always stops: if the runner dies, the probes' stdin closes and they exit.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, Protocol

from ovenbird.model.errors import OvenbirdError, Timeout
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load import probe
from ovenbird_lab.drill.load.writer import Reader, Writer
from ovenbird_lab.drill.record.outage import SESSIONS, Record
from ovenbird_lab.drill.record.record import Write

STOP_TIMEOUT_S = 10.0
MAX_DURATION_S = 600.0
SPACING_MS = 5.0
"""Packet interval of a stream."""
POLL_S = 0.25
"""How often the probes are checked."""
GENERATION = 10_000_000
"""A restarted probe numbers its packets from the next multiple of this value."""


class Place(NamedTuple):
    """Where a probe runs."""

    node: str
    workload: str = ""
    """Empty for the node itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stream:
    """One packet stream to measure."""

    name: str
    node: str
    """The lab node that the probe runs on."""
    workload: str
    """The workload on that node, or "" for the node itself."""
    target: str
    """The destination address."""
    kind: str = "icmp"
    """icmp, udp, tcp (one long-lived echo connection) or pull (one long download from the target)."""
    peer: Place | None = None
    """The place of the target, if it needs a responder (udp, tcp, pull)."""
    is_forbidden: bool = False
    """Whether security groups must drop all of its packets."""

    @property
    def place(self) -> Place:
        """The place of the sender."""
        return Place(self.node, self.workload)


@dataclass(slots=True)
class _Probe:
    """The probe of one place, and the output of its processes."""

    place: Place
    streams: tuple[Stream, ...]
    output: Path
    process: subprocess.Popen[bytes] | None = None
    generation: int = 0
    written: int = 0
    """Bytes of output from earlier generations."""
    failures: list[str] = field(default_factory=list)
    scanned: int = 0
    """Bytes of output that `last_replies_ns` has already read."""


class Launcher(Protocol):
    """A node or workload in which a probe can be started."""

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a command. `options` are passed to `subprocess.Popen`."""


class ProbeHosts(Protocol):
    """The hosts that probes run on: a lab, or the host of a live drill."""

    @property
    def nodes(self) -> Mapping[str, Any]:
        """Hosts by name."""

    def node(self, name: str) -> Any:
        """Return one host. The host and each of its `workload(name)` results is a `Launcher`."""

    def central_sockets(self) -> Sequence[Path]:
        """Return the API sockets that are currently reachable."""


class Load:
    """The complete load of one run."""

    def __init__(
        self,
        lab: ProbeHosts,
        streams: Sequence[Stream],
        writes_per_s: float = 0.0,
        *,
        reads_per_s: float | None = None,
        interval_ms: float = SPACING_MS,
        duration_s: float = MAX_DURATION_S,
        responds: bool = True,
        is_first: bool = True,
    ) -> None:
        """Prepare the load without starting it.

        `writes_per_s` requires a prepared testbed, and `reads_per_s` defaults to the same rate. With `responds`, every
        place also answers UDP and TCP, on ports that must be free there. With `is_first`, the probes get real-time
        priority; on a live host they must not take precedence over the daemons.
        """
        self.responds, self.is_first = responds, is_first
        self.lab = lab
        self.streams = tuple(streams)
        self.interval_ms = interval_ms
        self._duration_s = duration_s
        self.writer = Writer(lab, writes_per_s) if writes_per_s else None
        reads = writes_per_s if reads_per_s is None else reads_per_s
        self.reader = Reader(lab, reads) if reads else None
        self._directory = tempfile.TemporaryDirectory(prefix="ovenbird-drill-")
        places = {stream.place for stream in streams} | {stream.peer for stream in streams if stream.peer}
        self._probes = [self._probe(number, place) for number, place in enumerate(sorted(places))]
        self._ended_ns = 0
        self._created_ns = time.time_ns()
        self._answered_ns: dict[str, int] = {}
        self._stopping = threading.Event()
        self._supervisor = threading.Thread(target=self._supervise, name="drill load", daemon=True)

    def __enter__(self) -> Load:
        """Start the probes, the writer and the reader."""
        for one in self._probes:
            self._start(one)
        self._supervisor.start()
        for background in (self.writer, self.reader):
            if background:
                background.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop everything that is still running."""
        self._stop_background()
        for one in self._probes:
            if one.process is not None:
                if one.process.poll() is None:
                    os.killpg(one.process.pid, signal.SIGKILL)
                one.process.wait(timeout=STOP_TIMEOUT_S)
                if one.process.stdin is not None:
                    one.process.stdin.close()
        self._directory.cleanup()

    def pids(self) -> dict[Place, int]:
        """Return the current pid, which is also the process group id, of each place's probe."""
        return {one.place: one.process.pid for one in self._probes if one.process is not None}

    def set_interval(self, interval_ms: float) -> None:
        """Change the packet interval of all streams. Their connections stay open."""
        self.interval_ms = interval_ms
        for one in self._probes:
            if one.process is not None and one.process.stdin is not None:
                with contextlib.suppress(OSError, ValueError):  # the probe has died; its successor gets the interval
                    os.write(one.process.stdin.fileno(), f"{interval_ms}\n".encode())

    def wait_flowing(self, *, timeout_s: float) -> tuple[str, ...]:
        """Wait until every allowed stream has had a reply, and return the streams that timed out."""
        for _ in attempts(timeout_s, POLL_S):
            flowing = {line["flowing"] for one in self._probes for line in self._lines(one) if "flowing" in line}
            wanted = (stream.name for stream in self.streams if not stream.is_forbidden)
            silent = tuple(name for name in wanted if name not in flowing)
            if not silent:
                break
        return silent

    def received(self, name: str) -> list[tuple[int, int]]:
        """Return the sequence number and time of each packet that a stream has received, with up to 1 s of delay."""
        parts = [line for one in self._probes for line in self._lines(one) if line.get("name") == name]
        return [(seq, at) for part in parts for seq, at in part["received"]]

    def longest_silence_s(self) -> float:
        """Return the longest current time without a reply in any allowed stream, overestimated by up to 1 s."""
        answered_ns, now_ns = self.last_replies_ns(), time.time_ns()
        allowed = (stream.name for stream in self.streams if not stream.is_forbidden)
        return (now_ns - min((answered_ns.get(name, self._created_ns) for name in allowed), default=now_ns)) / 1e9

    def last_replies_ns(self) -> dict[str, int]:
        """Return the Unix time of the last reply of each stream that has had one, with up to 1 s of delay."""
        for one in self._probes:
            with one.output.open("rb") as output:
                output.seek(one.scanned)
                whole, newline, _unfinished = output.read().rpartition(b"\n")
            one.scanned += len(whole + newline)
            for line in _parse_lines(whole.decode()):
                if line.get("received"):
                    self._answered_ns[line["name"]] = line["received"][-1][1]
        return dict(self._answered_ns)

    def stop(self) -> tuple[list[Record], list[Write]]:
        """Stop the load and return the records. Raises `Timeout` for a probe that left no record."""
        self._stop_background()
        self._ended_ns = time.time_ns()
        for one in self._probes:
            if one.process is not None and one.process.stdin is not None:
                with contextlib.suppress(OSError):
                    one.process.stdin.close()
        for one in self._probes:
            try:
                if one.process is not None:
                    one.process.wait(timeout=STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                raise Timeout(f"the probe in {one.place} did not stop", subject=str(one.place)) from None
        records = [record for one in self._probes for record in self._records(one)]
        order = [stream.name for stream in self.streams]
        records.sort(key=lambda record: order.index(record.name))
        reads = [self.reader.record()] if self.reader else []
        return [*records, *reads], self.writer.writes() if self.writer else []

    def _stop_background(self) -> None:
        self._stopping.set()
        for background in (self.writer, self.reader):
            if background:
                background.stop()
        if self._supervisor.is_alive():
            self._supervisor.join(timeout=STOP_TIMEOUT_S)

    def _probe(self, number: int, place: Place) -> _Probe:
        streams = tuple(stream for stream in self.streams if stream.place == place)
        return _Probe(place, streams, Path(self._directory.name) / f"{number}.jsonl")

    def _start(self, one: _Probe) -> None:
        # Attempts that failed must not count: a long outage would exhaust the 32-bit sequence numbers.
        if one.output.exists() and (written := one.output.stat().st_size) > one.written:
            one.generation, one.written = one.generation + 1, written
        given = {
            "interval_ms": self.interval_ms,
            "duration_s": self._duration_s,
            "responds": self.responds,
            "is_first": self.is_first,
            "first_sequence": one.generation * GENERATION,
            "streams": [{"name": each.name, "kind": each.kind, "target": each.target} for each in one.streams],
        }
        argv = [sys.executable, "-I", "-c", Path(probe.__file__).read_text(), json.dumps(given)]
        node = self.lab.node(one.place.node)
        start: Launcher = node.workload(one.place.workload) if one.place.workload else node
        with one.output.open("ab") as output, one.output.with_suffix(".err").open("wb") as errors:
            one.process = start.popen(argv, stdin=subprocess.PIPE, stdout=output, stderr=errors, start_new_session=True)

    def _supervise(self) -> None:
        """Restart probes that died with their node or workload."""
        while not self._stopping.wait(POLL_S):
            for one in self._probes:
                if one.process is not None and one.process.poll() is None:
                    continue
                if one.process is not None and one.process.stdin is not None:
                    one.process.stdin.close()
                with contextlib.suppress(OSError):
                    one.failures.append(one.output.with_suffix(".err").read_text(errors="replace")[-500:])
                with contextlib.suppress(OvenbirdError, OSError):  # the node is still off
                    self._start(one)

    def _lines(self, one: _Probe) -> list[dict[str, Any]]:
        return list(_parse_lines(one.output.read_text())) if one.output.exists() else []

    def _records(self, one: _Probe) -> list[Record]:
        parts = [line for line in self._lines(one) if "name" in line]
        return [
            self._record(one, stream, [part for part in parts if part["name"] == stream.name]) for stream in one.streams
        ]

    def _record(self, one: _Probe, stream: Stream, parts: Sequence[dict[str, Any]]) -> Record:
        if not parts:
            raise Timeout(
                f"the probe of {stream.name} left no record", subject=stream.name, evidence=" ".join(one.failures[-1:])
            )
        sent = [pair for part in parts for pair in part["sent"]]
        # Probes stop one after another, so ignore the breaks that occur when a peer has stopped first.
        breaks = [pair for part in parts for pair in part["breaks"] if pair[0] < self._ended_ns]
        if stream.kind in SESSIONS:
            firsts = {seq // GENERATION: at for seq, at in reversed(sent)}
            breaks += [(at, "its endpoint was powered off") for generation, at in firsts.items() if generation]
        received = [pair for part in parts for pair in part["received"]]
        data = {"interval_ms": self.interval_ms, "kind": stream.kind}
        return Record.from_json(stream.name, {**data, "sent": sent, "received": received, "breaks": sorted(breaks)})


def _parse_lines(output: str) -> Iterator[dict[str, Any]]:
    for text in output.splitlines():
        with contextlib.suppress(ValueError):  # the incomplete last line of a killed process
            yield json.loads(text)
