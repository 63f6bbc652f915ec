"""Active-backup databases on two networks."""

from __future__ import annotations

import pytest
from tests.lab.guest_events import shell
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import LinkDown, heal
from ovenbird_lab.lab.lab import Lab

LAB_FILE = """
databases: active-backup
tunnel_network: 10.97.0.0/24
nodes: [{name: c1, roles: [central]}, {name: c2, roles: [central]}]
"""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(600), pytest.mark.topology(Topology.of(LAB_FILE))]


def active(lab: Lab) -> list[str]:
    return [name for name, node in lab.nodes.items() if node.path("/run/ovenbird/databases-active").exists()]


def ring(lab: Lab) -> str:
    return shell(lab.node("c1"), "corosync-quorumtool -s -i | grep 'Ring ID'")


@pytest.mark.parametrize(("interface", "hosts"), [("eth3", ["c1"]), ("eth0", ["c1", "c2"])])
def test_loss_of_one_network_causes_no_split_brain_and_no_failover(lab: Lab, interface: str, hosts: list[str]) -> None:
    before = ring(lab), active(lab)
    for name in hosts:
        LinkDown(lab=lab, node=name, interface=interface).inject()
    eventually_sync(lambda: "disconnected" in lab.node("c1").run(["corosync-cfgtool", "-s"]).stdout, within_s=20)
    if interface == "eth0":
        status = ["ovenbird", "status"]
        eventually_sync(lambda: "management network" in lab.node(before[1][0]).run(status).stdout, within_s=30)
    heal(lab)
    await_healthy(lab)
    assert (ring(lab), active(lab)) == before


def test_active_host_without_the_management_network_hands_the_databases_over(lab: Lab) -> None:
    before, (first,) = ring(lab), active(lab)
    LinkDown(lab=lab, node=first, interface="eth0").inject()
    seen = []
    eventually_sync(lambda: seen.append(active(lab)) or set(seen[-1]) - {first}, within_s=15)
    heal(lab)
    await_healthy(lab)
    assert max(map(len, seen)) == 1
    assert (ring(lab), active(lab)) == (before, seen[-1])
