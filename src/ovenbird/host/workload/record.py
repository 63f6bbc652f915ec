"""What this host has made for workloads, and how it has set them up, kept in a file.

Something is remembered *before* it is made, so that a crash half-way leaves nothing that nobody knows of, and settings
once they are known to be in place.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ovenbird.model.errors import Refused
from ovenbird.plan.declared.port_settings import PortSettings


@dataclass(slots=True)
class Record:
    """The file and its content."""

    path: Path
    made: dict[str, dict[str, Any]] = field(default_factory=dict)
    """port -> {type, interface, settings}; an older version has left no settings."""
    cluster_id: str = ""
    """Cluster of the Ovenbird database that it was made for."""

    @classmethod
    def load(cls, path: Path) -> Record:
        """Read the file; a missing one is empty."""
        try:
            content = json.loads(path.read_text(encoding="utf-8"))
            return cls(path, content["made"], content["cluster_id"])
        except FileNotFoundError:
            return cls(path)

    def add(self, port: str, kind: str, interface: str) -> None:
        """Remember, before anything is made."""
        made = self.made.get(port, {})
        if (made.get("type"), made.get("interface")) != (kind, interface):
            self.made[port] = {"type": kind, "interface": interface}
            self._save()

    def settings(self, port: str) -> PortSettings | None:
        """Return how a workload was set up; None when that is not known."""
        return PortSettings.from_json(self.made.get(port, {}).get("settings"))

    def set_up(self, port: str, settings: PortSettings | None) -> None:
        """Remember how a workload is set up; None: it is not, as it has just been made."""
        if self.settings(port) == settings:
            return
        made = {key: value for key, value in self.made[port].items() if key != "settings"}
        self.made[port] = {**made, "settings": settings.to_json()} if settings else made
        self._save()

    def bind_to_cluster(self, cluster_id: str, attached: Collection[str]) -> None:
        """Remember the cluster. Raises `Refused` when it is another one, and does not have all that is here attached.

        A database that was made anew may know of no attachment; that must not unplug every workload.
        """
        unknown = sorted(self.made.keys() - set(attached))
        if unknown and self.cluster_id and cluster_id != self.cluster_id:
            names = ", ".join(unknown)
            raise Refused(
                f"the databases were made anew, and do not have these workloads attached here: {names}",
                code="other_cluster",
                subject=unknown[0],
                evidence="they are left as they are, and so are all others of this host",
                hint=f"`ovenbird backup restore FILE`, or attach them again; to unplug them, delete {self.path}",
            )
        if self.cluster_id != cluster_id:
            self.cluster_id = cluster_id
            self._save()

    def remove(self, port: str) -> None:
        """Forget, after everything is undone."""
        if self.made.pop(port, None) is not None:
            self._save()

    def _save(self) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        half = self.path.with_suffix(".new")
        with half.open("w", encoding="utf-8") as file:
            json.dump({"cluster_id": self.cluster_id, "made": self.made}, file, indent=1, sort_keys=True)
            file.flush()
            os.fsync(file.fileno())
        half.rename(self.path)
