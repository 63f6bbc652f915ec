"""Uplinks that need kernel modules: a bond, and a VLAN interface on a bond.

eth1 of h1 is in bond0. In the VLAN case, bond0.7 is the uplink, and the upstream host has 172.16.0.254 on VLAN 7.
"""

import pytest
from tests.lab.cluster.site import RunningCluster, ping, quiet
from tests.lab.hosts.join_support import enter, ovenbird
from tests.lab.hosts.one_card_support import DECLARED, FLOATING, OUTSIDE
from tests.lab.labs import Topology, await_healthy
from tests.lab.site.layout import host_with
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

LAB_FILE = "nodes: [{name: h1, roles: [central, gateway]}]"
pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.destructive,
    pytest.mark.topology(Topology.of(LAB_FILE, agents=False)),
]
BOND = """
link add bond0 type bond mode active-backup miimon 100
link set eth1 down
link set eth1 master bond0
link set bond0 up
"""
VLAN = "link add link {0} name {0}.7 type vlan id 7\nlink set {0}.7 up\n"


def batch(node: Node, lines: str) -> None:
    node.run(["ip", "-batch", "-"], stdin=lines).checked(subject=node.name)


@pytest.fixture(params=["bond0", "bond0.7"])
def site(request: pytest.FixtureRequest, lab: Lab) -> RunningCluster:
    """A single host with all roles, whose uplink is the given interface."""
    site = RunningCluster(lab)
    host = site.lab.node("h1")
    batch(host, BOND)
    if request.param == "bond0.7":
        batch(host, VLAN.format("bond0"))
        batch(site.outside, f"{VLAN.format('eth0')}addr flush dev eth0\naddr add {OUTSIDE}/24 dev eth0.7\n")
    enter(host, "init", "--address", "10.99.0.1", "--uplink", f"ext={request.param}")
    return site


def test_workloads_and_the_upstream_host_reach_each_other(site: RunningCluster) -> None:
    host = site.lab.node("h1")
    eventually_sync(lambda: quiet(lambda: site.apply(DECLARED)), within_s=120, every_s=1)
    for port in ("vm1", "vm2"):
        assert site.cli("port", "attach", port, "--node", "h1", "--wait").status == 0
    eventually_sync(lambda: ping(host.workload("vm1"), OUTSIDE), within_s=60)
    assert ping(site.outside, FLOATING)


def test_init_and_plan_refuse_a_bond_member_and_name_its_bond(lab: Lab) -> None:
    site, host = RunningCluster(lab), lab.node("h1")
    batch(host, BOND)
    refused = ovenbird(host, "init", "--address", "10.99.0.1", "--uplink", "ext=eth1")
    assert not refused.ok
    assert "use bond0 as the uplink" in refused.stderr

    enter(host, "init", "--address", "10.99.0.1", "--uplink", "ext=bond0")
    await_healthy(lab)
    planned = site.cli("plan", "-f", "-", given=host_with(site, "h1", uplinks={"ext": "eth1"}))
    assert planned.status != 0
    assert "use bond0 as the uplink" in planned.err
