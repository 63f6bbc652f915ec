"""Single-NIC hosts, whose only interface has the host's address and is also the uplink.

    outside 172.16.0.254 --- eth0 of c1, h2, h3 (10.99.0.0/24), one network

The host's address moves to the bridge `br-ext`. On h3, all input from that bridge is dropped, as if the physical switch
blocked the host's traffic through it.
"""

import pytest
from tests.lab.cluster.site import RunningCluster, ping, quiet
from tests.lab.hosts.one_card_support import DECLARED, FLOATING, OUTSIDE
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

LAB_FILE = """
one_card: true
nodes:
  - {name: c1, roles: [central, gateway]}
  - {name: h2, roles: [gateway, compute]}
  - {name: h3, roles: [gateway, compute]}
"""
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE, agents=False))]
DROP_BRIDGE_INPUT = 'table inet deaf { chain input { type filter hook input priority -300; iifname "br-ext" drop; }; }'


def address_interfaces(node: Node) -> list[str]:
    """Return the interfaces that have the host's own address."""
    assert node.spec is not None
    shown = node.run(["ip", "-brief", "-4", "address"], timeout_s=10).stdout
    return [line.split()[0] for line in shown.splitlines() if f" {node.spec.address}/" in line]


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> RunningCluster:
    site = RunningCluster(shared_lab)
    site.lab.node("h3").run(["nft", DROP_BRIDGE_INPUT]).checked()
    site.lab.start_cluster()
    eventually_sync(lambda: quiet(lambda: site.apply(DECLARED)), within_s=60, every_s=1)
    for port in ("vm1", "vm2"):
        assert site.cli("port", "attach", port, "--node", "h2", "--wait").status == 0
    return site


def test_workloads_hosts_and_upstream_reach_each_other_over_a_single_nic(site: RunningCluster) -> None:
    h2 = site.lab.node("h2")
    eventually_sync(lambda: ping(h2.workload("vm1"), OUTSIDE), within_s=60)
    assert ping(site.outside, FLOATING)
    assert ping(h2, site.lab.spec.nodes[0].address)
    assert [address_interfaces(site.lab.node(name)) for name in ("c1", "h2")] == [["br-ext"], ["br-ext"]]


def test_address_returns_to_the_bridge_after_host_networking_is_reapplied(site: RunningCluster) -> None:
    h2 = site.lab.node("h2")
    assert h2.spec is not None
    h2.run(["ip", "address", "del", f"{h2.spec.address}/24", "dev", "br-ext"]).checked()
    h2.run(["ip", "address", "add", f"{h2.spec.address}/24", "dev", "eth0"]).checked()
    eventually_sync(lambda: address_interfaces(h2) == ["br-ext"], within_s=20)
    assert ping(h2, site.lab.spec.nodes[0].address)
    eventually_sync(lambda: ping(h2.workload("vm1"), OUTSIDE), within_s=20)


def test_host_that_loses_connectivity_rolls_back_its_uplink(site: RunningCluster) -> None:
    h3 = site.lab.node("h3")
    eventually_sync(lambda: ping(h3, site.lab.spec.nodes[0].address), within_s=150, every_s=1)
    assert "br-ext" not in address_interfaces(h3)
    eventually_sync(lambda: "h3" in site.cli("status").out, within_s=20, every_s=0.5)
