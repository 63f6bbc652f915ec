"""The on-disk record of the resources that this host created for workloads, and of their settings.

A resource is recorded before it is created, so a crash never leaves an untracked one. Settings are recorded once they
are known to be applied.
"""

import json
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ovenbird.model.errors import Refused
from ovenbird.plan.objects.port_settings import PortSettings
from ovenbird.process.atomic_file import write_atomically


@dataclass(slots=True)
class Record:
    """The file and its content."""

    path: Path
    made: dict[str, dict[str, Any]] = field(default_factory=dict)
    """Port -> {type, interface, settings}. Older versions stored no settings."""
    cluster_id: str = ""
    """The cluster ID of the Ovenbird database that the resources were created for."""

    @classmethod
    def load(cls, path: Path) -> Record:
        """Read the file. A missing file gives an empty record."""
        try:
            content = json.loads(path.read_text())
            return cls(path, content["made"], content["cluster_id"])
        except FileNotFoundError:
            return cls(path)

    def add(self, port: str, kind: str, interface: str) -> None:
        """Record a resource before it is created."""
        made = self.made.get(port, {})
        if (made.get("type"), made.get("interface")) != (kind, interface):
            self.made[port] = {"type": kind, "interface": interface}
            self._save()

    def settings(self, port: str) -> PortSettings | None:
        """Return the settings that were applied to a workload, or None if unknown."""
        return PortSettings.from_json(self.made.get(port, {}).get("settings"))

    def set_up(self, port: str, settings: PortSettings | None) -> None:
        """Record a workload's applied settings; None means that it was just created and is not configured."""
        if self.settings(port) == settings:
            return
        made = {key: value for key, value in self.made[port].items() if key != "settings"}
        self.made[port] = {**made, "settings": settings.to_json()} if settings else made
        self._save()

    def orphans(self, cluster_id: str, attached: Collection[str]) -> tuple[str, ...]:
        """Return the ports that were attached for another cluster ID and are not attached in this database."""
        is_recreated = self.cluster_id not in ("", cluster_id)
        return tuple(sorted(self.made.keys() - set(attached))) if is_recreated else ()

    def bind_to_cluster(self, cluster_id: str, attached: Collection[str]) -> None:
        """Record the cluster ID. Raises `Refused` if it changed and the new cluster lacks some local attachments.

        A recreated database may have no attachments at all, and that must not unplug every workload.
        """
        if unknown := self.orphans(cluster_id, attached):
            names = ", ".join(unknown)
            raise Refused(
                f"the databases were recreated and have no attachments for these workloads on this host: {names}",
                code="other_cluster",
                subject=unknown[0],
                evidence="all workloads on this host are left unchanged",
                hint=f"run `ovenbird backup restore FILE`, or attach them again; to unplug them, delete {self.path}",
            )
        if self.cluster_id != cluster_id:
            self.cluster_id = cluster_id
            self._save()

    def remove(self, port: str) -> None:
        """Delete a port's entry after its resources have been removed."""
        if self.made.pop(port, None) is not None:
            self._save()

    def _save(self) -> None:
        record = {"cluster_id": self.cluster_id, "made": self.made}
        write_atomically(self.path, json.dumps(record, indent=1, sort_keys=True))
