"""Gateway failures that BFD cannot see: the uplink, the next hop, or ovn-controller. Verified with real traffic."""

import asyncio
import json
import time
from typing import Any

import pytest
from tests.lab.cluster.gateway_watch import GatewayWatch
from tests.lab.cluster.gateways.failover_support import PORTS, flows, outages_ms, traffic
from tests.lab.cluster.gateways.failover_support import STREAMS as THROUGH
from tests.lab.cluster.gateways.gateway_health_support import HOLD_DOWN_S, answers
from tests.lab.cluster.site import FULL, GATEWAYS, OUTSIDE, R1, RunningCluster, ping
from tests.waiting import complete_lines, eventually, eventually_sync

from ovenbird_lab.lab.faults import ClockJump, Fault, Kill, LinkDown, NextHopCut, Stop, UplinkLoss

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

MOVED_WITHIN_MS = 3000
REPAIRED_WITHIN_S = 3.0
FAILBACK_S = 5.0
"""As declared for the site's routers."""
STALL_S = 0.9
"""Longer than it takes to declare a next hop dead."""
BUSY_S = 2.0
"""An allowance for a busy test machine."""


def expect_shown(site: RunningCluster, gateway: str, what: str) -> None:
    def is_reported() -> bool:
        reasons = [one["message"] for one in site.status()["reasons"] if one["rule"] == "gateway.bad"]
        members = {one["chassis"]: one["unfit"] for one in site.router("r1")["gateways"]}
        return any(gateway in one and what in one for one in reasons) and what in members[gateway]

    eventually_sync(is_reported, within_s=5)
    assert what in site.cli("describe", "router", "r1").out


def test_killed_ovn_controller_is_restarted_and_nothing_moves(breakable: RunningCluster) -> None:
    site = breakable
    active = site.active("r1")
    killed_s = time.time()
    Kill(lab=site.lab, node=active, daemon="ovn-controller").inject()
    # Make a change that only the active gateway's ovn-controller can implement.
    address = "172.16.0.150"
    site.apply(f"kind: FloatingIP\nname: later\nspec: {{network: public, port: vm1, address: {address}}}\n")
    try:
        eventually_sync(lambda: ping(site.outside, address), within_s=REPAIRED_WITHIN_S + 10)
        took_s = time.time() - killed_s
    finally:
        site.delete(("FloatingIP", "later"))
    print("took_s", took_s)  # noqa: T201 - `pytest -rP` shows it
    assert took_s < 4 * REPAIRED_WITHIN_S, "far below the timeout for a gateway without a heartbeat"
    repaired = f"{active}: ovn-controller exited"

    def is_logged() -> bool:
        return any(each["text"].startswith(repaired) for each in site.api.get("/v1/events")["events"])

    eventually_sync(is_logged, within_s=10)
    assert site.bound_to(PORTS["r1"]) == active


def test_hung_ovn_controller_is_restarted_and_a_second_hang_causes_a_failover(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    hung = site.lab.node(active).daemon("ovn-controller")
    with traffic(site) as load:
        fault_ns = time.time_ns()
        Stop(lab=site.lab, node=active, daemon="ovn-controller").inject()
        # Make a change that only the active gateway's ovn-controller can implement.
        address = "172.16.0.150"  # vm1 has no other floating IP
        site.apply(f"kind: FloatingIP\nname: later\nspec: {{network: public, port: vm1, address: {address}}}\n")
        stopped_s = fault_ns / 1e9
        try:
            eventually_sync(lambda: ping(site.outside, address), within_s=REPAIRED_WITHIN_S + 10)
            took_s = time.time() - stopped_s
        finally:
            site.delete(("FloatingIP", "later"))
        outages = outages_ms(load.stop()[0], fault_ns, time.time_ns())
    print("took_s", took_s, "outages_ms", outages)  # noqa: T201 - `pytest -rP` shows it
    assert took_s < REPAIRED_WITHIN_S + BUSY_S
    assert all(outage < 1000 for outage in outages.values()), outages
    assert site.bound_to(PORTS["r1"]) == active, "it was repaired in place, so nothing had to move"
    eventually_sync(lambda: site.lab.node(active).daemon("ovn-controller") != hung, within_s=5)

    Stop(lab=site.lab, node=active, daemon="ovn-controller").inject()
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=15)
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=5)
    # The evidence is "hung 2 times" or, if the repair is slow on a busy machine, "it is hung".
    expect_shown(site, active, "hung")
    sent, received = answers(site, R1)
    # The reply to the last request may come too late. Two gateways would send nearly twice as many replies.
    assert 1 < received <= sent, "exactly one gateway must answer"


