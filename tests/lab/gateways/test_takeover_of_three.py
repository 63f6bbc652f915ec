"""With three gateways, the router of a dead uplink goes to the one that has prepared its takeover."""

import pytest
from tests.lab.cluster.site import RunningCluster
from tests.lab.gateways.takeover_site import LAB_FILE, during, forwards, move_to, prepare
from tests.lab.gateways.takeover_support import computing, copies, events
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.host.gateways.takeover.standby import PREPARED
from ovenbird_lab.lab.faults import LinkDown
from ovenbird_lab.lab.lab import Lab

THREE = LAB_FILE + "  - {name: g3, roles: [gateway]}\n"
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(THREE, prepare=prepare))]


def order(site: RunningCluster) -> list[str]:
    rows = sorted(site.sb("HA_Chassis", "external_ids", "priority"), key=lambda row: -row["priority"])
    return [row["external_ids"]["chassis-name"] for row in rows]


def put_last(site: RunningCluster, gateway: str) -> None:
    with during(LinkDown(lab=site.lab, node=gateway, interface="eth1")):
        eventually_sync(lambda: order(site)[-1] == gateway, within_s=10)
    await_healthy(site.lab)


def await_ready(site: RunningCluster, standby: str) -> None:
    eventually_sync(
        lambda: [each["ports"] for each in events(site.lab.node(standby), PREPARED)[-1:]] == [1], within_s=10
    )


@pytest.fixture
def site(shared_lab: Lab) -> RunningCluster:
    """The router prefers g1, but is on g2. Its standby is g3, which has copied the flows of g2."""
    site = RunningCluster(shared_lab)
    await_healthy(site.lab)
    for gateway in ("g3", "g2", "g1"):
        move_to(site, gateway)
    put_last(site, "g1")
    assert order(site) == ["g2", "g3", "g1"]
    await_ready(site, "g3")
    return site


def assert_g3_takes_over_from(site: RunningCluster, gateway: str) -> None:
    standby = site.lab.node("g3")
    eventually_sync(lambda: forwards(site), within_s=10)
    with computing(standby), during(LinkDown(lab=site.lab, node=gateway, interface="eth1")):
        eventually_sync(lambda: copies(standby), within_s=3)
        eventually_sync(lambda: forwards(site), within_s=2)


def test_first_standby_takes_over_although_the_router_prefers_another(site: RunningCluster) -> None:
    assert_g3_takes_over_from(site, "g2")


def test_flows_that_a_former_gateway_has_given_are_used(site: RunningCluster) -> None:
    move_to(site, "g1")
    put_last(site, "g2")
    await_ready(site, "g3")
    assert_g3_takes_over_from(site, "g1")
