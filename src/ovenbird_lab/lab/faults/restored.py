"""Backup and restore, as an operator runs them before and after all central hosts lose their data.

These are not failures, but a drill can verify the restored data. The backup is stored in the lab's directory, outside
all nodes.
"""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.faults.fault import Act
from ovenbird_lab.lab.members import central_members, run_command
from ovenbird_lab.lab.node import Node

BEGIN_S = 60.0
"""How long the new databases may take to become writable."""
AGAIN_S = 1.0
BACKUP_FILE = "/run/lab-backup.tar.gz"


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
        run_command(node, "backup", "create", BACKUP_FILE)
        self.copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(node.path(BACKUP_FILE), self.copy)

    def took_effect(self) -> bool:
        """Return whether the backup file exists."""
        return self.copy.exists()

    @property
    def copy(self) -> Path:
        """The path of the backup in the lab's directory."""
        return self.lab.file.directory / "faults" / "backup.tar.gz"


@dataclass(kw_only=True)
class Restore(Backup):
    """Restore the last backup after all central nodes lost their disks (docs/troubleshooting/disaster-recovery.md)."""

    kind: ClassVar[str] = "restore"
    _restored: bool = False

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"restore of the last backup into new databases on {self.node}"

    def available(self) -> str | None:
        """Refuse if there is no backup, or if a central node is off or still has its cluster."""
        if not self.copy.exists():
            return "there is no backup; inject the `backup` fault first"
        if self.lab.spec.declared:
            if off := [host.name for host in self.lab.spec.cluster().centrals if not self.lab.node(host.name).is_up]:
                return f"{', '.join(off)} is off; run `ovenbird lab fault heal` first"
            if members := [node.name for node in central_members(self.lab)]:
                return f"{', '.join(members)} is still in the cluster; inject `disk-replaced` on it first"
        return super().available()

    def act(self) -> None:
        """Create new databases, restore the backup, and move the surviving nodes to a new cluster."""
        self.create_cluster()
        if self.lab.spec.declared:
            survivors = [host for host in self.lab.spec.cluster().hosts if not host.is_central]
            for host in sorted(survivors, key=lambda host: Role.GATEWAY not in host.roles):
                self.move(host.name)
        self._restored = True

    def create_cluster(self) -> None:
        """Create new databases on the central nodes, and restore the backup."""
        node = self.lab.node(self.node)
        shutil.copyfile(self.copy, node.path(BACKUP_FILE))
        if self.lab.spec.declared:
            with self.lab.file.change() as state:
                state.bootstrapped = False
            self.lab.up()  # runs `init` and `join` on the central nodes
            run_command(node, "backup", "restore", BACKUP_FILE, "--hosts")
        else:
            self._bootstrap(node)
        run_command(node, "backup", "restore", BACKUP_FILE)

    def move(self, name: str) -> None:
        """Make a surviving node leave the lost cluster and join the new one. Its daemons keep running."""
        node = self.lab.node(name)
        if node.is_up:
            run_command(node, "host", "reset")
            self.lab.join(name)

    def _bootstrap(self, node: Node) -> None:
        """Allow a node with a cluster file to create new databases, and wait until they respond."""
        node.path(str(Layout().bootstrap_flag)).touch()
        if not any(self._api_is_ready() for _ in attempts(BEGIN_S, AGAIN_S)):
            raise OvenbirdError(f"{self.node} did not create new databases within {BEGIN_S:g} s", subject=self.node)

    def took_effect(self) -> bool:
        """Return whether the restore command succeeded."""
        return self._restored

    def _api_is_ready(self) -> bool:
        try:
            Client(self.lab.central_sockets()).get("/v1/objects")
        except OvenbirdError:
            return False
        return True
