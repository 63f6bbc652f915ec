"""A rebalance of routers over the gateways. This is not a failure, but a drill can measure its impact."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.fault import Act


@dataclass(kw_only=True)
class Rebalance(Act):
    """Rebalance the routers over the gateways; needs no healing."""

    kind: ClassVar[str] = "rebalance"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str
    """Any gateway; the rebalance involves all of them."""

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return "rebalance of all routers"

    def available(self) -> str | None:
        """Refuse if no router would move."""
        try:
            moves = self._client.post("/v1/gateways/rebalance", {"dry_run": True})["moves"]
        except OvenbirdError as error:
            return error.message
        return None if moves else "the routers are already balanced"

    def act(self) -> None:
        """Request the rebalance."""
        self._client.post("/v1/gateways/rebalance", {})

    def took_effect(self) -> bool:
        """Return whether every router is active on its highest-priority gateway and no further move is planned."""
        response: dict[str, Any] = self._client.get("/v1/gateways")
        moved = all(one["active"] == one["order"][0] for one in response["routers"])
        return moved and not self._client.post("/v1/gateways/rebalance", {"dry_run": True})["moves"]

    @property
    def _client(self) -> Client:
        return Client(self.lab.central_sockets())
