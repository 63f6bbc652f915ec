"""Moves and returns of gateways while some host is cut off from the central hosts, slow, or has just started."""

import time

import pytest
from tests.lab.cluster.gateways.failover_support import outages_ms, passed, traffic
from tests.lab.cluster.site import GATEWAYS, OUTSIDE, ping, quiet
from tests.lab.labs import or_skip
from tests.waiting import complete_lines, eventually_sync, stays_true

from ovenbird.controller.events import GATEWAY_HANDED_OVER
from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S
from ovenbird_lab.lab.faults import CpuQuota, Kill, NextHopCut, Partition, PowerOff
from ovenbird_lab.lab.node import start_agent

pytestmark = pytest.mark.lab

PLANNED_LIMIT_MS = 250.0
FAILBACK_DELAY_S = 5


def has_traffic(site):
    """vm1 is on n1, behind r1."""
    return ping(site.workload("vm1"), OUTSIDE) or ping(site.workload("vm1"), OUTSIDE)


def cut_off_n1(site):
    """Take the central hosts from n1. Its tunnels work."""
    fault = Partition(lab=site.lab, nodes=("n1",), plane="control")
    fault.inject()
    assert has_traffic(site)
    return fault


def uses_copy(site, gateway):
    (row,) = quiet(lambda: site.vswitch(gateway, "Open_vSwitch", "external_ids"))
    return row["external_ids"].get("ovn-remote", "").startswith("unix:")


def without_central_host(site):
    PowerOff(lab=site.lab, node="c1").inject()
    eventually_sync(lambda: all(uses_copy(site, gateway) for gateway in GATEWAYS), within_s=30)


def test_drain_waits_for_a_host_that_has_lost_the_central_hosts(breakable):
    site, old = breakable, breakable.active("r1")
    fault = cut_off_n1(site)
    with site.undrained_afterwards(old):
        drained = site.cli("gateway", "drain", old)  # nothing is known about n1 yet
        assert f"{old} is NOT safe to switch off" in drained.out + drained.err
        stays_true(lambda: has_traffic(site) and site.active("r1") == old, for_s=15)
        eventually_sync(lambda: any("n1 cannot follow" in text for text in site.status()["warnings"]), within_s=10)
        refused = site.cli("gateway", "drain", old)
        assert (refused.status, "n1 cannot follow a move" in refused.err) == (3, True), refused.err
        fault.heal()
        eventually_sync(lambda: site.active("r1") not in ("", old) and has_traffic(site), within_s=40)


def test_drain_does_not_wait_for_a_host_whose_agent_alone_is_down(breakable):
    site, old = breakable, breakable.active("r1")
    Kill(lab=site.lab, node="n1", daemon="agent").inject()
    eventually_sync(lambda: any(one["subject"] == "n1" for one in site.status()["reasons"]), within_s=30, every_s=1)
    with site.undrained_afterwards(old):
        done = site.cli("gateway", "drain", old, "--wait", "--timeout", "20")
        assert (done.status, site.active("r1") != old, has_traffic(site)) == (0, True, True), done.err


def test_gateway_that_boots_again_strands_no_host_without_the_central_hosts(breakable):
    site, old = breakable, breakable.active("r1")
    site.apply(
        site.cli("get", "router", "r1", "-o", "yaml").out.replace("failback_delay_s: 5", "failback_delay_s: 600")
    )
    try:
        cut_off_n1(site)
        power = PowerOff(lab=site.lab, node=old)
        power.inject()
        eventually_sync(lambda: site.active("r1") not in ("", old) and has_traffic(site), within_s=10)
        stays_true(lambda: has_traffic(site), for_s=HANDSHAKE_S)
        power.heal()
        eventually_sync(lambda: site.active("r1") == old and has_traffic(site), within_s=20)
        stays_true(lambda: has_traffic(site), for_s=HANDSHAKE_S)
    finally:
        site.apply(site.cli("get", "router", "r1", "-o", "yaml").out.replace("_s: 600", f"_s: {FAILBACK_DELAY_S}"))


def test_agent_that_starts_without_the_databases_still_probes_its_next_hops(breakable):
    site, old = breakable, breakable.active("r1")
    node = site.lab.node(old)
    without_central_host(site)
    Kill(lab=site.lab, node=old, daemon="agent").inject()
    eventually_sync(lambda: node.agent is None, within_s=10)
    start_agent(node)
    NextHopCut(lab=site.lab, node=old).inject()
    assert not ping(site.workload("vm1"), OUTSIDE)
    eventually_sync(lambda: has_traffic(site), within_s=10)


def test_gateway_whose_tunnels_return_without_the_databases_costs_no_more_than_a_bfd_handshake(breakable):
    """It preempts, as in stock OVN, whose sessions come up one at a time within a second."""
    site, old = breakable, breakable.active("r1")
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    without_central_host(site)
    with traffic(site) as load:
        cut = Partition(lab=site.lab, nodes=(old,), plane="data")
        cut.inject()
        eventually_sync(lambda: site.fdb(mac) != f"x-{old}", within_s=10)
        passed(load, time.time_ns(), packets=200)
        start_ns = time.time_ns()
        cut.heal()
        eventually_sync(lambda: site.fdb(mac) == f"x-{old}", within_s=10)
        passed(load, time.time_ns(), packets=200)
        end_ns, (records, _) = time.time_ns(), load.stop()
    gaps_ms = outages_ms(records, start_ns, end_ns)
    print(gaps_ms)  # noqa: T201 - `pytest -rP` shows it
    assert max(gaps_ms.values()) < 2000


@pytest.fixture(scope="module")
def many_routers(whole):
    """Enough routers for a recompute to take seconds on a hundredth of a CPU."""
    names = [f"more{number}" for number in range(30)]
    router = "{{kind: Router, name: {}, spec: {{external: {{network: public}}}}}}"
    whole.apply("\n---\n".join(map(router.format, names)))
    whole.settled()
    yield
    whole.delete(*(("Router", name) for name in names))


@pytest.mark.usefixtures("many_routers")
@pytest.mark.parametrize("slow", ["sender", "new gateway", "old gateway"])
def test_planned_move_takes_longer_and_loses_nothing_if_a_host_is_slow(breakable, slow):
    site, old, new = breakable, breakable.active("r1"), breakable.standby("r1")
    log = site.lab.node("c1").logs()["agent"]
    logged = len(complete_lines(log))
    node = {"sender": "n1", "new gateway": new, "old gateway": old}[slow]
    quota = or_skip(CpuQuota(lab=site.lab, node=node, daemon="ovn-controller", percent=1))

    def handovers():
        return [line for line in complete_lines(log)[logged:] if GATEWAY_HANDED_OVER in line]

    try:
        with traffic(site) as load:
            quota.inject()
            start_ns = time.time_ns()
            assert site.cli("gateway", "move", "r1", "--to", new, "--wait", "--timeout", "50").status == 0
            eventually_sync(handovers, within_s=30)
            passed(load, time.time_ns(), packets=120)
            end_ns, (records, _) = time.time_ns(), load.stop()
        gaps_ms = outages_ms(records, start_ns, end_ns)
        print(gaps_ms, handovers())  # noqa: T201
        assert max(gaps_ms.values()) < PLANNED_LIMIT_MS
    finally:
        quota.heal()
        site.cli("gateway", "move", "r1", "--to", old, "--wait", "--force")
