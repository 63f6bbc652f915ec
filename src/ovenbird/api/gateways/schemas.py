"""Gateways and the routers on them."""

from typing import NotRequired

from ovenbird.api.http.replies import Body, DryRun, Query
from ovenbird.model.replies import ActiveSince, GatewayChange, Reply, RouterMove


class Drain(Body):
    """The gateway to drain."""

    node: str
    force: bool = False
    """Proceed even if a safety check refuses."""
    dry_run: DryRun = False


class Undrain(Body):
    """The gateway to return to service."""

    node: str
    dry_run: DryRun = False


class Move(Body):
    """A router and its new preferred gateway."""

    router: str
    to: str
    force: bool = False
    """Proceed even if a safety check refuses."""
    dry_run: DryRun = False


class HistoryFilter(Query):
    """The gateway changes to list."""

    router: str = ""
    """If omitted, all routers."""


class Gateway(Reply):
    """A gateway's health and routers."""

    name: str
    drained: bool
    unfit: bool
    """Whether it is unhealthy for any router."""
    good: bool | None
    """Whether it is healthy."""
    why: str
    carries: list[str]
    """The routers that are active on it."""
    home_of: list[str]
    """The routers that prefer it."""
    tunnel_loss_percent: float | None
    """The mean loss of full-size round trips through its tunnels."""
    uplink_loss_percent: dict[str, float]
    """By physical network, where it is measured."""


class RouterPlacement(ActiveSince):
    """A router's gateways. An active-active router has one entry per gateway port."""

    name: str
    mode: str
    active: str | None
    home: str
    """The preferred gateway."""
    order: list[str]
    failback: str


class ForeignRouter(Reply):
    """The gateway port of a router that another system created."""

    name: str
    port: str
    active: str
    physnet: str
    managed_as: str
    """Its name in `routers`, or "" if Ovenbird does not move it."""


class ForeignRouters(Reply):
    """The routers that other systems created."""

    foreign_routers: list[ForeignRouter]
    foreign_routers_unknown: str
    """Why SB cannot be read, or ""."""


class Gateways(ForeignRouters):
    """The gateways and routers."""

    at_s: float
    gateways: list[Gateway]
    routers: list[RouterPlacement]


class DelayedMove(RouterMove):
    """A move that happens once the target gateway has been healthy for `after_s` seconds."""

    after_s: float


class Moves(Reply):
    """The routers that move."""

    moves: list[RouterMove]
    later: list[DelayedMove]
    """The moves that happen once the target gateway has been healthy for `after_s` seconds."""


class Dependent(Reply):
    """Something that switching a drained gateway's host off would interrupt."""

    kind: str
    name: str
    """Empty unless it is a router, a port or a workload."""
    reason: str
    moving: bool
    """Whether the drain ends this dependency without further action."""


class SwitchOff(Reply):
    """What still depends on a host."""

    safe_to_switch_off: bool | None
    """True if nothing depends on the host, and null if only the kind `unknown` does.

    A dry run ignores the dependents that are moving.
    """
    dependents: list[Dependent]
    """What depends on the host now: see `ovenbird docs gateway-maintenance#what-stays-on-a-drained-gateway`."""


class Drained(Moves, ForeignRouters, SwitchOff):
    """The routers that move, and what still depends on the host."""


class GatewayHistory(Reply):
    """Changes of active gateway, newest first."""

    changes: list[GatewayChange]


class GatewayPriority(Reply):
    """A gateway in a router's HA chassis group."""

    chassis: str
    priority: int
    unfit: str
    """Why it is unhealthy for this router, or ""."""


class ConnectionReplication(Reply):
    """When a gateway port's connections are replicated. The counts are present only in the mode `continuous`."""

    mode: str
    standby: NotRequired[str]
    """The gateway that receives them; "" while there are no connections."""
    connections: NotRequired[int]
    replicated: NotRequired[int]
    lag_s: NotRequired[int | None]
    problem: NotRequired[str]


class GatewayPort(Reply):
    """A router's gateway port."""

    name: str
    address: str
    active: str | None
    since: str | None
    cause: str | None
    home: str
    """The preferred gateway."""
    gateways: list[GatewayPriority]
    connection_replication: ConnectionReplication
