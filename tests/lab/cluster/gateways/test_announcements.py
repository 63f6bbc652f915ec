"""A gateway announces a router's addresses immediately after a takeover, repeatedly, and only while it is active."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest
from tests.lab.cluster.announcements import REPEATED, repeated_s
from tests.lab.cluster.gateway_watch import GatewayWatch
from tests.lab.cluster.site import FLOATING, OUTSIDE, OUTSIDE_VLAN, R1, RunningCluster, seconds_of
from tests.waiting import eventually

from ovenbird.plan.gateway_host.announcing.schedule import OFFSETS_S

pytestmark = pytest.mark.lab

FIRST_WITHIN_S = 2.0
"""Measured from the claim.

A planned move waits up to 1.5 s for the senders to resume; otherwise it takes about 10 ms.
"""
HANDED_OVER_S = 3.0
"""The maximum time that a gateway keeps serving a router that has moved away."""
BALANCED = "172.16.0.155"


@pytest.fixture
def site(breakable: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster. r1 is moved back to its original gateway after the test."""
    original = breakable.active("r1")
    yield breakable
    assert breakable.cli("gateway", "move", "r1", "--to", original, "--wait", "--force").status == 0


@pytest.fixture
def balanced(site: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with a load balancer behind r1."""
    spec = {"network": "public", "address": BALANCED, "ports": [{"port": 80, "targets": [{"port": "vm1"}]}]}
    site.apply(json.dumps({"kind": "LoadBalancer", "name": "announced", "spec": spec}))
    assert site.cli("wait").status == 0
    yield site
    site.delete(("LoadBalancer", "announced"))


@pytest.mark.ci
async def test_each_address_is_announced_immediately_and_repeatedly(balanced: RunningCluster) -> None:
    site = balanced
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    before, after = site.active("r1"), site.standby("r1")
    sockets = site.southbound_remotes()
    async with GatewayWatch(sockets, "cr-r1_public") as watch:
        with site.capture("outside", "eth0", "arp or rarp") as seen:
            assert site.cli("gateway", "move", "r1", "--to", after, "--wait").status == 0
            claim = await watch.wait_for({after}, timeout_s=10)
            requests = (f"Request who-has {address} tell {address}" for address in (R1, FLOATING, BALANCED))
            times = await repeated_s(seen, claim.at_ns, f"^[0-9.]+ {mac} > ff:ff:ff:ff:ff:ff", requests)
            print("announced after the claim, s", times)  # noqa: T201 - `pytest -rP` shows it
            assert all(found[0] < FIRST_WITHIN_S for found in times.values()), times
            assert site.fdb(mac) == f"x-{after}"
        assert before != after


async def test_previous_gateway_stops_announcing(site: RunningCluster) -> None:
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    before, after = site.active("r1"), site.standby("r1")
    assert site.cli("gateway", "move", "r1", "--to", after, "--wait").status == 0
    # The router moves away again while this gateway is still sending its first announcements.
    assert site.cli("gateway", "move", "r1", "--to", before, "--wait").status == 0
    # It briefly keeps forwarding and replying, so that the move loses no packet.
    gone_s = time.time() + HANDED_OVER_S
    out = ("-Q", "out", "arp", "and", "ether", "src", mac)
    with site.capture(after, "eth1", *out) as loser, site.capture(before, "eth1", *out) as winner:
        await eventually(lambda: [line for line in winner.lines if seconds_of(line) > gone_s], within_s=90)
        assert site.active("r1") == before
    late = [line for line in loser.lines if seconds_of(line) > gone_s]
    assert late == []


def claim(site: RunningCluster, gateway: str, mac: str) -> dict[str, Any]:
    """Return a gateway's report about a MAC address that it acquired; empty if there is none."""
    found: dict[str, Any] = site.facts(gateway).get("outside", {}).get("claims", {}).get(mac, {})
    return found


async def test_upstream_router_is_probed_until_its_reply_reaches_the_new_gateway(site: RunningCluster) -> None:
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    before, after = site.active("r1"), site.standby("r1")
    await eventually(lambda: site.cli("gateway", "move", "r1", "--to", after, "--wait").status == 0, within_s=40)
    await eventually(lambda: claim(site, after, mac).get("state") == "answered", within_s=30)
    report = claim(site, after, mac)
    print("answered after the claim, ms", report["answered_ms"])  # noqa: T201 - `pytest -rP` shows it
    assert (report["address"], report["next_hop"]) == (R1, OUTSIDE)
    assert 0 <= report["answered_ms"] < 5000
    await eventually(lambda: claim(site, before, mac) == {}, within_s=10)
    in_vlan = site.api.get("/v1/objects/Router/tenant")["assigned"]["mac"]
    for gateway in (site.standby("tenant"), site.active("tenant")):  # only a recent claim is reported
        assert site.cli("gateway", "move", "tenant", "--to", gateway, "--wait").status == 0
    await eventually(lambda: claim(site, gateway, in_vlan).get("state") == "answered", within_s=30)
    assert claim(site, gateway, in_vlan)["next_hop"] == OUTSIDE_VLAN
    with site.upstream_drops(f"ether type arp arp saddr ether {mac}"):
        assert site.cli("gateway", "move", "r1", "--to", before, "--wait").status == 0

        def is_missed() -> bool:
            reasons = [one for one in site.status().get("reasons", ()) if one["rule"] == "gateway.not_learnt"]
            return any(before in one["message"] and R1 in one["message"] for one in reasons)

        await eventually(is_missed, within_s=30)
        await eventually(lambda: site.active("r1") == after, within_s=15)
        assert site.status()["verdict"] == "degraded"
    await eventually(lambda: claim(site, after, mac).get("state") == "answered", within_s=90)
    site.settled()


FOREIGN_MAC, FOREIGN = "00:16:3e:00:00:01", "172.16.0.77"
ONE_MAC_ROUTER = f"""
lr-add foreign -- ls-add foreign-ext -- ls-add foreign-int
-- lrp-add foreign foreign-out {FOREIGN_MAC} {FOREIGN}/24 -- lrp-add foreign foreign-in {FOREIGN_MAC} 10.77.0.1/24
-- lsp-add foreign-ext foreign-wire -- set Logical_Switch_Port foreign-wire type=localnet addresses=unknown
   options:network_name=ext
-- lsp-add foreign-ext foreign-to-out -- set Logical_Switch_Port foreign-to-out type=router addresses=router
   options:router-port=foreign-out options:nat-addresses=router
-- lsp-add foreign-int foreign-to-in -- set Logical_Switch_Port foreign-to-in type=router addresses=router
   options:router-port=foreign-in
-- lr-nat-add foreign snat {FOREIGN} 10.77.0.0/24
-- lrp-set-gateway-chassis foreign-out g1 20 -- lrp-set-gateway-chassis foreign-out g2 10
"""
"""As Incus creates routers: the internal and the external port have the same MAC address."""


async def test_router_whose_ports_share_a_mac_is_announced_only_by_its_active_gateway(
    breakable: RunningCluster,
) -> None:
    def nbctl(words: str) -> None:
        breakable.central().run(["ovn-nbctl", "--no-leader-only", *words.split()], timeout_s=20).checked()

    out = ("-Q", "out", "(arp or rarp) and ether src", FOREIGN_MAC)
    announced = f"who-has {FOREIGN} tell {FOREIGN}|who-is {FOREIGN_MAC}"
    with breakable.capture("g1", "eth1", *out) as first, breakable.capture("g2", "eth1", *out) as second:
        nbctl(ONE_MAC_ROUTER)
        try:
            await eventually(lambda: len(first.matching(announced)) >= len(OFFSETS_S) - 1, within_s=20)
            assert second.lines == []
            nbctl("lrp-set-gateway-chassis foreign-out g2 30")
            # More than OVN itself ever sends.
            await eventually(lambda: len(second.matching(announced)) > REPEATED, within_s=10)
            assert breakable.fdb(FOREIGN_MAC) == "x-g2"
        finally:
            nbctl("lr-del foreign -- ls-del foreign-ext -- ls-del foreign-int")
