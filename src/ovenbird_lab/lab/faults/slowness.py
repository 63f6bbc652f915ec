"""Faults that break nothing: a node's daemons get little CPU time, or its disk stalls."""

from contextlib import suppress
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.errors import UserError
from ovenbird.process.atomic_file import read_or_empty
from ovenbird_lab.lab import throttling
from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.process import Process


@dataclass(kw_only=True)
class CpuQuota(Fault):
    """Limit the CPU time of one daemon, or of the agent and all daemons but ovs-vswitchd."""

    kind: ClassVar[str] = "cpu-quota"
    stored: ClassVar[tuple[str, ...]] = ("node", "daemon", "percent")
    node: str
    daemon: str = ""
    percent: float = 1.0

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"{self.percent:g}% of a CPU for {self.daemon or 'the daemons'} on {self.node}"

    def available(self) -> str | None:
        """Refuse without the cgroup CPU controller, or if the node has a quota."""
        if not 1 <= self.percent <= 100:
            raise UserError(f"percent must be from 1 to 100, not {self.percent:g}", subject=self.node)
        if throttling.cpu_tree() is None:
            return "it requires the cgroup CPU controller, mounted read-write"
        if throttling.cgroup_of(self.lab.node(self.node).require_init()).exists():
            return "the node already has a quota"
        return None if self._processes() else "the node runs no daemon"

    def act(self) -> None:
        """Move the processes to a cgroup with the quota."""
        throttling.limit_cpu(self.lab.node(self.node).require_init(), self._processes(), self.percent)

    def took_effect(self) -> bool:
        """Return whether that cgroup has processes."""
        return bool(read_or_empty(throttling.cgroup_of(self.lab.node(self.node).require_init()) / "cgroup.procs"))

    def undo(self) -> None:
        """Remove the cgroup."""
        if (init := self.lab.node(self.node).init) is not None:
            throttling.unlimit_cpu(init)

    def _processes(self) -> list[Process]:
        node = self.lab.node(self.node)
        if self.daemon:
            return [node.daemon(self.daemon)]
        return [process for name, process in node.pids().items() if name != "ovs-vswitchd"]  # in a lab, it forwards


@dataclass(kw_only=True)
class DiskStall(Fault):
    """Block all writes to the file system that holds a node's databases."""

    kind: ClassVar[str] = "disk-stall"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"stalled disk on {self.node}"

    def available(self) -> str | None:
        """Refuse if the databases are not on a dedicated file system."""
        node = self.lab.node(self.node)
        if throttling.volume_of(node.require_init(), node.directory) is None:
            return "it has no disk of its own (only central nodes have one, and only if loop devices work)"
        is_stalled = any(
            (one["kind"], one.get("node")) == (self.kind, self.node) for one in self.lab.file.require().faults
        )
        return "it is already stalled" if is_stalled else None

    def act(self) -> None:
        """Freeze the file system."""
        node = self.lab.node(self.node)
        throttling.set_frozen(node.require_init(), node.directory, is_frozen=True)

    def took_effect(self) -> bool:
        """Return whether it is active. The kernel confirms a freeze only when no write is left."""
        return self.is_active

    def undo(self) -> None:
        """Thaw the file system."""
        node = self.lab.node(self.node)
        if (init := node.init) is not None:
            with suppress(OSError):  # it was not frozen
                throttling.set_frozen(init, node.directory, is_frozen=False)
