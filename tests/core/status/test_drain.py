"""What depends on a drained gateway, and how `gateway drain` words it."""

from dataclasses import replace

import pytest

from ovenbird.plan.gateways.values import Gateways, RouterState
from ovenbird.plan.status.impact.drain import Dependent, bfd_pair, dependents, is_safe
from ovenbird.plan.workloads.inventory import ExternalPort, GatewayPort, Kind, State, Workload, WorkloadInventory

ROUTER = RouterState(name="r1", order=("g1", "g2"), eligible=frozenset({"g1", "g2"}), preferred="g1", active="g1")
HEALTHY = Gateways(healthy_since_s={"g1": 0, "g2": 0})
FOLLOWING = ExternalPort(port="metal", host="g1", follows="r1", standbys=frozenset({"g2"}))
THEIRS = GatewayPort(port="cr", router="theirs", host="g1", physnet="ext")


def on_g1(*routers: RouterState, gateways: Gateways = HEALTHY, **running) -> list[Dependent]:
    return dependents("g1", routers, gateways, WorkloadInventory(**running), paired=(), manages_foreign=False)


def test_router_and_its_external_port_are_moving_only_if_another_gateway_is_healthy():
    assert [each.is_moving for each in on_g1(ROUTER, external_ports=(FOLLOWING,))] == [True, True]
    stuck = on_g1(ROUTER, gateways=replace(HEALTHY, drained=frozenset({"g2"})), external_ports=(FOLLOWING,))
    assert [each.is_moving for each in stuck] == [False, False]
    assert on_g1(replace(ROUTER, order=("g2", "g1"), active="g2")) == []


@pytest.mark.parametrize(
    ("running", "cause"),
    [
        ({"gateway_ports": (THEIRS,)}, "manage_foreign_routers"),
        ({"gateway_ports": (replace(THEIRS, is_pinned=True),)}, "options:chassis"),
        ({"gateway_ports": (replace(THEIRS, physnet=""),)}, "physical network"),
        ({"external_ports": (ExternalPort(port="metal", host="g1"),)}, "not linked"),
        ({"external_ports": (ExternalPort(port="bridged", host="g1", is_l2gateway=True),)}, "l2gateway-chassis"),
        ({"external_ports": (replace(FOLLOWING, standbys=frozenset()),)}, "no other healthy gateway"),
        ({"external_ports": (replace(FOLLOWING, is_in_step=False),)}, "overwritten"),
        ({"external_ports": (ExternalPort(port="metal", host="g2", only_peer="g1"),)}, "only BFD peer"),
        ({"by_host": {"g1": (Workload(port="vm", host="g1", kind=Kind.GUEST, state=State.ATTACHED),)}}, "workloads"),
    ],
)
def test_each_thing_that_stays_has_its_cause(running: dict, cause: str):
    (found,) = on_g1(**running)
    assert (cause in found.reason, found.is_moving, is_safe([found])) == (True, False, False)


def test_unreadable_sb_is_unknown_unless_something_is_known_to_stay():
    assert is_safe(on_g1()) is True
    assert is_safe(on_g1(unreadable="gone")) is None
    assert is_safe(on_g1(unreadable="gone", gateway_ports=(THEIRS,))) is False


def test_two_gateways_are_a_pair_only_without_a_third_peer_that_is_up():
    up = {"g1", "g2", "g3", "n1"}
    assert bfd_pair(("g1", "g2"), {"g2"}, up) == {"g1", "g2"}
    assert bfd_pair(("g1", "g2", "dead"), {"g2", "also-dead"}, up) == {"g1", "g2"}
    for gateways, senders in ((("g1", "g2"), {"g2", "n1"}), (("g1", "g2", "g3"), {"g2"}), (("g1", "g2"), set())):
        assert not bfd_pair(gateways, senders, up)
