"""A lab node as used by tests, drills and the CLI: run commands in it, find its daemons, and read its files.

This module must not change a node's lifecycle (see `ovenbird_lab.lab.lab`) or signal processes by name.
"""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

from ovenbird.model.errors import Down, Refused, Timeout, UserError
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab import process
from ovenbird_lab.lab.process import Completed, Process
from ovenbird_lab.lab.state import StateFile
from ovenbird_lab.lab.topology import NodeSpec

DAEMON_DIRECTORIES = ("ovn", "openvswitch", "ovenbird")
"""Subdirectories of /run and /var/log."""
AGENT_START_S = 20.0
AGENT_EXIT_S = 10.0

ALIASES = {"nb": "ovnnb_db", "sb": "ovnsb_db", "ovenbird": "db", "vswitchd": "ovs-vswitchd", "northd": "ovn-northd"}
"""Short daemon name -> base name of its pid file and log."""


@dataclass(frozen=True, slots=True)
class Workload:
    """A workload's network namespace, created by the node's agent."""

    node: Node
    name: str

    def run(self, argv: Sequence[str], *, timeout_s: float = 30.0) -> Completed:
        """Run a command in the workload; see `Node.run`."""
        return self.node.run(["ip", "netns", "exec", self.name, *argv], timeout_s=timeout_s)

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a command in the workload; see `Node.popen`."""
        return self.node.popen(["ip", "netns", "exec", self.name, *argv], **options)


class Node:
    """A lab node. `spec` is None for the upstream host and the fabric, which run no agent."""

    def __init__(self, name: str, spec: NodeSpec | None, file: StateFile) -> None:
        self.name = name
        self.spec = spec
        self.lab_name = file.name
        self.directory = file.directory / "nodes" / name
        self._file = file

    def __repr__(self) -> str:
        return f"Node({self.name})"

    @property
    def init(self) -> Process | None:
        """PID 1 of the node as seen from the host, or None if the node is off."""
        state = self._file.read()
        init = state.inits.get(self.name) if state else None
        return init if init is not None and init.is_alive else None

    @property
    def is_up(self) -> bool:
        """Whether the node is powered on."""
        return self.init is not None

    @property
    def address(self) -> str:
        """The current underlay address, or "" for the upstream host and the fabric."""
        return self._file.require().moved.get(self.name, self.spec.address) if self.spec else ""

    def require_init(self) -> Process:
        """Return PID 1 of the node. Raises `Refused` if the node is off."""
        init = self.init
        if init is None:
            raise Refused(
                f"node {self.name} is off",
                code="node_off",
                subject=self.name,
                hint=f"ovenbird lab fault power-on {self.name}",
            )
        return init

    def path(self, inside: str) -> Path:
        """Return the host-side path of a file in the running node, for example /run/ovenbird/api.sock."""
        return Path(f"/proc/{self.require_init().pid}/root") / inside.lstrip("/")

    def disk(self, inside: str) -> Path:
        """Return the host-side path of a file below the node's /etc or /var/log, even while the node is off.

        This also works below /var/lib, except on central nodes, whose volume is mounted only while they are on.
        """
        return self.directory / inside.lstrip("/")

    def enter(self, argv: Sequence[str]) -> list[str]:
        """Return the command line that runs `argv` in all of the node's namespaces."""
        pid = str(self.require_init().pid)
        return ["nsenter", "-t", pid, "-m", "-u", "-i", "-n", "-p", "--", *argv]

    def exec(self, argv: Sequence[str]) -> NoReturn:
        """Replace this process with a command in the node, which then owns the signals, terminal and exit status."""
        words = self.enter(argv)
        os.execvpe(words[0], words, dict(environment()))

    def run(self, argv: Sequence[str], *, timeout_s: float = 30.0, stdin: str = "") -> Completed:
        """Run a command in the node. Raises `Timeout` after killing the command, or `Refused` if the node is off."""
        return process.run(self.enter(argv), timeout_s=timeout_s, stdin=stdin, environment=environment())

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a command in the node, with `options` as for `subprocess.Popen`.

        The command dies with the node, and the caller must reap it. The caller's child is `nsenter`, so to stop the
        command itself, use `start_new_session=True` and kill the process group.
        """
        return subprocess.Popen(self.enter(argv), **{"cwd": "/", "env": environment(), **options})

    def workload(self, name: str) -> Workload:
        """Return the workload attached to port `name` on this node."""
        return Workload(self, name)

    def processes(self) -> list[Process]:
        """Return all running processes of the node."""
        init = self.init
        return list(process.members(init)) if init else []

    def pids(self) -> dict[str, Process]:
        """Return the node's daemons by the name of their pid file (`ovs-vswitchd`, `ovnsb_db`, `agent`, ...)."""
        if not self.is_up:
            return {}
        found = {}
        for directory in DAEMON_DIRECTORIES:
            for path in sorted(self.path(f"/run/{directory}").glob("*.pid")):
                owner = self._owner(path)
                if owner is not None:
                    found[path.stem] = owner
        return found

    @property
    def agent(self) -> Process | None:
        """The node's agent, if it is running. This is much cheaper than `pids`."""
        return self._owner(self.path("/run/ovenbird/agent.pid")) if self.is_up else None

    def daemon(self, name: str) -> Process:
        """Return one daemon by its name in `pids`, or as nb, sb, ovenbird, vswitchd or northd. Raises `UserError`."""
        self.require_init()
        daemons = self.pids()
        found = daemons.get(ALIASES.get(name, name))
        if found is None:
            have = ", ".join(sorted(daemons)) or "none"
            raise UserError(f"daemon {name} is not running on {self.name}", subject=self.name, hint=f"running: {have}")
        return found

    def logs(self) -> dict[str, Path]:
        """Return the node's log files by daemon, even while the node is off."""
        return {
            path.stem: path
            for directory in DAEMON_DIRECTORIES
            for path in sorted(self.disk(f"/var/log/{directory}").glob("*.log"))
        }

    def _owner(self, pid_file: Path) -> Process | None:
        owner = process.lock_owner(pid_file)
        if owner is not None:
            return owner
        try:  # the pid file is not locked, so trust its pid only if that is a daemon of this node
            inner = int(pid_file.read_text(encoding="ascii"))
        except OSError, ValueError:
            return None
        found = process.by_inner_pid(self.require_init(), inner)
        return (
            found
            if found is not None
            and found.command.startswith(("ovn", "ovs", "ovenbird", "python", "bird", "corosync", "pacemaker"))
            else None
        )


