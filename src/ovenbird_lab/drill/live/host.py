"""The host of a live drill: its workloads' network namespaces, and its daemons' pid files and logs.

It implements the part of the lab node interface that the load and the log watcher use, so that lab and live drills
measure in the same way. This module must not signal a process or change a file.
"""

import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ovenbird.agent.identity import node_name
from ovenbird.host.workloads.namespace import NAMESPACES
from ovenbird.model.errors import UserError
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.process import Process, lock_owner


@dataclass(frozen=True, slots=True)
class LocalWorkload:
    """A workload's network namespace on this host."""

    name: str

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a command in the namespace. `options` are passed to `subprocess.Popen`."""
        namespace = f"--net={NAMESPACES / self.name}"
        return subprocess.Popen(["nsenter", namespace, "--", *argv], **{"cwd": "/", **options})


@dataclass(frozen=True, slots=True)
class LiveHost:
    """The host that this process runs on."""

    sockets: tuple[Path, ...] = ()
    """API sockets."""
    layout: Layout = field(default_factory=Layout)

    @property
    def name(self) -> str:
        """The host's name in the cluster."""
        return node_name(self.layout)

    @property
    def nodes(self) -> Mapping[str, LiveHost]:
        """The nodes that can be inspected from here, which is only this host."""
        return {self.name: self}

    def node(self, _name: str) -> LiveHost:
        """Return the source node of a stream, which is always this host."""
        return self

    def central_sockets(self) -> list[Path]:
        """Return the API sockets."""
        return list(self.sockets)

    def workload(self, name: str) -> LocalWorkload:
        """Return a workload. Raises `UserError` if it has no network namespace on this host."""
        if Path(name).name != name or not (NAMESPACES / name).exists():
            here = sorted(path.name for path in NAMESPACES.iterdir()) if NAMESPACES.is_dir() else []
            raise UserError(
                f"workload {name} has no network namespace on this host",
                subject=name,
                hint=f"available workloads: {', '.join(here) or 'none'}; use `host` to send from the host itself",
            )
        return LocalWorkload(name)

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a command on the host itself."""
        return subprocess.Popen(list(argv), **{"cwd": "/", **options})

    def logs(self) -> dict[str, Path]:
        """Return the log files of this host's daemons."""
        directories = (self.layout.ovn_log, self.layout.ovs_log, self.layout.root / "var/log/ovenbird")
        return {path.stem: path for directory in directories for path in sorted(directory.glob("*.log"))}

    def agent(self) -> Process | None:
        """Return this host's agent process, or None if it is not running."""
        return lock_owner(self.layout.agent_pidfile)

    def daemon(self, name: str) -> Process | None:
        """Return the OVN daemon that holds the lock on its pid file, or None if it is not running."""
        return lock_owner(self.layout.ovn_run / f"{name}.pid")