@pytest.mark.ci
@pytest.mark.parametrize(("kind", "what"), [("uplink", "eth1 has no carrier"), ("next hop", "does not answer ARP")])
async def test_gateway_without_upstream_connectivity_loses_its_routers_and_fails_back_once(
    breakable: RunningCluster, kind: str, what: str
) -> None:
    site = breakable
    await eventually(lambda: site.is_on_preferred("r1"), within_s=60)
    active, standby = site.active("r1"), site.standby("r1")
    fault: Fault = (
        LinkDown(lab=site.lab, node=active, interface="eth1")
        if kind == "uplink"
        else NextHopCut(lab=site.lab, node=active)
    )
    sockets = site.southbound_remotes()
    async with GatewayWatch(sockets, PORTS["r1"]) as watch:
        await eventually(lambda: watch.chassis == active, within_s=10)
        with traffic(site) as load:
            fault_ns = time.time_ns()
            fault.inject()
            fault.verify_injected()
            await eventually(lambda: watch.chassis == standby, within_s=10)
            await eventually(lambda: flows(site, THROUGH["r1"][0]), within_s=10)
            expect_shown(site, active, what)
            outages = outages_ms(load.stop()[0], fault_ns, time.time_ns())
            change = await eventually(lambda: estimated(site, active, standby, fault_ns // 1_000_000), within_s=20)
            healed_s = time.monotonic()
            fault.heal()
        await eventually(lambda: watch.chassis == active, within_s=4 * HOLD_DOWN_S + FAILBACK_S + 20)
        assert time.monotonic() - healed_s >= FAILBACK_S, "the delay starts when the fault has ended"
        # Each change is a release and a claim; only the order of the claims matters.
        claims = [claim.chassis for claim in watch.history if claim.at_ns > fault_ns and claim.chassis]
    print("outages_ms", outages, change)  # noqa: T201 - `pytest -rP` shows it
    assert change["outage_ms"] >= change["detected_ms"] > 100, (
        "the outage lasts from the last successful probe to the upstream router's reply"
    )
    assert all(0 < outage < MOVED_WITHIN_MS for outage in outages.values()), outages
    assert [one for at, one in enumerate(claims) if at == 0 or one != claims[at - 1]] == [standby, active]


def test_drained_gateway_takes_the_router_back_when_the_other_loses_its_uplink(breakable: RunningCluster) -> None:
    site = breakable
    drained, other = site.active("r1"), site.standby("r1")
    # A gateway with a workload cannot yield, so only the controller can move the router.
    site.apply("kind: Port\nname: resident\nspec: {network: blue}\n")
    site.api.post("/v1/attachments", {"port": "resident", "node": other, "spec": {"type": "namespace"}})
    try:
        site.cli("gateway", "drain", drained, "--wait")
        assert site.bound_to(PORTS["r1"]) == other
        fault = LinkDown(lab=site.lab, node=other, interface="eth1")
        fault.inject()
        eventually_sync(lambda: site.bound_to(PORTS["r1"]) == drained, within_s=10)
        eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
        fault.heal()
        eventually_sync(lambda: site.bound_to(PORTS["r1"]) == other, within_s=4 * HOLD_DOWN_S + 20)
    finally:
        site.cli("gateway", "undrain", drained)
        site.api.delete("/v1/attachments/resident")
        site.delete(("Port", "resident"))


def test_dead_uplink_is_detected_on_a_gateway_whose_clock_is_behind(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    ClockJump(lab=site.lab, node=active, offset_s=-120).inject()
    eventually_sync(lambda: f"the clock on {active} is" in site.cli("status").out, within_s=15, every_s=0.5)
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == active, within_s=30)
    LinkDown(lab=site.lab, node=active, interface="eth1").inject()
    eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=5)
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=5)
    expect_shown(site, active, "eth1 has no carrier")


