"""Which failovers need the central hosts, as `status` and `check` report them."""

import pytest
from tests.core.gateways.control_room import ControlRoom, declared_router

from ovenbird.plan.status.impact.autonomy import central_dependencies
from ovenbird.plan.workloads.inventory import GatewayPort, WorkloadInventory

UNMANAGED = GatewayPort(port="cr-lrp", router="neutron-1", host="g2", physnet="ext")


@pytest.mark.parametrize(
    ("mode", "hosts", "foreign", "expected"),
    [
        ("active-standby", ["n1"], (), {}),
        ("active-standby", ["n1", "g1"], (), {"workloads": ("g1",)}),
        ("active-standby", ["g1"], (), {"workloads": ("g1",), "pair": ("g1", "g2")}),
        ("active-standby", ["n1"], (UNMANAGED,), {"foreign_ports": ("g2",)}),
        ("gateway-router", ["n1"], (), {"gateway_routers": ("g1", "g2")}),
    ],
)
def test_each_cause_is_reported_with_its_gateways(mode, hosts, foreign, expected):
    snapshot = ControlRoom(declared_router("r", mode=mode)).snapshot()
    running = WorkloadInventory(by_host=dict.fromkeys(hosts, ()), gateway_ports=foreign)
    dependencies = central_dependencies(snapshot.cluster, snapshot.ports, running)
    assert {dependency.cause: dependency.gateways for dependency in dependencies} == expected
