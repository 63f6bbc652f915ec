"""Uplinks with one bond member on each of two switches. Linux bonds and an LACP partner need the kernel guest."""

import time

import pytest
from tests.lab.cluster.site import DISTRIBUTED, FLOATING, OUTSIDE, R1, RunningCluster, ping
from tests.lab.guest_events import shell
from tests.lab.labs import IN_GUEST
from tests.lab.site.bonds_support import bond, change_member, is_linux
from tests.lab.site.layout import LAYOUT, await_headline, host_with, move_r1, outage_below
from tests.waiting import eventually_sync

from ovenbird.plan.gateway_host.announcing.schedule import REANNOUNCE_OFFSETS_S
from ovenbird_lab.lab.faults import LinkDown, heal
from ovenbird_lab.lab.topology import BOND_MEMBERS

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900), pytest.mark.topology(LAYOUT)]
each_kind = pytest.mark.parametrize("gateway", ["g1", "g2"] if IN_GUEST else ["g2"])
in_guest = pytest.mark.skipif(not IN_GUEST, reason="needs the kernel's bonding driver")
STAYS, LEAVES = "52:54:00:00:00:41", "52:54:00:00:00:42"
GUESTS = f"""
ovn-nbctl ls-add provider -- lsp-add provider wire -- lsp-set-type wire localnet -- lsp-set-addresses wire unknown \\
    -- lsp-set-options wire network_name=ext -- lsp-add provider stays -- lsp-set-addresses stays {STAYS} \\
    -- lsp-add provider leaves -- lsp-set-addresses leaves {LEAVES}
"""
PLUG = """
ip netns add $0
ip link add $0 type veth peer name eth0 netns $0
ip netns exec $0 sysctl -q net.ipv6.conf.eth0.disable_ipv6=1
ip -n $0 link set eth0 address $1 up
ip -n $0 address add 172.16.0.${1##*:}/24 dev eth0
ip link set $0 up
ovs-vsctl add-port br-int $0 -- set Interface $0 external_ids:iface-id=$0
"""
"""Without attached-mac, as LXC does it."""


def lose_members(site: RunningCluster, gateway: str) -> None:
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
def test_one_member_costs_redundancy_and_both_cost_the_routers(breakable: RunningCluster, gateway: str) -> None:
    lose_members(breakable, gateway)


@pytest.mark.parametrize("host", ["g1", "g2", "n2"] if IN_GUEST else ["g2"])
def test_switches_learn_the_addresses_behind_the_new_member(breakable: RunningCluster, host: str) -> None:
    """Both links stay up, so no switch flushes anything, and no workload sends."""
    site, address = breakable, DISTRIBUTED if host == "n2" else FLOATING
    if host != "n2":
        move_r1(site, host)
    eventually_sync(lambda: ping(site.outside, address), within_s=10)
    mac = shell(site.outside, f"ip neighbour show {address}").split()[4]
    for member, port in (("eth4", "trunk"), ("eth1", f"x-{host}")) * 2:
        change_member(site, host, member)
        eventually_sync(lambda port=port: site.fdb(mac) == port, within_s=1)
        assert ping(site.outside, address)


@each_kind
def test_returning_bond_announces_its_guest_but_neither_router_nor_guest_that_has_left(
    breakable: RunningCluster, gateway: str
) -> None:
    """The gateway misses its successor's announcements. The guests are silent after one frame."""
    site, node = breakable, breakable.lab.node(gateway)
    router = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    shell(site.central(), GUESTS)
    for name, mac in (("stays", STAYS), ("leaves", LEAVES)):
        node.run(["sh", "-ec", PLUG, name, mac]).checked()
    try:
        move_r1(site, gateway)
        eventually_sync(lambda: site.fdb(router) in ("trunk", f"x-{gateway}"), within_s=10)
        for name in ("stays", "leaves"):
            eventually_sync(lambda name=name: ping(node.workload(name), OUTSIDE), within_s=20)
            shell(node, f"ip -n {name} address flush dev eth0")
            shell(site.outside, "ip neighbour flush all")
        for member in BOND_MEMBERS:
            LinkDown(lab=site.lab, node=gateway, interface=member).inject()
        eventually_sync(lambda: site.active("r1") not in ("", gateway) and ping(site.outside, R1), within_s=30)
        # Either member may be active. Behind the trunk, the successor could not be told from the returning gateway.
        successor = site.active("r1")
        change_member(site, successor, BOND_MEMBERS[0])
        eventually_sync(lambda: site.fdb(router) == f"x-{successor}", within_s=10)
        shell(node, "ovs-vsctl del-port leaves")
        # The successor must be past its early announcements, which would correct the bridge.
        announced_s = time.monotonic() + REANNOUNCE_OFFSETS_S[-1] + 1
        eventually_sync(lambda: ping(site.outside, R1) and time.monotonic() > announced_s, within_s=30)
        assert site.cli("pause", "--reason", "no failback").status == 0
        with site.capture("outside", "eth0", "rarp") as seen:
            heal(site.lab)
            eventually_sync(lambda: not bond(site, gateway).get("down"), within_s=20)
            for member in BOND_MEMBERS:
                change_member(site, gateway, member)
                eventually_sync(lambda member=member: bond(site, gateway)["active"] == member, within_s=10)
            eventually_sync(lambda: seen.matching(STAYS), within_s=5)
            assert site.fdb(router) == f"x-{successor}"
            assert seen.matching(LEAVES) == []
    finally:
        site.cli("resume")
        shell(node, "for name in stays leaves; do ovs-vsctl --if-exists del-port $name; ip netns delete $name; done")
        shell(site.central(), "ovn-nbctl ls-del provider")


def test_address_conflict_is_found_through_an_open_vswitch_bond(breakable: RunningCluster) -> None:
    site = breakable
    move_r1(site, "g2")
    shell(site.outside, f"ip address add {FLOATING}/32 dev br-trunk")
    try:
        await_headline(site, FLOATING)
    finally:
        shell(site.outside, f"ip address delete {FLOATING}/32 dev br-trunk")


@in_guest
@pytest.mark.destructive
def test_lacp_bonds_carry_the_uplink_and_the_tunnels_in_a_vlan(whole: RunningCluster, lab) -> None:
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
