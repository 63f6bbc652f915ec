"""Each of two networks fails alone."""

from __future__ import annotations

import pytest
from tests.lab.cluster.site import DECLARED, OUTSIDE, SMALL, Site, ping
from tests.lab.guest_events import shell
from tests.lab.labs import Topology
from tests.lab.listening import is_served, serving
from tests.lab.site.layout import LAB_FILE, await_headline, host_with, outage_below
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import LinkDown, PowerOff

THREE_CENTRALS = LAB_FILE.replace("[gateway]", "[central, gateway]")
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(THREE_CENTRALS, prepare=SMALL.prepare))]
VIP = "172.16.0.183"
BALANCER = f"""
kind: LoadBalancer
name: checked
spec: {{network: public, address: {VIP}, health_check: {{}}, ports: [{{port: 80, targets: [{{port: vm2}}]}}]}}
"""


def unplug(site: Site, interface: str, *names: str) -> None:
    for name in names:
        LinkDown(lab=site.lab, node=name, interface=interface).inject()


def elections(site: Site):
    status = site.status()
    terms = {name: site.facts("c1")["databases"][name]["term"] for name in status["databases"]}
    return terms, status["controller"]["leader"], status["northd"]["active"]


def test_each_kind_of_traffic_uses_its_own_network(whole: Site) -> None:
    with (
        whole.capture("n1", "eth0", "udp port 6081") as on_management,
        whole.capture("n1", "eth3", "tcp or udp port 6081") as on_tunnels,
    ):
        assert ping(whole.workload("vm1"), OUTSIDE)
        eventually_sync(lambda: on_tunnels.matching("echo reply"), within_s=5)
    assert on_management.lines == []
    assert not on_tunnels.matching(r"\.66\d\d[: ]")


def test_gateway_without_the_management_network_keeps_its_routers(breakable: Site) -> None:
    site, active = breakable, breakable.active("r1")
    with outage_below(site, site.outage_limit_ms()):
        unplug(site, "eth0", active)
        await_headline(site, "management network", active)
        eventually_sync(lambda: any(active in one and "wait" in one for one in site.status()["warnings"]), within_s=30)
    assert site.active("r1") == active


def test_loss_of_the_management_switch_moves_nothing_and_suggests_no_recovery(breakable: Site) -> None:
    site = breakable
    with outage_below(site, site.outage_limit_ms()):
        unplug(site, "eth0", *site.lab.nodes)
        assert "db recover" not in str(await_headline(site, "management network", "no quorum")["matters"])


def test_gateway_without_the_tunnel_network_loses_its_routers_but_no_leadership(breakable: Site) -> None:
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


def test_target_stays_in_its_load_balancer_until_the_tunnels_fail_too(breakable: Site) -> None:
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
def test_unusable_tunnel_address_is_refused(whole: Site, address: str, mtu: int, why: str) -> None:
    node, before = whole.lab.node("n1"), host_with(whole, "n1")
    shell(node, f"ip link add spare up mtu {mtu} type veth peer name spare2; ip address add 10.96.0.4/24 dev spare")
    try:
        done = whole.cli("apply", "-f", "-", given=host_with(whole, "n1", tunnel_address=address))
    finally:
        shell(node, "ip link delete spare")
    assert done.status != 0
    assert why in done.err
    assert host_with(whole, "n1") == before


def test_host_that_boots_without_its_tunnel_address_is_named_and_recovers(breakable: Site) -> None:
    site, node = breakable, breakable.lab.node("n1")
    site.lab.power_off("n1")
    site.lab.power_on("n1", agent=False)
    shell(node, "ip address flush dev eth3")
    site.lab.up()
    await_headline(site, "n1 does not have its tunnel address")
    shell(node, f"ip address add {site.lab.spec.tunnel_address('n1')}/24 dev eth3")
