"""Each of two networks fails alone."""

import json
import re

import pytest
from tests.lab.cluster.site import DECLARED, OUTSIDE, SMALL, RunningCluster, ping
from tests.lab.guest_events import shell
from tests.lab.labs import Topology
from tests.lab.listening import is_served, serving
from tests.lab.site.layout import LAB_FILE, await_headline, host_with, outage_below
from tests.waiting import eventually_sync, stays_true

from ovenbird_lab.lab.faults import LinkDown, PowerOff
from ovenbird_lab.lab.topology import BOND_MEMBERS

THREE_CENTRALS = LAB_FILE.replace("[gateway]", "[central, gateway]")
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(THREE_CENTRALS, prepare=SMALL.prepare))]
VIP = "172.16.0.183"
BALANCER = f"""
kind: LoadBalancer
name: checked
spec: {{network: public, address: {VIP}, health_check: {{}}, ports: [{{port: 80, targets: [{{port: vm2}}]}}]}}
"""


def unplug(site: RunningCluster, interface: str, *names: str) -> None:
    for name in names:
        LinkDown(lab=site.lab, node=name, interface=interface).inject()


def elections(site: RunningCluster):
    status = site.status()
    terms = {name: site.facts("c1")["databases"][name]["term"] for name in status["databases"]}
    return terms, status["controller"]["leader"], status["northd"]["active"]


def test_each_kind_of_traffic_uses_its_own_network(whole: RunningCluster) -> None:
    with (
        whole.capture("n1", "eth0", "udp port 6081") as on_management,
        whole.capture("n1", "eth3", "tcp or udp port 6081") as on_tunnels,
    ):
        assert ping(whole.workload("vm1"), OUTSIDE)
        eventually_sync(lambda: on_tunnels.matching("echo reply"), within_s=5)
    assert on_management.lines == []
    assert not on_tunnels.matching(r"\.66\d\d[: ]")


def test_gateway_without_the_management_network_keeps_its_routers(breakable: RunningCluster) -> None:
    site, active = breakable, breakable.active("r1")

    def delays_moves() -> bool:
        return any(f"{active} cannot follow" in one for one in site.status()["warnings"])

    with outage_below(site, site.outage_limit_ms()), site.undrained_afterwards(active):
        unplug(site, "eth0", active)
        await_headline(site, "management network", active)
        site.cli("gateway", "drain", active)  # until a change goes unconfirmed, its agent may merely have stopped
        eventually_sync(delays_moves, within_s=30)
        stays_true(lambda: site.active("r1") == active, for_s=5)


def test_loss_of_the_management_switch_moves_nothing_and_suggests_no_recovery(breakable: RunningCluster) -> None:
    site = breakable
    with outage_below(site, site.outage_limit_ms()):
        unplug(site, "eth0", *site.lab.nodes)
        assert "db recover" not in str(await_headline(site, "management network", "no quorum")["matters"])


def test_gateway_without_the_tunnel_network_loses_its_routers_but_no_leadership(breakable: RunningCluster) -> None:
    site, active, before = breakable, breakable.active("r1"), elections(breakable)
    with outage_below(site, site.outage_limit_ms(), moves=True):
        unplug(site, "eth3", active)
        await_headline(site, f"the tunnel network of {active}")
    assert site.active("r1") != active
    unplug(site, "eth3", *site.lab.nodes.keys() - {active})
    eventually_sync(
        lambda: sum(one["rule"] == "host.tunnel_network" for one in site.status()["reasons"]) == 4, within_s=30
    )
    assert elections(site) == before


def test_target_stays_in_its_load_balancer_until_the_tunnels_fail_too(breakable: RunningCluster) -> None:
    """A router with one gateway has no BFD sessions, which would show that the host is up."""
    site = breakable

    def states():
        return [row["status"] for row in site.sb("Service_Monitor", "status")]

    def silence_s():
        (row,) = (one for one in site.status()["chassis"] if one["name"] == "n2")
        return row["heartbeat_age_s"] or 0

    site.apply(f"{DECLARED.replace('failback_delay_s: 5', 'count: 1')}---{BALANCER}")
    try:
        with serving(site.workload("vm2"), "::", 80):
            eventually_sync(lambda: states() == ["online"] and not site.facts("n2").get("bfd"), within_s=30)
            unplug(site, "eth0", "n2")
            await_headline(site, "management network", "n2")
            eventually_sync(lambda: silence_s() > 35, within_s=40, every_s=1)
            assert states() == ["online"]
            assert is_served(site.outside, VIP, 80)
        PowerOff(lab=site.lab, node="n2").inject()
        eventually_sync(lambda: states() == ["offline"], within_s=20)
    finally:
        site.delete(("LoadBalancer", "checked"))
        site.apply(DECLARED)


