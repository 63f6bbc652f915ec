"""JSON for gateways, router moves, and the gateway ports of routers that other systems created."""

import time

from ovenbird.api.gateways.schemas import ForeignRouters, Gateways, Moves
from ovenbird.controller.gateways.operations import GatewayOverview, MovePlan
from ovenbird.controller.gateways.view import active_since
from ovenbird.model.replies import RouterMove
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.workloads.inventory import WorkloadInventory


def gateways_json(view: GatewayOverview, running: WorkloadInventory) -> Gateways:
    """Return the response to `GET /v1/gateways`."""
    return {
        "at_s": round(time.time(), 3),
        "gateways": [
            {
                "name": name,
                "drained": name in view.gateways.drained,
                "unfit": any(name in router.avoided for router in view.routers),
                "good": view.is_healthy(name),
                "why": view.why(name),
                "carries": sorted(router.name for router in view.routers if router.active == name),
                "home_of": sorted(router.name for router in view.routers if router.preferred == name),
                "tunnel_loss_percent": view.loss_percent.get(name, {}).get(""),
                "uplink_loss_percent": {net: rate for net, rate in view.loss_percent.get(name, {}).items() if net},
            }
            for name in view.names
        ],
        "routers": [
            {
                "name": router.name,
                "mode": router.mode,
                "active": router.active,
                "home": router.preferred,
                "order": list(router.order),
                "failback": router.failback.value,
                **active_since(view.latest, router.name, router.active),
            }
            for router in view.routers
        ],
        **foreign_routers(running),
    }


def moves_json(plan: MovePlan) -> Moves:
    """Return the routers that move now, and those that move later."""
    return {
        "moves": [_move_json(move) for move in plan.moves],
        "later": [{**_move_json(later.move), "after_s": later.after_s} for later in plan.later],
    }


def _move_json(move: Move) -> RouterMove:
    return {"router": move.router, "from": move.before, "to": move.after}


def foreign_routers(running: WorkloadInventory, host: str | None = None) -> ForeignRouters:
    """Return all, or those that stay on a drained host. If SB is unreadable, return the last known and the reason."""
    ports = (
        running.gateway_ports
        if host is None
        else [each for each in running.gateway_ports_on(host) if not each.managed_as]
    )
    return {
        "foreign_routers": [
            {
                "name": each.router,
                "port": each.port,
                "active": each.host,
                "physnet": each.physnet,
                "managed_as": each.managed_as,
            }
            for each in ports
        ],
        "foreign_routers_unknown": running.unreadable,
    }
