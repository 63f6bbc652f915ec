"""Faults of a single daemon: kill, graceful exit, freeze, and crash loop.

This module must only signal processes that it has identified by pid, start time and pid file on a lab node.
"""

import signal
import threading
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.node import ALIASES, start_agent
from ovenbird_lab.lab.process import Process

_EXIT_TIMEOUT_S = 10.0
_RETURN_POLL_S = 0.05


@dataclass(kw_only=True)
class Kill(Fault):
    """Kill one daemon with a signal. Only a killed agent needs healing, because nothing else restarts it."""

    kind: ClassVar[str] = "kill"
    stored: ClassVar[tuple[str, ...]] = ("node", "daemon")
    node: str
    daemon: str
    number_of_signal: signal.Signals = signal.SIGKILL
    victim: Process | None = None

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"{self.number_of_signal.name} to {self.daemon} on {self.node}"

    def available(self) -> str | None:
        """Look up the daemon. Raises `UserError` if it is not running."""
        self.victim = self.lab.node(self.node).daemon(self.daemon)
        return None

    def act(self) -> None:
        """Send the signal to the process that holds the pid file."""
        assert self.victim is not None
        self.victim.signal(self.number_of_signal)

    def took_effect(self) -> bool:
        """Return whether the process has exited."""
        return self.victim is None or not self.victim.is_alive

    def is_back(self) -> bool:
        """Return whether a new process has replaced the killed one."""
        found = self.lab.node(self.node).pids().get(ALIASES.get(self.daemon, self.daemon))
        return found is not None and found != self.victim

    def undo(self) -> None:
        """Restart the agent if it was the target. The agent restarts all other daemons."""
        node = self.lab.node(self.node)
        if self.daemon == "agent" and node.is_up:
            start_agent(node)

    @property
    def stays(self) -> bool:
        """Only a killed agent needs healing."""
        return self.daemon == "agent"


@dataclass(kw_only=True)
class Exit(Kill):
    """Make one daemon exit gracefully, as a package upgrade does (`ovs-appctl exit`); the agent restarts it.

    ovn-controller gets `--restart`, because it would otherwise remove its chassis from the cluster.
    """

    kind: ClassVar[str] = "exit"

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"graceful exit of {self.daemon} on {self.node}"

    def act(self) -> None:
        """Send the exit command. The agent has no control socket and gets SIGTERM instead."""
        assert self.victim is not None
        if self.daemon == "agent":
            self.victim.signal(signal.SIGTERM)
            return
        node = self.lab.node(self.node)
        restart = ["--restart"] if self.daemon == "ovn-controller" else []
        command = ["ovs-appctl", "-T", "5", "-t", control_socket(self.daemon, self.victim), "exit", *restart]
        node.run(command, timeout_s=_EXIT_TIMEOUT_S).checked(subject=self.node)


@dataclass(kw_only=True)
class Stop(Fault):
    """Freeze one daemon with SIGSTOP; its sockets stay open and its state becomes stale."""

    kind: ClassVar[str] = "stop"
    stored: ClassVar[tuple[str, ...]] = ("node", "daemon", "process")
    node: str
    daemon: str
    process: tuple[int, int] | None = None
    """The pid and start time of the stopped process."""

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"stop of {self.daemon} on {self.node}"

    @property
    def victim(self) -> Process | None:
        """The process that is or was stopped."""
        return None if self.process is None else Process(*self.process)

    def available(self) -> str | None:
        """Refuse if the daemon is not running or is already stopped."""
        victim = self.lab.node(self.node).daemon(self.daemon)
        self.process = (victim.pid, victim.start_ticks)
        return "it is already stopped" if victim.state == "T" else None

    def act(self) -> None:
        """Send SIGSTOP to the process that holds the pid file."""
        assert self.victim is not None
        self.victim.signal(signal.SIGSTOP)

    def took_effect(self) -> bool:
        """Return whether the process is stopped, or has already been killed because it was unresponsive.

        A stopped process cannot exit on its own, so if it is gone it was killed, as an agent does with a hung daemon.
        """
        return self.victim is not None and (self.victim.state == "T" or not self.victim.is_alive)

    def undo(self) -> None:
        """Resume the process if it still exists."""
        if self.victim is not None:
            self.victim.signal(signal.SIGCONT)


