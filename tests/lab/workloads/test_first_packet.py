"""The very first packet after `port attach --wait` arrives, and wrong ARP entries of the underlay are corrected."""

import json
from pathlib import Path

import pytest
from tests.lab.cluster.site import RunningCluster, ping
from tests.lab.labs import GATEWAY_PAIR, Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import restart_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(GATEWAY_PAIR)]

QUICKSTART = Path(__file__).parents[3] / "examples/quickstart.yaml"
VM1, VM3, UPSTREAM, FLOATING = "192.168.1.11", "192.168.2.13", "172.16.0.254", "172.16.0.101"
WRONG_MAC = "02:00:00:00:0b:ad"


def quickstart(lab: Lab) -> RunningCluster:
    site = RunningCluster(lab)
    assert site.cli("apply", "-f", str(QUICKSTART), "--wait").status == 0
    assert site.cli("port", "attach", "vm1", "--node", "n1", "--wait").status == 0
    assert site.cli("port", "attach", "vm2", "vm3", "--node", "n2", "--static", "--wait").status == 0
    return site


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> RunningCluster:
    return quickstart(shared_lab)


@pytest.mark.topology(Topology.sized(central=1, gateways=1, computes=2))  # no packet has passed its tunnels
def test_no_first_ping_is_lost(lab: Lab) -> None:
    site = quickstart(lab)
    vm1, vm2 = site.lab.node("n1").workload("vm1"), site.lab.node("n2").workload("vm2")
    paths = ((vm2, VM1), (vm1, VM3), (vm2, UPSTREAM), (vm1, UPSTREAM), (site.outside, FLOATING))
    assert [ping(place, target) for place, target in paths] == [True] * len(paths)


@pytest.fixture
def userspace(site: RunningCluster) -> None:
    if "netdev" not in {row["datapath_type"] for row in site.vswitch("n1", "Bridge", "datapath_type")}:
        pytest.skip("the kernel resolves the next hops of tunnels")


@pytest.mark.usefixtures("userspace")
def test_tunnel_recovers_from_next_hops_with_wrong_mac_addresses(site: RunningCluster) -> None:
    n1, n2 = site.lab.node("n1"), site.lab.node("n2")

    def break_tunnel() -> bool:  # a packet from the other end can repair an entry before both are wrong
        for node, peer in ((n1, n2), (n2, n1)):
            node.run(["ovs-appctl", "tnl/neigh/set", "br-phy", peer.address, WRONG_MAC]).checked()
        return not ping(n1.workload("vm1"), VM3)

    eventually_sync(break_tunnel, within_s=30)
    eventually_sync(lambda: ping(n1.workload("vm1"), VM3), within_s=20)


def test_gateway_announces_its_address_to_hosts_that_learned_it_from_its_uplink(site: RunningCluster) -> None:
    n1, g1 = site.lab.node("n1"), site.lab.node("g1")
    uplink_mac = g1.run(["cat", "/sys/class/net/eth1/address"]).checked().stdout.strip()
    (route,) = json.loads(n1.run(["ip", "-json", "route", "get", g1.address]).stdout)
    n1.run(["ip", "neigh", "replace", g1.address, "dev", route["dev"], "lladdr", uplink_mac, "nud", "stale"]).checked()
    restart_agent(g1)

    def has_other_mac() -> bool:
        neighbors = json.loads(n1.run(["ip", "-json", "neigh", "show", g1.address]).stdout)
        return any(neighbor.get("lladdr", uplink_mac) != uplink_mac for neighbor in neighbors)

    eventually_sync(has_other_mac, within_s=20)
    await_healthy(site.lab)


@pytest.mark.usefixtures("userspace")
def test_tunnel_next_hop_is_resolved_again_after_a_neighbor_flush(site: RunningCluster) -> None:
    n1, n2 = site.lab.node("n1"), site.lab.node("n2")
    n1.run(["ovs-appctl", "tnl/neigh/flush"]).checked()
    eventually_sync(lambda: n2.address in n1.run(["ovs-appctl", "tnl/neigh/show"]).stdout.split(), within_s=5)


@pytest.mark.parametrize(("paused", "status", "message"), [("n1", 75, "not_attached"), ("n2", 0, "lagging: n2")])
def test_wait_names_the_chassis_without_flows(site: RunningCluster, paused: str, status: int, message: str) -> None:
    port = f"late-{paused}"
    declared = f"{{kind: Port, name: {port}, spec: {{network: blue}}}}"
    assert site.cli("apply", "-f", "-", "--wait", given=declared).status == 0
    site.controller(paused, "debug/pause")
    try:
        done = site.cli("port", "attach", port, "--node", "n1", "--static", "--wait", "--timeout", "5", "-o", "json")
    finally:
        site.controller(paused, "debug/resume")
    assert (done.status, message in done.out + done.err) == (status, True), done