def test_next_hop_that_no_gateway_reaches_moves_nothing(breakable: RunningCluster) -> None:
    site = breakable
    fault = LinkDown(lab=site.lab, node="outside", interface="eth0")
    fault.inject()
    eventually_sync(lambda: without_next_hop(site) >= set(GATEWAYS), within_s=10)
    active = site.bound_to(PORTS["r1"])
    until_s = time.monotonic() + 4
    while time.monotonic() < until_s:
        assert site.bound_to(PORTS["r1"]) == active
    fault.heal()
    eventually_sync(lambda: ping(site.workload("vm1"), OUTSIDE), within_s=10)
    assert site.bound_to(PORTS["r1"]) == active


def estimated(site: RunningCluster, lost: str, active: str, since_ms: int) -> dict[str, Any]:
    """Return the history entry of the health-triggered move since `since_ms`, once it has an outage estimate."""
    changes = site.api.get("/v1/gateways/history", query={"router": "r1"})["changes"]
    found = next((one for one in changes if (one["from"], one["to"], one["cause"]) == (lost, active, "unfit")), {})
    return found if found.get("outside") == "answered" and found["at_ms"] >= since_ms else {}


def without_next_hop(site: RunningCluster) -> set[str]:
    """Return the gateways that report the next hop as down."""
    return {one["name"] for one in site.status().get("fitness", ()) if any(OUTSIDE in bad for bad in one["bad"])}


def test_stalled_switch_is_not_mistaken_for_a_dead_next_hop(breakable: RunningCluster) -> None:
    site = breakable
    node = site.lab.node(site.standby("r1"))
    log = node.logs()["agent"]
    lines_before = len(complete_lines(log))

    def changed(what: str) -> list[str]:
        lines = [json.loads(line) for line in complete_lines(log)[lines_before:]]
        return [one["state"] for one in lines if one["event"] == "fitness.changed" and one["what"].startswith(what)]

    fault = Stop(lab=site.lab, node=node.name, daemon="vswitchd")
    fault.inject()
    until_s = time.monotonic() + STALL_S
    eventually_sync(lambda: time.monotonic() > until_s and changed("ovs-vswitchd"), within_s=10)
    fault.heal()
    eventually_sync(lambda: changed("ovs-vswitchd")[-1] == "ok", within_s=10)
    assert "bad" not in changed("next hop"), "the probes and their replies pass through the stalled switch"


@pytest.mark.destructive  # it increases the agent's restart backoff
def test_stale_flows_are_muted_when_ovn_controller_cannot_be_restarted(breakable: RunningCluster) -> None:
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    node, program = site.lab.node(active), "/usr/bin/ovn-controller"

    def is_muted() -> bool:
        with site.capture(active, "eth1", "-Q", "out", f"ether src {mac}") as output:
            for _ in range(3):
                site.outside.run(["ip", "neighbour", "flush", "all"])
                ping(site.outside, R1)
        return not output.lines

    node.run(["mount", "--bind", "/bin/false", program], timeout_s=10).checked()
    try:
        Kill(lab=site.lab, node=active, daemon="ovn-controller").inject()
        eventually_sync(lambda: site.bound_to(PORTS["r1"]) == standby, within_s=30)
        # The flows remain, because no ovn-controller removes them.
        eventually_sync(is_muted, within_s=20)
        eventually_sync(lambda: ping(site.outside, R1), within_s=10)
        assert f"dl_dst={mac}" in node.run(["ovs-ofctl", "dump-flows", "br-int", "table=8"], timeout_s=10).stdout
    finally:
        node.run(["umount", "--lazy", program], timeout_s=10).checked()


async def test_lossy_uplink_is_reported_and_moves_no_router_by_default(breakable: RunningCluster) -> None:
    site = breakable
    active = site.active("r1")

    def reported() -> set[str]:
        return {one["subject"] for one in site.status()["reasons"] if one["rule"] == "gateway.loss"}

    async with GatewayWatch(site.southbound_remotes(), PORTS["r1"]) as watch:
        await eventually(lambda: watch.chassis == active, within_s=10)
        UplinkLoss(lab=site.lab, node=active, percent=20).inject()
        # With `move_on_loss`, the router would have left long before these pings end.
        pings = ["ping", "-q", "-c300", "-i0.1", "-W1", R1]
        summary = (await asyncio.to_thread(site.outside.run, pings, timeout_s=60)).stdout
        assert await eventually(reported, within_s=10) == {active}
        assert {claim.chassis for claim in watch.history} == {active}
    assert 200 < int(summary.partition(" received")[0].split()[-1]) < 280, summary
