"""Database maintenance that a drill can measure: leadership transfer, recovery, and backup and restore."""

import json
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.faults.fault import Act, Fault
from ovenbird_lab.lab.members import central_members, run_command
from ovenbird_lab.lab.node import Node, ovenbird_command


@dataclass(kw_only=True)
class MoveLeader(Fault):
    """Transfer database leadership to another host (`ovenbird db move-leader`)."""

    kind: ClassVar[str] = "move-leader"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"leadership transfer away from {self.node}"

    def available(self) -> str | None:
        """Refuse if the node leads no database or no other host can take over."""
        try:
            steps = self._client.post("/v1/hosts/move-leader", {"host": self.node, "dry_run": True})["steps"]
        except OvenbirdError as error:
            return error.message
        return None if steps else "it is not the leader of any database"

    def act(self) -> None:
        """Transfer leadership, and return when another host has taken over."""
        self._client.post("/v1/hosts/move-leader", {"host": self.node})

    def took_effect(self) -> bool:
        """Return whether every database has another host as its leader."""
        leaders = {one.get("leader") for one in self._client.get("/v1/status")["databases"].values()}
        return self.node not in leaders and None not in leaders

    def undo(self) -> None:
        """Do nothing: leadership is not transferred back."""

    @property
    def _client(self) -> Client:
        return Client(self.lab.central_sockets())


COMMAND_S = 90.0
SETTLED_S = 30.0
"""How long to retry while it is still unknown whether a majority is up."""
AGAIN_S = 1.0
UNSETTLED = "unsettled"


@dataclass(kw_only=True)
class Recover(Act):
    """Recover the databases on one central node, without those that are off (`ovenbird db recover`)."""

    kind: ClassVar[str] = "recover"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str
    _recovered: tuple[str, ...] = ()

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"recovery from the databases on {self.node}"

    def available(self) -> str | None:
        """Refuse if no central node is off."""
        self.lab.node(self.node).require_init()
        return None if self._offline_centrals else "all central nodes are running"

    def act(self) -> None:
        """Run the command, and retry until the surviving members have detected the loss of quorum."""
        without = [word for name in self._offline_centrals for word in ("--without", name)]
        command = [*ovenbird_command(), "db", "recover", *without, "-o", "json"]
        for _ in attempts(SETTLED_S, AGAIN_S):
            done = self.lab.node(self.node).run(command, timeout_s=COMMAND_S)
            output = json.loads(done.stdout)
            if done.ok:
                self._recovered = tuple(output["recovered"])
                return
            error = output["error"]
            if error["code"] != UNSETTLED:
                break
        raise OvenbirdError(error["message"], subject=self.node, evidence=error["evidence"], hint=error["hint"])

    def took_effect(self) -> bool:
        """Return whether every database was recovered."""
        return set(self._recovered) == {database.short for database in Database}

    @property
    def _offline_centrals(self) -> list[str]:
        nodes = self.lab.nodes.values()
        return [node.name for node in nodes if node.spec and Role.CENTRAL in node.spec.roles and not node.is_up]


BEGIN_S = 60.0
"""How long the new databases may take to become writable."""
BACKUP_FILE = "/run/lab-backup.tar.gz"


@dataclass(kw_only=True)
class Backup(Act):
    """Create a backup on a central node and copy it to the lab's directory (`ovenbird backup create`).

    This is not a failure, but a drill can verify the restored data. The backup is stored in the lab's directory,
    outside all nodes.
    """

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
