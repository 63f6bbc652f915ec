"""A standby forwards before its ovn-controller has computed anything, and never with flows that are outdated."""

from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import OUTSIDE, RunningCluster, ping
from tests.lab.gateways.takeover_site import BALANCER, DELETED, LAB_FILE, during, forwards, move_to, prepare
from tests.lab.gateways.takeover_support import computing, copies, events, has_nothing_of_ours, northd_paused, own_flows
from tests.lab.guest_events import shell
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync, stays_true

from ovenbird.host.gateways.takeover.messages import LIFETIME_S
from ovenbird.host.gateways.takeover.standby import COMMITTED, POLL_S, PREPARED, SECOND_COPY_S
from ovenbird_lab.lab.faults import Kill, LinkDown, Partition, PowerOff, Stop, heal
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE, prepare=prepare))]


def await_prepared(standby: Node, ports: int = 1, *, since: int = 0) -> None:
    def is_prepared() -> bool:
        last = events(standby, PREPARED)[since:][-1:]
        return [(each["ports"], each["pending"]) for each in last] == [(ports, 1 - ports)]

    eventually_sync(is_prepared, within_s=10)


@pytest.fixture
def site(shared_lab: Lab) -> Iterator[RunningCluster]:
    site, standby = RunningCluster(shared_lab), shared_lab.node("g2")
    await_healthy(site.lab)
    move_to(site, "g2")
    reports = len(events(standby, PREPARED))
    move_to(site, "g1")
    await_prepared(standby, since=reports)
    eventually_sync(lambda: forwards(site), within_s=10)
    yield site
    heal(site.lab)
    site.lab.up()
    eventually_sync(lambda: has_nothing_of_ours(standby), within_s=10)


@pytest.mark.parametrize("fault", [pytest.param("power", marks=pytest.mark.ci), "uplink"])
def test_standby_forwards_while_its_ovn_controller_is_still_computing(site: RunningCluster, fault: str) -> None:
    standby = site.lab.node("g2")
    assert has_nothing_of_ours(standby)
    with computing(standby):
        if fault == "power":
            PowerOff(lab=site.lab, node="g1").inject()
        else:
            LinkDown(lab=site.lab, node="g1", interface="eth1").inject()
        eventually_sync(lambda: copies(standby), within_s=3)
        eventually_sync(lambda: forwards(site), within_s=2)
        refused = site.outside.run(["curl", "-sS", "--max-time", "2", f"http://{BALANCER}"])
        assert refused.status == 7, "the target has not answered"
    stays_true(lambda: forwards(site), for_s=2, every_s=0.05)
    assert has_nothing_of_ours(standby)


def priorities_in_sb(site: RunningCluster) -> dict[str, int]:
    return {
        row["external_ids"]["chassis-name"]: row["priority"]
        for row in site.sb("HA_Chassis", "external_ids", "priority")
    }


@pytest.mark.ci
def test_routers_leave_a_dead_uplink_before_ovn_northd_has_computed(site: RunningCluster) -> None:
    active = site.lab.node("g1")
    yields = events(active, "uplink.yielded")
    with northd_paused(site.lab.node("c1")):
        LinkDown(lab=site.lab, node="g1", interface="eth1").inject()
        eventually_sync(lambda: priorities_in_sb(site) == {"g1": 90, "g2": 100}, within_s=2)
        eventually_sync(lambda: forwards(site), within_s=2)
    stays_true(lambda: forwards(site), for_s=2, every_s=0.05)
    assert events(active, "uplink.yielded") == yields


def test_ovn_northd_corrects_a_priority_that_has_reached_sb_too_late(site: RunningCluster) -> None:
    before = priorities_in_sb(site)
    row = "$(ovn-sbctl --bare --columns=_uuid find HA_Chassis external_ids:chassis-name=g2)"
    shell(site.lab.node("c1"), f"ovn-sbctl set HA_Chassis {row} priority=1")
    eventually_sync(lambda: priorities_in_sb(site) == before, within_s=2)


def test_flows_are_deleted_when_bfd_returns_before_ovn_controller_has_noticed(site: RunningCluster) -> None:
    standby = site.lab.node("g2")
    with during(Stop(lab=site.lab, node="c1", daemon="agent")), computing(standby):
        with during(Partition(lab=site.lab, nodes=("g1",), peers=("g2",))):
            eventually_sync(lambda: copies(standby), within_s=3)
        eventually_sync(lambda: has_nothing_of_ours(standby), within_s=2)
    eventually_sync(lambda: forwards(site), within_s=5)


