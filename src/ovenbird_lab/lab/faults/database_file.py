"""Damages a member's database file: truncated, emptied, bit flipped, rolled back, lost or deleted.

The server is stopped, the file is backed up and modified, and the host's agent is left to handle the result. Only
"delete" leaves the server running, with an unlinked file as after `rm`. This module must save the original before it
modifies a file.
"""

import contextlib
import hashlib
import re
import shutil
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Literal, get_args

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Timeout, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import RaftStatus, parse_raft_status
from ovenbird_lab.lab.faults.daemons import control_socket
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.node import ALIASES, Node
from ovenbird_lab.lab.process import Process

Damage = Literal["truncate", "empty", "bit-flip", "old-copy", "lose", "delete"]
_END_TIMEOUT_S = 5.0
_RECORD = re.compile(rb"OVSDB CLUSTER (\d+) [0-9a-f]{40}\n")


def database(daemon: str) -> Database:
    """Return the Raft database that a daemon serves. Raises `UserError` if it serves none."""
    for found in Database:
        if daemon in (found.short, ALIASES[found.short]):
            return found
    raise UserError(f"{daemon} serves no Raft database", subject=daemon, hint="use nb, sb or ovenbird")


def raft_status(node: Node, daemon: str) -> RaftStatus | None:
    """Return the Raft status of a node's member, or None if it is not running or does not respond."""
    server = node.pids().get(ALIASES[database(daemon).short])
    if server is None:
        return None
    command = ["ovs-appctl", "-T", "3", "-t", control_socket(daemon, server), "cluster/status", database(daemon).value]
    result = node.run(command, timeout_s=6)
    return parse_raft_status(result.stdout) if result.ok else None


@dataclass(kw_only=True)
class DatabaseDamage(Fault):
    """Stop a database server, damage its file, and let the agent restart it."""

    kind: ClassVar[str] = "db-damage"
    stored: ClassVar[tuple[str, ...]] = ("node", "daemon", "how")
    node: str
    daemon: str
    how: Damage = "truncate"
    amount: int = 0
    """For truncate: bytes (default 7). For old-copy: records (default 10). For bit-flip: offset (default: middle)."""
    _damaged: bool = False

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"database file of {self.daemon} on {self.node}: {self.how}"

    def available(self) -> str | None:
        """Refuse if the file is missing or too short for this kind of damage."""
        if self.how not in get_args(Damage):
            raise UserError(f"unknown kind of damage: {self.how}", subject=self.node)
        database(self.daemon)
        if not self.lab.node(self.node).is_up:
            return "the node is off"
        if not self._file.exists():
            return f"the file {self._file} does not exist"
        try:
            damaged(self._file.read_bytes(), self.how, self.amount)
        except ValueError as error:
            return str(error)
        return None

    def act(self) -> None:
        """Stop the server, back up the file, damage it, and resume the agent."""
        if self.how == "delete":
            self._file.unlink()
            self._damaged = True
            return
        with self._agent_stopped():
            self._end_server()
            self.directory.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(self._file, self._original)
            data = damaged(self._original.read_bytes(), self.how, self.amount)
            if data is None:
                self._file.unlink()
                self._damaged = not self._file.exists()
            else:
                self._file.write_bytes(data)
                self._damaged = _digest(self._file) != _digest(self._original)

    def took_effect(self) -> bool:
        """Return whether the file was modified or deleted before the agent could react."""
        return self._damaged

    def undo(self) -> None:
        """Restore the original file if the damaged one is unusable.

        A usable file is left alone. Its server may have voted or acknowledged entries since the damage, and a Raft
        member must never forget those (Ongaro, Raft, section 3.8).
        """
        node = self.lab.node(self.node)
        node.require_init()
        agent = node.pids().get("agent")
        if agent is not None and agent.state == "T":
            agent.signal(signal.SIGCONT)
        if not self._original.exists() or self._server is not None or self._is_servable():
            return
        with self._agent_stopped():
            self._end_server()
            whole = self._file.with_suffix(".whole")
            shutil.copyfile(self._original, whole)
            whole.replace(self._file)

    def _is_servable(self) -> bool:
        node = self.lab.node(self.node)
        return node.run(["ovsdb-tool", "db-sid", str(self._inside)], timeout_s=10).ok

    @property
    def _server(self) -> Process | None:
        return self.lab.node(self.node).pids().get(ALIASES[database(self.daemon).short])

    @property
    def _inside(self) -> Path:
        return Layout().database_file(database(self.daemon))

    @property
    def _file(self) -> Path:
        return self.lab.node(self.node).path(str(self._inside))

    @property
    def _original(self) -> Path:
        return self.directory / "original.db"

    @contextlib.contextmanager
    def _agent_stopped(self) -> Iterator[None]:
        """Freeze the agent so that it does not restart the server in the meantime."""
        agent = self.lab.node(self.node).pids().get("agent")
        stop = agent is not None and agent.state != "T" and agent.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            if stop and agent is not None:
                agent.signal(signal.SIGCONT)

    def _end_server(self) -> None:
        server = self._server
        if server is None:
            return
        # The OVS monitor restarts its child after some signals, but not after these two.
        for number in (signal.SIGTERM, signal.SIGKILL):
            server.signal(number)
            if server.wait_gone(timeout_s=_END_TIMEOUT_S):
                return
        raise Timeout(f"{self.daemon} on {self.node} did not exit", subject=self.node)


def damaged(data: bytes, how: Damage, amount: int) -> bytes | None:
    """Return the damaged content of a file, or None if the file is lost. Raises `ValueError` if it is too short."""
    if how in ("lose", "delete"):
        return None
    if how == "empty":
        return b""
    if how == "truncate":
        cut = amount or 7
        if len(data) <= cut:
            raise ValueError(f"the file has only {len(data)} bytes")
        return data[:-cut]
    if how == "bit-flip":
        place = amount or len(data) // 2
        if place >= len(data):
            raise ValueError(f"the file has only {len(data)} bytes")
        return data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :]
    return data[: _old_length(data, amount or 10)]


def _old_length(data: bytes, records: int) -> int:
    """Return the file's length `records` records ago. The file is a log, so a prefix of it is an older copy."""
    starts = []
    place = 0
    while (found := _RECORD.match(data, place)) is not None:
        starts.append(place)
        place = found.end() + int(found.group(1))
    if len(starts) < records + 2:  # the header and the snapshot or first entry must remain
        raise ValueError(f"the log has only {len(starts)} records")
    return starts[-records]


def _digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()
