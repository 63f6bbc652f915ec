"""Watches the hosts of a lab for ERR and EMER log lines and for daemon process changes.

Each log is read from its end at the start of the watch, whether or not its node is on. This observer must not write or
signal anything.
"""

import json
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Protocol

from ovenbird_lab.drill.record.outage import NS_PER_MS
from ovenbird_lab.drill.record.record import DAEMON_CHANGED, LOG_LINE, Event
from ovenbird_lab.lab import process
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import DAEMON_DIRECTORIES
from ovenbird_lab.lab.node import Node as LabNode

MAX_READ_BYTES = 4 << 20
"""Maximum bytes per read of one log, so that a daemon that floods its log cannot block the watch."""
CLOCK_NS = 60_000_000_000
"""A line's timestamp is trusted only within this distance of our clock, because a drill may shift a daemon's clock."""
_OVS_LINE = re.compile(r"^(\S+)\|\d+\|([^|]*)\|(ERR|EMER)\|(.*)$")
_ABANDONED_HANDSHAKE = re.compile(r"\|stream_ssl\|ERR\|SSL_(accept|connect): unexpected SSL_ERROR_ZERO_RETURN$")
"""The peer closed its connection during the TLS handshake. Open vSwitch 3.1 logs the same event as a warning."""
_REPEATED_HANDSHAKES = "|stream_ssl|ERR|Dropped "
"""The rate limiter's count of such lines. It precedes another line of that limiter, which is judged separately."""
_OUR_LEVELS = {"error": "ERR", "critical": "EMER"}


@dataclass(frozen=True, slots=True)
class ErrorLine:
    """A log line of level ERR or EMER."""

    at_ns: int | None
    """None if the line has no timestamp."""
    level: str
    text: str


def parse_error_line(line: str) -> ErrorLine | None:
    """Parse an error line in OVS format (ovs-vswitchd(8), vlog) or Ovenbird's JSON format; None for other lines."""
    if _ABANDONED_HANDSHAKE.search(line) or _REPEATED_HANDSHAKES in line:
        return None
    if match := _OVS_LINE.match(line):
        return ErrorLine(_unix_ns(match[1]), match[3], f"{match[2]}: {match[4]}")
    if not line.startswith("{"):
        return ErrorLine(None, "ERR", line) if line.startswith("Traceback ") else None
    try:
        data = json.loads(line)
    except ValueError:
        return None
    level = _OUR_LEVELS.get(str(data.get("level")))
    return None if level is None else ErrorLine(_unix_ns(str(data.get("at"))), level, str(data.get("event")))


def _unix_ns(text: str) -> int | None:
    try:
        return round(datetime.fromisoformat(text).timestamp() * 1000) * NS_PER_MS
    except ValueError:
        return None


class Node(Protocol):
    """The interface of a host whose logs are watched."""

    @property
    def name(self) -> str:
        """The host's name."""

    def logs(self) -> dict[str, Path]:
        """Return the host's log files by daemon."""


class Nodes(Protocol):
    """The hosts whose logs are watched: those of a lab, or the host of a live drill."""

    @property
    def nodes(self) -> Mapping[str, Node]:
        """The hosts by name."""


class LogTails:
    """Follows all logs of all nodes, starting at their current end."""

    def __init__(self, lab: Nodes) -> None:
        self._nodes = tuple(lab.nodes.values())
        self._read: dict[Path, int] = {}
        for path, _node, _daemon in self._logs():
            self._read[path] = path.stat().st_size

    def poll(self) -> list[Event]:
        """Return an event for each new error line."""
        return [event for path, node, daemon in self._logs() for event in self._new(path, f"{node}/{daemon}")]

    def _logs(self) -> Iterator[tuple[Path, str, str]]:
        for node in self._nodes:
            for daemon, path in node.logs().items():
                yield path, node.name, daemon

    def _new(self, path: Path, subject: str) -> Iterator[Event]:
        start = self._read.get(path, 0)
        try:
            size = path.stat().st_size
            start = start if size >= start else 0
            if size == start:
                return
            with path.open("rb") as file:
                file.seek(start)
                data = file.read(MAX_READ_BYTES)
        except OSError:
            return
        whole = data[: data.rfind(b"\n") + 1]
        self._read[path] = start + len(whole)
        now_ns = time.time_ns()
        for line in whole.decode("utf-8", "replace").splitlines():
            found = parse_error_line(line)
            if found is not None:
                at_ns = found.at_ns if found.at_ns and abs(found.at_ns - now_ns) < CLOCK_NS else now_ns
                what = f"{subject}: {found.level} {found.text}"
                data_ = {"level": found.level, "text": found.text}
                yield Event(at_ns=at_ns, kind=LOG_LINE, subject=subject, what=what, data=data_)


class DaemonPids:
    """Tracks the pids of the daemons on all nodes."""

    def __init__(self, lab: Lab) -> None:
        self._nodes = tuple(lab.nodes.values())
        self._pids: dict[str, int] = {}

    def poll(self) -> list[Event]:
        """Return an event for each pid change since the last poll. The first poll reports all daemons."""
        now = {f"{node.name}/{name}": pid for node in self._nodes for name, pid in _daemons(node).items()}
        changed = {name: now.get(name, 0) for name in {*now, *self._pids} if now.get(name, 0) != self._pids.get(name)}
        self._pids |= changed
        at_ns = time.time_ns()
        return [
            Event(
                at_ns=at_ns,
                kind=DAEMON_CHANGED,
                subject=name,
                what=f"{name} is running with pid {pid}" if pid else f"{name} has exited",
                data={"pid": pid},
            )
            for name, pid in sorted(changed.items())
        ]


def _daemons(node: LabNode) -> dict[str, int]:
    """Return a node's daemons from the locks on their pid files. This is cheaper to poll than `Node.pids`."""
    init = node.init
    if init is None:
        return {}
    found = {}
    for directory in DAEMON_DIRECTORIES:
        for path in Path(f"/proc/{init.pid}/root/run/{directory}").glob("*.pid"):
            owner = process.lock_owner(path)
            if owner is not None:
                found[path.stem] = owner.pid
    return found
