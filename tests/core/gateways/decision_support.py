"""What `test_decision.py` shares with other tests."""

from tests.core.gateways.control_room import (
    ControlRoom,
    declared_router,
    foreign_port,
    gateway_list,
)

from ovenbird.model.reports.facts import BfdReport, CheckResult, GatewayHealthReport, State
from ovenbird.model.reports.loss import Loss, LossReport
from ovenbird.plan.gateways.requirements import UPLINK

TWO, THREE = ("g1", "g2"), ("g1", "g2", "g3")


def room_with(kind, gateways=TWO, **settings):
    """Return a cluster in which the router r has been on g1 for a while."""
    if kind == "foreign":
        room = ControlRoom(foreign=[foreign_port("r", gateway_list("list", gateways))], gateways=gateways)
    else:
        room = ControlRoom(declared_router("r", **settings), gateways=gateways)
    room.run(100)
    assert (room.order("r"), room.promotions, room.events, room.writes) == (gateways, [], [], 0)
    return room


def losing(percent):
    """Return the report of a gateway whose tunnels lose this much."""
    loss = Loss(percent, 0.9 * percent, 1.1 * percent)
    checks = {"ext": {UPLINK: CheckResult(State.OK)}}
    return {"fitness": GatewayHealthReport(physnets=checks, loss=LossReport(tunnels=loss))}


def seeing(**sessions):
    return {"bfd": tuple(BfdReport(chassis=peer, state="up" if is_up else "down") for peer, is_up in sessions.items())}
