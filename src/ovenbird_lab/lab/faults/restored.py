"""What an operator does before and after all central hosts have lost everything: a backup, and its return.

Nothing breaks by it, but a drill can prove what is there afterwards. The backup is kept outside of all nodes, in the
lab's directory.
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
"""How long new databases may take until they can be written to."""
AGAIN_S = 1.0
_INSIDE = "/run/ovenbird/lab-backup.tar.gz"


@dataclass(kw_only=True)
class Backup(Act):
    """Make a backup on a central node, and copy it to the lab's directory (`ovenbird backup create`)."""

    kind: ClassVar[str] = "backup"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return one line for people."""
        return f"backup of the databases on {self.node}"

    def available(self) -> str | None:
        """Say no when the node is off."""
        return None if self.lab.node(self.node).is_up else "the node is off"

    def act(self) -> None:
        """Type the command."""
        node = self.lab.node(self.node)
        node.run(["ovenbird", "backup", "create", _INSIDE], timeout_s=COMMAND_S).checked(subject=self.node)
        self.copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(node.path(_INSIDE), self.copy)

    def took_effect(self) -> bool:
        """Whether there is a copy."""
        return self.copy.exists()

    @property
    def copy(self) -> Path:
        """Where the lab keeps it."""
        return self.lab.file.directory / "faults" / "backup.tar.gz"


@dataclass(kw_only=True)
class Restore(Backup):
    """Begin new databases on a central node, none of which has any, and declare there what the last backup holds."""

    kind: ClassVar[str] = "restore"
    _restored: bool = False

    def describe(self) -> str:
        """Return one line for people."""
        return f"new databases on {self.node}, and the last backup in them"

    def available(self) -> str | None:
        """Say no when there is no backup."""
        return super().available() or (None if self.copy.exists() else "there is no backup; `backup` makes one")

    def act(self) -> None:
        """Permit the node to create databases, and type the command until these take it."""
        node = self.lab.node(self.node)
        node.path(str(Layout().bootstrap_flag)).touch()
        shutil.copyfile(self.copy, node.path(_INSIDE))
        deadline_s = time.monotonic() + BEGIN_S
        while not self._api_is_ready():
            if time.monotonic() > deadline_s:
                raise OvenbirdError(f"{self.node} has no new databases after {BEGIN_S:g} s", subject=self.node)
            time.sleep(AGAIN_S)
        node.run(["ovenbird", "backup", "restore", _INSIDE], timeout_s=COMMAND_S).checked(subject=self.node)
        self._restored = True

    def took_effect(self) -> bool:
        """Whether the command succeeded."""
        return self._restored

    def _api_is_ready(self) -> bool:
        try:
            Client(self.lab.central_sockets()).get("/v1/objects")
        except OvenbirdError:
            return False
        return True
