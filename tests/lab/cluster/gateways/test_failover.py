"""When a router's active gateway fails, traffic moves to the standby, which announces the addresses."""

import time

import pytest
from tests.lab.cluster.gateway_watch import GatewayWatch
from tests.lab.cluster.gateways.failover_support import PORTS, STREAMS, flows, outages_ms, traffic
from tests.lab.cluster.site import (
    FLOATING,
    OUTSIDE,
    VLAN,
    Capture,
    RunningCluster,
    ping,
    seconds_of,
)
from tests.waiting import eventually, eventually_sync

from ovenbird_lab.lab.faults import Fault, Kill, LinkDown, PowerOff

pytestmark = pytest.mark.lab

ANNOUNCED_WITHIN_S = 5.0
"""ovn-controller announces 1 s after it claims a port, and BFD detection comes before that."""


def fail(site: RunningCluster, fault: Fault, *, router: str = "r1", active: str, standby: str) -> int:
    """Inject a fault on the active gateway, wait until the standby is active, and return the time of the fault."""
    fault_ns = time.time_ns()
    fault.inject()
    fault.verify_injected()
    eventually_sync(lambda: site.bound_to(PORTS[router]) == standby != active, within_s=15, every_s=0.02)
    return fault_ns


def since(moment_ns: int, seen: Capture, *words: str) -> list[str]:
    return [line for line in seen.matching(*words) if seconds_of(line) > moment_ns / 1e9]


async def test_failover_when_vswitchd_is_killed(breakable: RunningCluster) -> None:
    site, limit_ms = breakable, breakable.outage_limit_ms()
    active, standby = site.active("r1"), site.standby("r1")
    victim = site.lab.node(active).daemon("vswitchd")
    sockets = site.southbound_remotes()
    # The daemon is back within a second. Polling could miss the failover, but the watch cannot.
    async with GatewayWatch(sockets, PORTS["r1"]) as watch:
        with traffic(site) as load:
            fault = Kill(lab=site.lab, node=active, daemon="vswitchd")
            fault_ns = time.time_ns()
            fault.inject()
            fault.verify_injected()
            await eventually(lambda: standby in {claim.chassis for claim in watch.history}, within_s=15)
            await eventually(lambda: watch.chassis == active, within_s=30)
            await eventually(lambda: flows(site, STREAMS["r1"][0]), within_s=10)
            end_ns = time.time_ns()
            outages = outages_ms(load.stop()[0], fault_ns, end_ns)
    assert site.lab.node(active).daemon("vswitchd") != victim
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(0 < outage < limit_ms for outage in outages.values()), (outages, limit_ms)


@pytest.mark.ci
def test_failover_when_the_tunnel_network_is_lost(breakable: RunningCluster) -> None:
    site, limit_ms = breakable, breakable.outage_limit_ms()
    active, standby = site.active("r1"), site.standby("r1")
    with traffic(site) as load:
        fault_ns = fail(site, LinkDown(lab=site.lab, node=active, interface="eth0"), active=active, standby=standby)
        eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
        end_ns = time.time_ns()
        outages = outages_ms(load.stop()[0], fault_ns, end_ns)
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(0 < outage < limit_ms for outage in outages.values()), (outages, limit_ms)


@pytest.mark.parametrize(("router", "tag"), [("r1", ""), ("tenant", f"vlan {VLAN},")])
def test_standby_takes_over_and_announces_after_a_power_loss(breakable: RunningCluster, router: str, tag: str) -> None:
    site, limit_ms = breakable, breakable.outage_limit_ms()
    active, standby = site.active(router), site.standby(router)
    assigned = site.api.get(f"/v1/objects/Router/{router}")["assigned"]
    mac = assigned["mac"]
    assert site.fdb(mac) == f"x-{active}"
    # The router's own address, and a floating IP on its gateway.
    addresses = [assigned["address"], *([FLOATING] if router == "r1" else [])]
    with traffic(site, router) as load, site.capture("outside", "eth0", "arp or (vlan and arp)") as seen:
        fault_ns = fail(site, PowerOff(lab=site.lab, node=active), router=router, active=active, standby=standby)
        delays_s = {}
        for address in addresses:
            words = (f"^[0-9.]+ {mac} > ff:ff:ff:ff:ff:ff", tag, f"Request who-has {address} tell {address}")
            # The failed gateway may have sent its once-a-minute announcement just before the fault.
            first = eventually_sync(lambda words=words: since(fault_ns, seen, *words), within_s=ANNOUNCED_WITHIN_S)[0]
            delays_s[address] = seconds_of(first) - fault_ns / 1e9
            assert ("vlan" in first) == bool(tag)
        assert site.fdb(mac) == f"x-{standby}"
        eventually_sync(lambda: flows(site, STREAMS[router][0]), within_s=10)
        end_ns = time.time_ns()
        outages = outages_ms(load.stop()[0], fault_ns, end_ns)
    print("first_announcement_s", delays_s)  # noqa: T201 - `pytest -rP` shows it
    print("outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert all(0 < delay < ANNOUNCED_WITHIN_S for delay in delays_s.values()), delays_s
    assert all(0 < outage < limit_ms for outage in outages.values()), (outages, limit_ms)
    assert mac in site.outside.run(["ip", "neighbour", "show", addresses[0]]).stdout
