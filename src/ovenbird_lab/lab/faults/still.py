"""Freezes a whole host, like a virtual machine that is suspended or being migrated."""

import signal
from dataclasses import dataclass
from typing import ClassVar

from ovenbird_lab.lab.faults.fault import Fault
from ovenbird_lab.lab.process import Process


@dataclass(kw_only=True)
class StandStill(Fault):
    """Freeze every process of a node with SIGSTOP; the kernel and its clock keep running."""

    kind: ClassVar[str] = "stand-still"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"freeze of {self.node}"

    def available(self) -> str | None:
        """Refuse if the node is off or already frozen."""
        self.lab.node(self.node).require_init()
        return "it is already frozen" if self.took_effect() else None

    def act(self) -> None:
        """Stop all processes, including those that start in the meantime."""
        while running := [each for each in self._processes() if each.state != "T"]:
            for each in running:
                each.signal(signal.SIGSTOP)

    def took_effect(self) -> bool:
        """Return whether all processes are stopped."""
        return all(each.state == "T" or not each.is_alive for each in self._processes())

    def undo(self) -> None:
        """Resume all processes."""
        for each in self._processes():
            each.resume()

    def _processes(self) -> list[Process]:
        node = self.lab.node(self.node)
        return [each for each in node.processes() if each != node.init]
