"""When gateways lose each other, all peers, or the central hosts, exactly one answers for each router."""

import time

import pytest
from tests.lab.cluster.gateways.failover_support import PORTS, outages_ms, traffic
from tests.lab.cluster.gateways.gateway_health_support import HOLD_DOWN_S, answers
from tests.lab.cluster.site import CENTRALS, FULL, OUTSIDE, R1, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird.model.cluster import GatewaySettings
from ovenbird_lab.lab.faults import Partition, PowerOff, Stop

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

OUTAGE_LIMIT_MS = 3000
"""Several times the measured outage (docs/explanation/failover.md), to allow for a slow and busy machine."""


def members(site: RunningCluster, router: str) -> set[str]:
    """Return the gateways of a router's group in NB."""
    routers = site.api.get("/v1/gateways")["routers"]
    return {name for one in routers if one["name"] == router for name in one["order"]}


def one_answers(site: RunningCluster, address: str) -> bool:
    """Assert for 3 s that exactly one gateway answers ARP."""
    sent, received = answers(site, address)
    assert 1 < received <= sent, f"{received} answers to {sent} requests"
    return True


def reasons(site: RunningCluster, rule: str) -> list[str]:
    return [one["message"] for one in site.status()["reasons"] if one["rule"] == rule]


def test_each_router_keeps_one_of_two_partitioned_gateways(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    assert members(site, "r1") == {active, standby}
    fault = Partition(lab=site.lab, nodes=(active,), peers=(standby,), plane="data")
    with traffic(site) as load:
        fault_ns = time.time_ns()
        fault.inject()
        fault.verify_injected()
        eventually_sync(lambda: standby not in members(site, "r1"), within_s=10)
        eventually_sync(lambda: site.bound_to(PORTS["r1"]) == active, within_s=5)
        eventually_sync(lambda: one_answers(site, R1), within_s=20)
        assert any(active in one and standby in one for one in reasons(site, "gateway.apart"))
        outages = outages_ms(load.stop()[0], fault_ns, time.time_ns())
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(outage < OUTAGE_LIMIT_MS for outage in outages.values()), outages
    healed_s = time.monotonic()
    fault.heal()
    with traffic(site) as load:
        healed_ns = time.time_ns()
        eventually_sync(lambda: members(site, "r1") == {active, standby}, within_s=40)
        together_s = time.monotonic() - healed_s
        assert HOLD_DOWN_S <= together_s < GatewaySettings().hold_down_s, (
            "the configured hold-down applies, not the default"
        )
        outages = outages_ms(load.stop()[0], healed_ns, time.time_ns())
    assert all(outage < OUTAGE_LIMIT_MS for outage in outages.values()), outages
    assert site.bound_to(PORTS["r1"]) == active
    changes = site.api.get("/v1/gateways/history", query={"router": "r1"})["changes"]
    causes = {change["cause"] for change in changes if change["at_ms"] * 1_000_000 >= fault_ns}
    # While both gateways claimed it, the router moved back and forth, which is partly recorded as preemption.
    assert causes <= {"partition", "preempted", "failover"}


def test_remaining_gateway_gets_the_traffic_even_if_the_other_has_claimed_last(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    site.controller(active, "debug/pause")  # as when it postpones its claim
    try:
        Partition(lab=site.lab, nodes=(active,), peers=(standby,), plane="data").inject()
        eventually_sync(lambda: standby not in members(site, "r1"), within_s=10)
        eventually_sync(
            lambda: site.bound_to(PORTS["r1"]) == active and ping(site.workload("vm1"), OUTSIDE), within_s=3
        )
    finally:
        site.controller(active, "debug/resume")
        site.controller(active, "inc-engine/recompute")


def test_isolated_gateway_stops_answering_even_if_its_ovn_controller_hangs(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    Stop(lab=site.lab, node=active, daemon="ovn-controller").inject()
    Partition(lab=site.lab, nodes=(active,)).inject()
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=15)
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
    eventually_sync(lambda: "priority=65000" in site.lab.node(active).run(FLOWS).stdout, within_s=10)
    eventually_sync(lambda: one_answers(site, R1), within_s=20)


FLOWS = ["ovs-ofctl", "dump-flows", "br-ext"]


def test_gateways_fail_over_without_the_central_hosts(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    assert site.status()["autonomy"]["works_without_central"] is True
    assert "failover works without the central hosts: yes" in site.cli("status").out
    faults = [PowerOff(lab=site.lab, node=name) for name in CENTRALS]
    for fault in faults:
        fault.inject()
    for name in (active, standby):
        eventually_sync(lambda name=name: "ovnsb_copy" in remote(site, name), within_s=30)
        eventually_sync(lambda name=name: site.controller(name, "connection-status") == "connected", within_s=10)
    with traffic(site) as load:
        fault_ns = time.time_ns()
        gateway = PowerOff(lab=site.lab, node=active)
        gateway.inject()
        eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
        outages = outages_ms(load.stop()[0], fault_ns, time.time_ns())
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(0 < outage < OUTAGE_LIMIT_MS for outage in outages.values()), outages
    for fault in faults:
        fault.heal()
    # The other two can have a majority before this one serves.
    eventually_sync(
        lambda: site.central().run(["ovn-sbctl", "--no-leader-only", "--timeout=5", "show"]).ok, within_s=60
    )
    eventually_sync(lambda: "ovnsb_copy" not in remote(site, standby), within_s=60)
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=30)
    gateway.heal()


def remote(site: RunningCluster, name: str) -> str:
    """Return the SB remote of a gateway's ovn-controller."""
    return str(site.vswitch(name, "Open_vSwitch", "external_ids")[0]["external_ids"]["ovn-remote"])
