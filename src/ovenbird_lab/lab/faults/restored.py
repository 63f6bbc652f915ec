"""Backup and restore, as an operator runs them before and after all central hosts lose their data.

These are not failures, but a drill can verify the restored data. The backup is stored in the lab's directory, outside
all nodes.
"""

from __future__ import annotations

import shutil
import time
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird_lab.lab.faults.fault import Act

COMMAND_S = 120.0
BEGIN_S = 60.0
"""How long the new databases may take to become writable."""
AGAIN_S = 1.0
_INSIDE = "/run/ovenbird/lab-backup.tar.gz"


@dataclass(kw_only=True)
class Backup(Act):
    """Create a backup on a central node and copy it to the lab's directory (`ovenbird backup create`)."""

    kind: ClassVar[str] = "backup"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"backup of the databases on {self.node}"

    def available(self) -> str | None:
        """Refuse if the node is off."""
        return None if self.lab.node(self.node).is_up else "the node is off"

    def act(self) -> None:
        """Create the backup and move it out of the node."""
        node = self.lab.node(self.node)
        node.run(["ovenbird", "backup", "create", _INSIDE], timeout_s=COMMAND_S).checked(subject=self.node)
        self.copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(node.path(_INSIDE), self.copy)

    def took_effect(self) -> bool:
        """Return whether the backup file exists."""
        return self.copy.exists()

    @property
    def copy(self) -> Path:
        """The path of the backup in the lab's directory."""
        return self.lab.file.directory / "faults" / "backup.tar.gz"


@dataclass(kw_only=True)
class Restore(Backup):
    """Create new databases on a central node after total data loss, and restore the last backup."""

    kind: ClassVar[str] = "restore"
    _restored: bool = False

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"restore of the last backup into new databases on {self.node}"

    def available(self) -> str | None:
        """Refuse if there is no backup."""
        return super().available() or (
            None if self.copy.exists() else "there is no backup; inject the `backup` fault first"
        )

    def act(self) -> None:
        """Allow the node to bootstrap new databases, wait until they respond, and restore the backup."""
        node = self.lab.node(self.node)
        node.path(str(Layout().bootstrap_flag)).touch()
        shutil.copyfile(self.copy, node.path(_INSIDE))
        deadline_s = time.monotonic() + BEGIN_S
        while not self._api_is_ready():
            if time.monotonic() > deadline_s:
                raise OvenbirdError(f"{self.node} did not create new databases within {BEGIN_S:g} s", subject=self.node)
            time.sleep(AGAIN_S)
        node.run(["ovenbird", "backup", "restore", _INSIDE], timeout_s=COMMAND_S).checked(subject=self.node)
        self._restored = True

    def took_effect(self) -> bool:
        """Return whether the restore command succeeded."""
        return self._restored

    def _api_is_ready(self) -> bool:
        try:
            Client(self.lab.central_sockets()).get("/v1/objects")
        except OvenbirdError:
            return False
        return True
