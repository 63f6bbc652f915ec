"""Raft failpoints of the stock ovsdb-server (`ovs-appctl cluster/failure-test`), which fail it at a chosen step.

Healing must always clear the failpoint in the server.
"""

from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.errors import UserError
from ovenbird_lab.lab.faults.daemons import control_socket
from ovenbird_lab.lab.faults.database_file import database, raft_status
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.process import Process

SCENARIOS = (
    "crash-before-sending-append-request",
    "crash-after-sending-append-request",
    "crash-before-sending-execute-command-reply",
    "crash-after-sending-execute-command-reply",
    "crash-before-sending-execute-command-request",
    "crash-after-sending-execute-command-request",
    "crash-after-receiving-append-request-update",
    "crash-before-sending-install-snapshot-reply",
    "delay-election",
    "dont-send-vote-request",
    "stop-raft-rpc",
    "transfer-leadership",
    "transfer-leadership-after-sending-append-request",
)
"""The failpoints of OVS 3.1. The server rejects an unknown one."""
_TIMEOUT_S = 5


@dataclass(kw_only=True)
class RaftFailpoint(Fault):
    """Enable a Raft failpoint in one database member. A server supports one failpoint at a time."""

    kind: ClassVar[str] = "raft-failpoint"
    stored: ClassVar[tuple[str, ...]] = ("node", "daemon", "scenario", "process")
    node: str
    daemon: str
    scenario: str
    process: tuple[int, int] | None = None
    """The pid and start time of the server."""
    _engaged: bool = False

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"failpoint {self.scenario} in {self.daemon} on {self.node}"

    def available(self) -> str | None:
        """Refuse if the server is not running or already has a failpoint enabled."""
        database(self.daemon)
        if self.scenario not in SCENARIOS:
            raise UserError(f"unknown failpoint {self.scenario}", subject=self.node, hint=", ".join(SCENARIOS))
        server = self.lab.node(self.node).daemon(self.daemon)
        self.process = (server.pid, server.start_ticks)
        mine = {"kind": self.kind, "node": self.node, "process": list(self.process)}
        taken = any(mine.items() <= item.items() for item in self.lab.file.require().faults)
        return "it already has a failpoint enabled" if taken else None

    def act(self) -> None:
        """Enable the failpoint. The server's response shows whether it supports it."""
        self._engaged = "engaged" in self._set_failpoint(self.scenario)

    def took_effect(self) -> bool:
        """Return whether the failpoint is enabled and, for "stop-raft-rpc", whether the peers see its effect.

        The other failpoints have no visible effect until a certain protocol step or an election occurs.
        """
        if self.scenario != "stop-raft-rpc":
            return self._engaged
        return self._engaged and self._is_unreachable_from_leader()

    def undo(self) -> None:
        """Clear the failpoint if the same process is still running. A crashed server is restarted by its monitor."""
        if self.process is not None and Process(*self.process).is_alive and self.lab.node(self.node).is_up:
            self._set_failpoint("clear")

    def _set_failpoint(self, word: str) -> str:
        assert self.process is not None
        path = control_socket(self.daemon, Process(*self.process))
        command = ["ovs-appctl", "-T", str(_TIMEOUT_S), "-t", path, "cluster/failure-test", word]
        return self.lab.node(self.node).run(command, timeout_s=2 * _TIMEOUT_S).checked(subject=self.node).stdout

    def _is_unreachable_from_leader(self) -> bool:
        """Return whether another leader has had no message from this member for longer than the election timer."""
        mine = raft_status(self.lab.node(self.node), self.daemon)
        if mine is None:
            return False
        peers = [node for node in self.lab.nodes.values() if node.name != self.node and node.is_up]
        for status in (raft_status(peer, self.daemon) for peer in peers):
            if status is not None and status.is_leader:
                ages_ms = [item.last_message_ms for item in status.members if item.address == mine.address]
                return all(age is None or age > status.election_timer_ms for age in ages_ms)
        return False