@pytest.mark.parametrize(
    ("address", "mtu", "why"),
    [
        ("10.97.0.99", 1500, "no interface has the address 10.97.0.99"),
        ("10.97.0.2", 1500, "already used by host g1"),
        ("10.96.0.4", 1400, "has MTU 1400"),
        ("10.96.0.4", 1500, "do not reach each other"),
    ],
)
def test_unusable_tunnel_address_is_refused(whole: RunningCluster, address: str, mtu: int, why: str) -> None:
    node, before = whole.lab.node("n1"), host_with(whole, "n1")
    shell(node, f"ip link add spare up mtu {mtu} type veth peer name spare2; ip address add 10.96.0.4/24 dev spare")
    try:
        done = whole.cli("apply", "-f", "-", given=host_with(whole, "n1", tunnel_address=address))
    finally:
        shell(node, "ip link delete spare")
    assert done.status != 0
    assert why in done.err
    assert host_with(whole, "n1") == before


def test_host_that_boots_without_its_tunnel_address_is_named_and_recovers(breakable: RunningCluster) -> None:
    site, node = breakable, breakable.lab.node("n1")
    site.lab.power_off("n1")
    site.lab.power_on("n1", agent=False)
    shell(node, "ip address flush dev eth3")
    site.lab.up()
    await_headline(site, "n1 does not have its tunnel address")
    shell(node, f"ip address add {site.lab.spec.tunnel_address('n1')}/24 dev eth3")


def test_plan_knows_the_addresses_vlans_and_bonds_of_the_hosts(whole: RunningCluster) -> None:
    site, g2 = whole, whole.lab.node("g2")
    refused = site.cli("plan", "-f", "-", given=host_with(site, "g2", uplinks={"ext": BOND_MEMBERS[0]}))
    assert (refused.status, "use bond0 as the uplink" in refused.err) == (2, True), refused

    taken = json.loads(host_with(site, "g2"))["spec"]["tunnel_address"]
    second = f"{{physnet: ext, vlan: 10, cidr: 10.97.0.0/24, pool: [{taken}-10.97.0.250]}}"
    router = "{kind: Router, name: r9, spec: {external: {network: second}}}"
    manifest = f"{{kind: ExternalNetwork, name: second, spec: {second}}}\n---\n{router}"
    changes = site.cli("plan", "-f", "-", "-o", "json", given=manifest).json["changes"]
    endpoints = {host["spec"].get("tunnel_address") for host in site.cli("get", "hosts", "-o", "json").json["objects"]}
    assert taken in endpoints
    assert changes[1]["fields"]["assigned.address"][1] not in endpoints

    shell(g2, "ovs-vsctl add-port br-ext storage tag=20 -- set Interface storage type=internal")
    try:
        shell(g2, "ip address add 10.20.0.2/24 dev storage")
        network = "{kind: Network, name: rack, spec: {physnet: ext, vlan: 20, cidr: 192.168.20.0/24}}"
        eventually_sync(lambda: "storage on g2" in site.cli("plan", "-f", "-", given=network).err, within_s=30)
        assert site.cli("plan", "-f", "-", given=host_with(site, "g2", uplinks={"ext": "storage"})).status == 2
    finally:
        shell(g2, "ovs-vsctl del-port storage")


def test_external_network_is_renumbered_by_editing_its_manifest(whole: RunningCluster) -> None:
    site, (device,) = whole, re.findall(r"dev (\S+)", shell(whole.outside, "ip route show 10.101.0.0/24"))
    shell(site.outside, f"ip address add 10.102.0.1/24 dev {device}")
    try:
        renumbered = DECLARED.replace("10.101.0", "10.102.0")
        assert "10.101.0.10 -> 10.102.0.10 (assigned)" in site.cli("plan", "-f", "-", given=renumbered).out
        site.apply(renumbered)
        eventually_sync(lambda: ping(site.workload("vm4"), "10.102.0.1"), within_s=30)
    finally:
        site.apply(DECLARED)
        shell(site.outside, f"ip address delete 10.102.0.1/24 dev {device}")
    site.settled(within_s=60)