def environment() -> Mapping[str, str]:
    """Return the environment for commands in a node: a minimal login environment with `ovenbird` on the PATH."""
    kept = {key: os.environ[key] for key in ("TERM", "LANG", "NO_COLOR", "COLUMNS", "LINES") if key in os.environ}
    path = f"{Path(sys.prefix) / 'bin'}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    return {"LANG": "C.UTF-8", **kept, "PATH": path, "HOME": os.environ.get("HOME", "/root")}


def ovenbird_command() -> list[str]:
    """Return the command line that runs the `ovenbird` of this installation."""
    script = Path(sys.prefix) / "bin" / "ovenbird"
    return [str(script)] if script.exists() else [sys.executable, "-m", "ovenbird.cli.main"]


def agent_command() -> list[str]:
    """Return the command line of the production agent."""
    return [*ovenbird_command(), "agent"]


def start_agent(node: Node, *, variables: Mapping[str, str] | None = None) -> bool:
    """Start the node's agent as a detached process, as an init system would. Return False if it is already running.

    `variables` are added to its environment and are inherited by every daemon that it starts.
    """
    if node.agent is not None:
        return False
    command = ["env", *(f"{key}={value}" for key, value in (variables or {}).items()), *agent_command()]
    script = (
        "mkdir -p /run/ovenbird /var/log/ovenbird && cd / || exit 1;"
        f" setsid {shlex.join(command)} < /dev/null >> /var/log/ovenbird/agent.log 2>&1 &"
        " echo $! > /run/ovenbird/agent.pid; echo $!"
    )
    # The agent's output goes to a file, because it must not keep our pipes open.
    started = node.run(["sh", "-c", script], timeout_s=AGENT_START_S).checked(subject=node.name)
    # Until the forked shell has executed the agent, it is not recognized, and it would count as exited.
    child = process.by_inner_pid(node.require_init(), int(started.stdout))
    for _ in attempts(AGENT_START_S, 0.01):
        if child is None or not child.is_alive or node.agent is not None:
            break
    return True


def require_agent(node: Node) -> None:
    """Raise `Down`, with the end of its log, if the node's agent has exited. Nothing would restart it."""
    if node.agent is not None:
        return
    log = node.disk("/var/log/ovenbird/agent.log")
    lines = log.read_text(errors="replace").splitlines() if log.exists() else []
    raise Down(
        f"the agent on {node.name} has exited",
        code="agent_ended",
        subject=node.name,
        evidence="\n".join(lines[-8:]) or "its log is empty",
        hint=f"see {log}; `ovenbird lab up --name {node.lab_name}` restarts it",
    )


def restart_agent(node: Node) -> None:
    """Gracefully restart the node's agent while its daemons keep running. Raises `Timeout` if it does not exit."""
    agent = node.agent
    if agent is not None:
        agent.signal(signal.SIGTERM)
        if not agent.wait_gone(timeout_s=AGENT_EXIT_S):
            raise Timeout(f"the agent on {node.name} did not exit", subject=node.name)
    start_agent(node)
