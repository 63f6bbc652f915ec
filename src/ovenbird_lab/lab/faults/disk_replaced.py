"""A disk failure: the node loses power and boots with an empty disk."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from ovenbird_lab.lab.faults.wires import PowerOff


@dataclass(kw_only=True)
class DiskReplaced(PowerOff):
    """Power off a node and erase its /var/lib; it boots with an empty disk and its old /etc."""

    kind: ClassVar[str] = "disk-replaced"

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"power off and disk replacement of {self.node}"

    def act(self) -> None:
        """Kill the node's init, then erase the disk."""
        super().act()
        self.lab.replace_disk(self.node)
