"""A cluster of the previous version is upgraded, and changes to a tunnel network, host by host under traffic."""

import pytest
from tests.lab.cluster.site import ADDRESS, SMALL, SMALL_LAB_FILE, RunningCluster, ping
from tests.lab.guest_events import shell
from tests.lab.hosts.join_support import ovenbird
from tests.lab.labs import Topology
from tests.lab.site.layout import host_with, outage_below
from tests.waiting import eventually_sync

from ovenbird.model.cluster import tunnel_bridge
from ovenbird_lab.drill.report.environment import KERNEL_MODULE
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.faults import Stop
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1400), pytest.mark.destructive]
NEW_SESSIONS_MS = 6000
"""The host's BFD sessions start again. With the userspace datapath, its agent first has to restart."""


def add_tunnel_network(lab: Lab) -> dict[str, str]:
    addresses = {name: f"10.97.0.{number}" for number, name in enumerate(lab.nodes, 1)}
    for name, address in addresses.items():
        init, link = lab.node(name).require_init(), wiring.VethPair(node=name, interface="eth3", switch="tunnels")
        wiring.plug(lab.fabric.require_init(), [(link, init)])
        wiring.configure(init, [("eth3", [f"{address}/24"])])
    return addresses


def change_endpoint(site: RunningCluster, name: str, address: str) -> None:
    is_gateway, endpoint = name.startswith("g"), address or site.lab.node(name).address
    with outage_below(site, site.outage_limit_ms() if is_gateway else NEW_SESSIONS_MS, moves=True):
        if is_gateway:
            eventually_sync(lambda: site.cli("gateway", "drain", name).status == 0, within_s=60)
        site.apply(host_with(site, name, tunnel_address=address))
        eventually_sync(
            lambda: site.sb("Encap", "ip", where=[f"chassis_name={name}"]) == [{"ip": endpoint}], within_s=40
        )
        if is_gateway:
            eventually_sync(lambda: site.cli("gateway", "undrain", name).status == 0, within_s=60)
        site.settled()
        eventually_sync(lambda: site.is_on_preferred() and not site.is_moving(), within_s=60, every_s=1)
    assert ping(site.workload("vm1"), ADDRESS["vm3"], size=1442)


@pytest.mark.topology(Topology.of(SMALL_LAB_FILE, prepare=SMALL.prepare))
def test_hosts_change_to_the_tunnel_network_one_by_one_and_back(lab: Lab) -> None:
    site, addresses = RunningCluster(lab), add_tunnel_network(lab)
    for name in ("n1", "g1", "n2", "g2"):
        change_endpoint(site, name, addresses[name])
    with site.capture("n1", "eth0", "udp port 6081") as seen:
        site.settled()
    assert seen.lines == []
    change_endpoint(site, "n1", "")


@pytest.mark.skipif(KERNEL_MODULE.exists(), reason="only the userspace datapath needs a bridge for its tunnels")
@pytest.mark.topology(Topology.of("nodes: [{name: h1, roles: [central, compute]}, {name: n1, roles: [compute]}]"))
def test_peer_creates_its_bridge_before_the_first_host_changes_its_endpoint(lab: Lab) -> None:
    site, addresses = RunningCluster(lab), add_tunnel_network(lab)
    Stop(lab=lab, node="n1", daemon="agent").inject()
    applied = site.cli("apply", "-f", "-", "--force", given=host_with(site, "n1", tunnel_address=addresses["n1"]))
    assert applied.status == 0, applied.err
    ports = ["ovs-vsctl", "list-ports", tunnel_bridge("eth3")]
    eventually_sync(lambda: lab.node("h1").run(ports).stdout.split() == ["eth3"], within_s=10, every_s=0.5)
    assert site.sb("Encap", "ip", where=["chassis_name=n1"]) == [{"ip": lab.node("n1").address}]


@pytest.mark.topology(
    Topology.of(
        "{tunnel_network: 10.97.0.0/24, nodes: [{name: h1, roles: [central, compute]}, {name: n1, roles: [compute]}]}",
        agents=False,
    )
)
def test_join_checks_the_tunnel_network_before_it_changes_anything(lab: Lab) -> None:
    lab.start_cluster(without=["n1"])
    node = lab.node("n1")
    join = ovenbird(lab.node("h1"), "host", "add", "n1", "--roles", "compute").stdout.split()[1:]
    eventually_sync(lambda: ovenbird(lab.node("h1"), "status").ok, within_s=60)
    cases = (
        ("true", "10.97.0.9", "no interface of this host has the address 10.97.0.9"),
        ("ip link set t-n1 mtu 1300", "10.97.0.2", "packets of 1500 bytes from 10.97.0.2 do not reach h1"),
        ("ip link set t-n1 mtu 1500 nomaster", "10.97.0.2", "do not reach each other"),
    )
    for fault, address, why in cases:
        shell(lab.fabric, fault)
        assert why in ovenbird(node, *join, "--address", node.address, "--tunnel-address", address).stderr
        assert not node.path("/etc/ovenbird/tls").exists()
    shell(lab.fabric, "ip link set t-n1 master tunnels")
    shell(node, "ip link set eth0 mtu 1400")  # only the tunnel network needs the underlay MTU
    assert "without --tunnel-address" in ovenbird(node, *join, "--address", node.address, "--dry-run").stderr
    ovenbird(node, *join, "--tunnel-address", "10.97.0.2").checked()
