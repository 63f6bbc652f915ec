"""A planned leadership transfer away from a host. This is not a failure, but writes may pause briefly."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.fault import Fault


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