@dataclass(kw_only=True)
class CrashLoop(Kill):
    """Kill one daemon each time it restarts, `times` times in total."""

    kind: ClassVar[str] = "crash-loop"
    kept: ClassVar[bool] = True
    stored: ClassVar[tuple[str, ...]] = ("node", "daemon", "times", "killed", "process")
    times: int = 5
    killed: int = 0
    process: tuple[int, int] | None = None
    """The pid and start time of the first killed process."""

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"SIGKILL to {self.daemon} on {self.node}, {self.times} times"

    def available(self) -> str | None:
        """Look up the daemon. Raises `UserError` if it is not running or `times` is invalid."""
        if self.times < 1:
            raise UserError(f"a crash loop needs times >= 1, not {self.times}", subject=self.node)
        self.victim = self.lab.node(self.node).daemon(self.daemon)
        self.process = (self.victim.pid, self.victim.start_ticks)
        return None

    def act(self) -> None:
        """Kill the daemon for the first time. The keeper process does the remaining kills."""
        super().act()
        self._count()

    @property
    def stays(self) -> bool:
        """The fault stays active until all kills are done."""
        return True

    def keep(self, over: threading.Event) -> None:
        """Kill the daemon each time it restarts, until it has been killed `times` times."""
        node, last = self.lab.node(self.node), self.process
        while not over.wait(_RETURN_POLL_S):
            found = node.pids().get(ALIASES.get(self.daemon, self.daemon)) if node.is_up else None
            with self.lab.file.locked():
                if not self.is_active:
                    return
                if found is not None and (found.pid, found.start_ticks) != last and self.killed < self.times:
                    last = (found.pid, found.start_ticks)
                    found.signal(signal.SIGKILL)
                    self._count()
                if self.killed >= self.times:
                    self.heal()
                    return

    def kills(self) -> int:
        """Return how many times the daemon has been killed so far."""
        return next(
            (item["killed"] for item in self.lab.file.require().faults if item["id"] == self.number), self.times
        )

    def _count(self) -> None:
        self.killed += 1
        with self.lab.file.change() as state:
            for item in state.faults:
                if item["id"] == self.number:
                    item["killed"] = self.killed


def control_socket(daemon: str, process: Process) -> str:
    """Return the path of a daemon's control socket inside its node."""
    name = ALIASES.get(daemon, daemon)
    directory = {"ovn": "ovn", "ovs": "openvswitch", "db": "ovenbird"}.get(name.partition("-")[0][:3], "")
    if name == "agent" or not directory:
        raise OvenbirdError(f"{daemon} has no control socket", subject=daemon)
    by_pid = name in ("ovn-controller", "ovs-vswitchd", "ovsdb-server")
    return f"/run/{directory}/{name}.{process.inner_pid}.ctl" if by_pid else f"/run/{directory}/{name}.ctl"


@dataclass(kw_only=True)
class FlowsLost(Fault):
    """Delete all flows of br-int, which ovn-controller does not notice. The agent has them installed again."""

    kind: ClassVar[str] = "flows-lost"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"deletion of all flows in br-int of {self.node}"

    def available(self) -> str | None:
        """Refuse if the node has no switch."""
        node = self.lab.node(self.node)
        return None if node.is_up and "ovn-controller" in node.pids() else "it runs no ovn-controller"

    def act(self) -> None:
        """Delete the flows."""
        self.lab.node(self.node).run(["ovs-ofctl", "del-flows", "br-int"]).checked(subject=self.node)

    def took_effect(self) -> bool:
        """Return True: ovs-ofctl has waited for the switch, and the repair may be complete by now."""
        return True

    def undo(self) -> None:
        """Have ovn-controller reconnect and install its flows, unless they are back."""
        script = "ovs-ofctl dump-flows br-int table=0 | grep -q resubmit || ovs-appctl bridge/reconnect br-int"
        if (node := self.lab.node(self.node)).is_up:
            node.run(["sh", "-c", script])