def test_standby_commits_nothing_if_it_is_put_ahead_of_a_gateway_that_works(site: RunningCluster) -> None:
    standby, central = site.lab.node("g2"), site.lab.node("c1")
    row = "$(ovn-nbctl --bare --columns=_uuid find HA_Chassis chassis_name=g2)"
    with during(Stop(lab=site.lab, node="c1", daemon="agent")), computing(standby):
        shell(central, f"ovn-nbctl --wait=sb set HA_Chassis {row} priority=200")
        stays_true(lambda: has_nothing_of_ours(standby), for_s=2)
        shell(central, f"ovn-nbctl --wait=sb set HA_Chassis {row} priority=90")


def test_standby_that_loses_all_tunnels_commits_nothing(site: RunningCluster) -> None:
    standby = site.lab.node("g2")
    before = events(standby, COMMITTED)
    with computing(standby), during(Partition(lab=site.lab, nodes=("g2",))):
        stays_true(lambda: events(standby, COMMITTED) == before, for_s=3)


def test_next_agent_deletes_the_flows_and_groups_of_one_that_has_died(site: RunningCluster) -> None:
    standby = site.lab.node("g2")
    with computing(standby):
        PowerOff(lab=site.lab, node="g1").inject()
        assert any("group(" in flow.actions for flow in eventually_sync(lambda: copies(standby), within_s=3))
        crash = Kill(lab=site.lab, node="g2", daemon="agent")
        crash.inject()
    stays_true(lambda: forwards(site) and copies(standby), for_s=2)
    crash.heal()
    eventually_sync(lambda: has_nothing_of_ours(standby), within_s=4)
    assert forwards(site)


def test_flows_last_from_the_commit_of_an_old_bundle_and_expire_without_the_agent(site: RunningCluster) -> None:
    standby = site.lab.node("g2")
    stays_true(lambda: has_nothing_of_ours(standby), for_s=SECOND_COPY_S + 2 * POLL_S + LIFETIME_S, every_s=5)
    with computing(standby):
        PowerOff(lab=site.lab, node="g1").inject()
        eventually_sync(lambda: copies(standby), within_s=3)
        crash = Kill(lab=site.lab, node="g2", daemon="agent")
        crash.inject()
        stays_true(lambda: forwards(site), for_s=LIFETIME_S / 3, every_s=1)
        eventually_sync(lambda: not own_flows(standby), within_s=LIFETIME_S, every_s=1)
    crash.heal()


def test_floating_ip_that_the_active_gateway_has_kept_after_its_deletion_is_not_revived(site: RunningCluster) -> None:
    active, standby = site.lab.node("g1"), site.lab.node("g2")
    reports = len(events(standby, PREPARED))
    site.apply(f"{{kind: FloatingIP, name: gone, spec: {{network: ext, port: client, address: {DELETED}}}}}")
    await_prepared(standby, since=reports)
    assert ping(site.outside, DELETED)
    with computing(active):
        site.delete(("FloatingIP", "gone"))
        await_prepared(standby, 0)
        stays_true(lambda: events(standby, PREPARED)[-1]["ports"] == 0, for_s=2 * POLL_S)
        with computing(standby), during(Partition(lab=site.lab, nodes=("g1",), peers=("g2",))):
            stays_true(lambda: has_nothing_of_ours(standby), for_s=2)


def test_route_that_the_standby_has_kept_after_its_deletion_is_not_revived(site: RunningCluster) -> None:
    standby, central = site.lab.node("g2"), site.lab.node("c1")
    reports = len(events(standby, PREPARED))
    shell(central, f"ovn-nbctl --wait=hv lr-route-add r 192.0.2.0/24 {OUTSIDE}")
    await_prepared(standby, since=reports)
    with computing(standby):
        shell(central, "ovn-nbctl --wait=sb lr-route-del r 192.0.2.0/24")
        eventually_sync(lambda: events(standby, PREPARED)[-1]["left_to_ovn"], within_s=3 * POLL_S)
        with during(Partition(lab=site.lab, nodes=("g1",), peers=("g2",))):
            stays_true(lambda: has_nothing_of_ours(standby), for_s=2)


def test_new_port_leaves_the_takeover_prepared(site: RunningCluster) -> None:
    standby = site.lab.node("g2")
    with computing(standby):
        site.apply("{kind: Port, name: another, spec: {network: net}}")
        eventually_sync(lambda: "another" in shell(site.lab.node("c1"), "ovn-sbctl lflow-list"), within_s=5)
        PowerOff(lab=site.lab, node="g1").inject()
        eventually_sync(lambda: copies(standby), within_s=3)


def test_bundles_of_a_former_ovn_controller_are_replaced(site: RunningCluster) -> None:
    standby = site.lab.node("g2")
    reports = len(events(standby, PREPARED))
    Kill(lab=site.lab, node="g2", daemon="ovn-controller").inject()
    await_prepared(standby, since=reports)
