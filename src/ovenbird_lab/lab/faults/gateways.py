"""Drains and rebalances. They are not failures, but a drill can measure their impact on workloads."""

from dataclasses import dataclass
from typing import Any, ClassVar

from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.lab.faults.fault import Act, Fault


@dataclass(kw_only=True)
class Drain(Fault):
    """Drain a gateway; healing undrains it.

    It is recorded as a fault so that healing the lab also undrains a gateway that a killed drill left drained.
    """

    kind: ClassVar[str] = "drain"
    stored: ClassVar[tuple[str, ...]] = ("node",)
    node: str

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"drain of {self.node}"

    def available(self) -> str | None:
        """Refuse if the gateway is already drained or the API rejects a dry run of the drain."""
        try:
            if self._gateway()["drained"]:
                return "it is already drained"
            self._client.post("/v1/gateways/drain", {"node": self.node, "dry_run": True})
        except OvenbirdError as error:
            return error.message
        return None

    def act(self) -> None:
        """Drain the gateway."""
        self._client.post("/v1/gateways/drain", {"node": self.node})

    def took_effect(self) -> bool:
        """Return whether no router is active on the gateway."""
        return not self._gateway()["carries"]

    def undo(self) -> None:
        """Undrain the gateway."""
        self._client.post("/v1/gateways/undrain", {"node": self.node})

    @property
    def _client(self) -> Client:
        return Client(self.lab.central_sockets())

    def _gateway(self) -> dict[str, Any]:
        gateways = self._client.get("/v1/gateways")["gateways"]
        found: dict[str, Any] = next((one for one in gateways if one["name"] == self.node), {})
        return {"drained": False, "carries": [], **found}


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
