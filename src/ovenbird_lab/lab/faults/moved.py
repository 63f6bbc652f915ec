"""Databases whose leadership an operator moves away from a host: nothing breaks, but writes may wait for a moment."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.fault import Fault


@dataclass(kw_only=True)
class MoveLeader(Fault):
    """`ovenbird move-leader`; another host keeps them."""

    kind: ClassVar[str] = "move-leader"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return one line for people."""
        return f"the databases are moved away from {self.node}"

    def available(self) -> str | None:
        """Say no when it leads none, or no other host may take over."""
        try:
            steps = self._client.post("/v1/hosts/move-leader", {"host": self.node, "dry_run": True})["steps"]
        except OvenbirdError as error:
            return error.message
        return None if steps else "it leads no database"

    def act(self) -> None:
        """Move them; returns when another host has them."""
        self._client.post("/v1/hosts/move-leader", {"host": self.node})

    def took_effect(self) -> bool:
        """Whether another host leads every database."""
        leaders = {one.get("leader") for one in self._client.get("/v1/status")["databases"].values()}
        return self.node not in leaders and None not in leaders

    def undo(self) -> None:
        """Leave them where they are."""

    @property
    def _client(self) -> Client:
        return Client(self.lab.central_sockets())
