"""Uplinks with one bond member on each of two switches. Linux bonds and an LACP partner need the kernel guest."""

from __future__ import annotations

import pytest
from tests.lab.cluster.site import DISTRIBUTED, FLOATING, Site, ping
from tests.lab.guest_events import shell
from tests.lab.labs import IN_GUEST
from tests.lab.site.layout import LAYOUT, await_headline, host_with, move_r1, outage_below
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import LinkDown, heal
from ovenbird_lab.lab.topology import BOND_MEMBERS

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.topology(LAYOUT)]
each_kind = pytest.mark.parametrize("gateway", ["g1", "g2"] if IN_GUEST else ["g2"])
in_guest = pytest.mark.skipif(not IN_GUEST, reason="needs the kernel's bonding driver")


def bond(site: Site, host: str) -> dict:
    return site.facts(host)["bonds"]["bond0"]


def is_linux(site: Site, host: str) -> bool:
    return site.lab.node(host).spec.bond == "linux"


def lose_members(site: Site, gateway: str) -> None:
    move_r1(site, gateway)
    first = bond(site, gateway)["active"] or BOND_MEMBERS[0]
    (second,) = set(BOND_MEMBERS) - {first}
    limit_ms = site.outage_limit_ms()
    with outage_below(site, limit_ms):
        LinkDown(lab=site.lab, node=gateway, interface=first).inject()
        status = await_headline(site, f"bond0 of {gateway} has lost redundancy: {first} down")
    assert [one["rule"] for one in status["reasons"]] == ["host.bond"]
    with outage_below(site, 2 * limit_ms, moves=True):
        LinkDown(lab=site.lab, node=gateway, interface=second).inject()
        eventually_sync(lambda: site.active("r1") not in ("", gateway), within_s=10)
    eventually_sync(lambda: any("uplink: " in one["message"] for one in site.status()["reasons"]), within_s=10)


@each_kind
def test_one_member_costs_redundancy_and_both_cost_the_routers(breakable: Site, gateway: str) -> None:
    lose_members(breakable, gateway)


@pytest.mark.parametrize("host", ["g1", "g2", "n2"] if IN_GUEST else ["g2"])
def test_switches_learn_the_addresses_behind_the_new_member(breakable: Site, host: str) -> None:
    """Both links stay up, so no switch flushes anything, and no workload sends."""
    site, address = breakable, DISTRIBUTED if host == "n2" else FLOATING
    if host != "n2":
        move_r1(site, host)
    eventually_sync(lambda: ping(site.outside, address), within_s=10)
    mac = shell(site.outside, f"ip neighbour show {address}").split()[4]
    change = (
        "ip link set bond0 type bond active_slave"
        if is_linux(site, host)
        else "ovs-appctl bond/set-active-member bond0"
    )
    for member, port in (("eth4", "trunk"), ("eth1", f"x-{host}")) * 2:
        shell(site.lab.node(host), f"{change} {member}")
        eventually_sync(lambda port=port: site.fdb(mac) == port, within_s=1)
        assert ping(site.outside, address)


def test_address_conflict_is_found_through_an_open_vswitch_bond(breakable: Site) -> None:
    site = breakable
    move_r1(site, "g2")
    shell(site.outside, f"ip address add {FLOATING}/32 dev br-trunk")
    try:
        await_headline(site, FLOATING)
    finally:
        shell(site.outside, f"ip address delete {FLOATING}/32 dev br-trunk")


@in_guest
@pytest.mark.destructive
def test_lacp_bonds_carry_the_uplink_and_the_tunnels_in_a_vlan(whole: Site, lab) -> None:
    """Two switches that run LACP together act as one."""
    site, fabric = whole, whole.lab.fabric
    for host in ("g1", "g2"):
        lacp, node = "type bond mode 802.3ad miimon 100 lacp_rate fast", lab.node(host)
        shell(fabric, f"ip link add l-{host} up master outside {lacp}")
        shell(
            fabric,
            "; ".join(f"ip link set {one}-{host} down; ip link set {one}-{host} master l-{host}" for one in "xy"),
        )
        if is_linux(site, host):
            shell(node, "ip link set eth1 nomaster; ip link set eth4 nomaster; ip link set bond0 down")
            shell(
                node,
                f"ip link set bond0 {lacp}",
            )
            shell(node, "ip link set eth1 master bond0; ip link set eth4 master bond0; ip link set bond0 up")
        else:
            shell(node, "ovs-vsctl set Port bond0 lacp=active bond_mode=balance-tcp other_config:lacp-time=fast")
    addresses = {name: f"10.96.0.{number}" for number, name in enumerate(("g1", "g2", "n1", "n2"), 1)}
    for host, address in addresses.items():
        create = f"ip link add link {'eth1' if host == 'n1' else 'bond0'} name tunnels type vlan id 7"
        if host == "g2":
            create = "ovs-vsctl add-port br-ext tunnels tag=7 -- set Interface tunnels type=internal"
        shell(lab.node(host), f"{create}; ip link set tunnels up; ip address add {address}/24 dev tunnels")
    site.settled()
    site.apply("\n---\n".join(host_with(site, host, tunnel_address=address) for host, address in addresses.items()))
    eventually_sync(lambda: {row["ip"] for row in site.sb("Encap", "ip")} == set(addresses.values()), within_s=60)
    for gateway in ("g1", "g2"):
        heal(lab)
        site.reset_hold_downs()
        site.settled()
        eventually_sync(lambda: site.is_on_preferred() and not site.is_moving(), within_s=60, every_s=1)
        lose_members(site, gateway)
