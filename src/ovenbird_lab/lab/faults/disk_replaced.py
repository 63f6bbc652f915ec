"""A disk failure: the node loses power, boots with an empty disk, and joins the cluster again."""

from __future__ import annotations

import shutil
from contextlib import suppress
from dataclasses import dataclass
from typing import ClassVar

from ovenbird.model.errors import Timeout
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.faults.wires import PowerOff
from ovenbird_lab.lab.members import await_members, central_members, online_members

QUORUM_S = 15.0
"""How long the other central nodes may take to elect leaders."""


@dataclass(kw_only=True)
class DiskReplaced(PowerOff):
    """Power off a node and erase its data; healing reinstalls it (docs/troubleshooting/disaster-recovery.md).

    With a cluster file, the node keeps that file and its keys, and needs no `join`.
    """

    kind: ClassVar[str] = "disk-replaced"

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"power off and disk replacement of {self.node}"

    def act(self) -> None:
        """Kill the node's init, then erase the disk."""
        super().act()
        self.lab.replace_disk(self.node)
        if self.lab.spec.declared:
            shutil.rmtree(self.lab.node(self.node).disk(str(Layout().cluster_file.parent)), ignore_errors=True)

    def undo(self) -> None:
        """Boot the node and join it. Without a quorum, it stays a bare host until a restore or `ovenbird lab up`."""
        super().undo()
        if self.lab.spec.declared and self._has_quorum():
            self.lab.join(self.node)

    def _has_quorum(self) -> bool:
        if not central_members(self.lab):
            return False
        if self.lab.spec.is_active_backup:  # the join waits for the promotion
            return True
        with suppress(Timeout):
            await_members(self.lab, "no quorum", lambda: bool(online_members(self.lab)), timeout_s=QUORUM_S)
            return True
        return False
