"""Active-backup databases on two networks."""

import pytest
from tests.lab.guest_events import shell
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.model.layout import Layout
from ovenbird_lab.lab.faults import LinkDown, heal
from ovenbird_lab.lab.lab import Lab

LAB_FILE = """
databases: active-backup
tunnel_network: 10.97.0.0/24
nodes: [{name: c1, roles: [central]}, {name: c2, roles: [central]}]
"""
pytestmark = [pytest.mark.lab, pytest.mark.timeout(600), pytest.mark.topology(Topology.of(LAB_FILE))]


def active(lab: Lab) -> list[str]:
    return [name for name, node in lab.nodes.items() if node.path(str(Layout().databases_active)).exists()]


def ring(lab: Lab) -> str:
    return shell(lab.node("c1"), "corosync-quorumtool -s -i | grep 'Ring ID'")


def repair(lab: Lab) -> None:
    """Corosync uses a link again only after it has answered for a while."""
    heal(lab)
    links = ["corosync-cfgtool", "-s"]
    eventually_sync(lambda: not any("disconnected" in one.run(links).stdout for one in lab.nodes.values()), within_s=20)
    await_healthy(lab)


@pytest.mark.parametrize(("interface", "hosts"), [("eth3", ["c1"]), ("eth0", ["c1", "c2"])])
def test_loss_of_one_network_causes_no_split_brain_and_no_failover(lab: Lab, interface: str, hosts: list[str]) -> None:
    before = ring(lab), active(lab)
    for name in hosts:
        LinkDown(lab=lab, node=name, interface=interface).inject()
    eventually_sync(lambda: "disconnected" in lab.node("c1").run(["corosync-cfgtool", "-s"]).stdout, within_s=20)
    if interface == "eth0":
        status = ["ovenbird", "status"]
        eventually_sync(lambda: "management network" in lab.node(before[1][0]).run(status).stdout, within_s=30)
    repair(lab)
    assert (ring(lab), active(lab)) == before


def test_active_host_does_not_make_way_for_a_host_in_standby_mode(lab: Lab) -> None:
    """A firewall that drops echo requests makes the other host look better connected."""
    (first,) = active(lab)
    (other,) = (node for name, node in lab.nodes.items() if name != first)
    shell(other, f"crm_standby --node {other.name} --update on")
    eventually_sync(lambda: not other.path(str(Layout().databases_started)).exists(), within_s=10)
    shell(other, "nft 'add table ip pings; add chain ip pings in { type filter hook input priority 0; }'")
    shell(other, "nft add rule ip pings in icmp type echo-request counter drop")
    seen = []

    def dropped() -> int:
        return int(shell(other, "nft list table ip pings").partition("packets ")[2].split()[0])

    eventually_sync(lambda: seen.append(active(lab)) or dropped() > 30, within_s=30, every_s=0.2)
    shell(other, f"nft delete table ip pings && crm_standby --node {other.name} --delete")
    await_healthy(lab)
    assert all(hosts == [first] for hosts in seen)


def test_active_host_without_the_management_network_hands_the_databases_over(lab: Lab) -> None:
    before, (first,) = ring(lab), active(lab)
    LinkDown(lab=lab, node=first, interface="eth0").inject()
    seen = []
    eventually_sync(lambda: seen.append(active(lab)) or set(seen[-1]) - {first}, within_s=15)
    repair(lab)
    assert max(map(len, seen)) == 1
    assert (ring(lab), active(lab)) == (before, seen[-1])
