"""While no controller is active, a recovering gateway preempts as in stock OVN, and takes over other routers."""

import pytest
from tests.lab.cluster.site import CENTRALS, FULL, GATEWAYS, OUTSIDE, R1, ROUTERS, RunningCluster, ping, quiet
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Fault, PowerOff

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]


def power_off(site: RunningCluster, *nodes: str) -> list[Fault]:
    faults: list[Fault] = [PowerOff(lab=site.lab, node=node) for node in nodes]
    for fault in faults:
        fault.inject()
    return faults


def on_copy(site: RunningCluster, gateway: str) -> bool:
    """Return whether this gateway's ovn-controller uses the local copy of SB."""
    (row,) = quiet(lambda: site.vswitch(gateway, "Open_vSwitch", "external_ids"))
    return str(row["external_ids"].get("ovn-remote", "")).startswith("unix:")


def test_failover_and_preemption_work_without_the_central_hosts(
    breakable: RunningCluster,
) -> None:
    site = breakable
    lost = site.active("r1")
    (other,) = (name for name in GATEWAYS if name != lost)
    others_own = next(router for router in ROUTERS if site.active(router) == other)
    mac, others_mac = (site.api.get(f"/v1/objects/Router/{name}")["assigned"]["mac"] for name in ("r1", others_own))

    def is_active_on(gateway: str, address: str) -> bool:
        return ping(site.outside, R1) and ping(site.workload("vm1"), OUTSIDE) and site.fdb(address) == f"x-{gateway}"

    centrals = power_off(site, *CENTRALS)
    eventually_sync(lambda: all(on_copy(site, gateway) for gateway in GATEWAYS), within_s=30)
    (first,) = power_off(site, lost)
    eventually_sync(lambda: is_active_on(other, mac), within_s=20)
    first.heal()
    eventually_sync(lambda: is_active_on(lost, mac), within_s=60)
    (second,) = power_off(site, other)
    eventually_sync(lambda: is_active_on(lost, others_mac), within_s=20)

    for each in (second, *centrals):
        each.heal()
    eventually_sync(lambda: is_active_on(other, others_mac), within_s=120)
    assert is_active_on(lost, mac)
