"""Which addresses are announced, on what schedule, and in which frames."""

import struct
from ipaddress import IPv6Address
from itertools import pairwise

from ovenbird.host.openflow.connection import Change, flow_changes
from ovenbird.host.wire.icmpv6 import frame
from ovenbird.plan.gateway_host.announcing.schedule import (
    OFFSETS_S,
    RECENT_S,
    REFRESH_S,
    Announcement,
    Binding,
    Ingress,
    Schedule,
    announcements,
    lowest_vlans,
)

MAC, OTHER = "0a:00:00:00:00:01", "0a:00:00:00:00:02"


def one(address: str = "172.16.0.1", *, vlan: int = 0, mac: str = MAC) -> Announcement:
    return Announcement("public_localnet", "ext", vlan, mac, address)


def switch(*nat_addresses: str, vlan: int = 0) -> list[Binding]:
    return [
        Binding(logical_port="public_localnet", type="localnet", datapath="d1", physnet="ext", vlan=vlan),
        Binding(logical_port="public_to_r1", type="patch", datapath="d1", nat_addresses=frozenset(nat_addresses)),
        Binding(logical_port="blue_to_r1", type="patch", datapath="d2"),
    ]


def test_every_address_that_ovn_would_announce_is_announced_on_its_network() -> None:
    found = announcements(
        switch(
            f'{MAC} 172.16.0.1 172.16.0.102 is_chassis_resident("cr-r1_public")',
            f'{OTHER} 172.16.0.103 is_chassis_resident("vm3")',
            "router",
            "",
            " ",
            vlan=7,
        )
    )
    assert found.keys() == {
        one("172.16.0.1", vlan=7),
        one("172.16.0.102", vlan=7),
        one("172.16.0.103", vlan=7, mac=OTHER),
    }


def test_mac_without_an_ipv4_address_is_also_announced_by_itself() -> None:
    assert announcements(switch(f"{MAC} fd00::1")).keys() == {one("fd00::1"), one("")}
    assert announcements(switch(f"{MAC} fd00::1", f"{MAC} 172.16.0.1")).keys() == {one("fd00::1"), one("172.16.0.1")}


def test_a_switch_without_a_physical_network_announces_nothing() -> None:
    assert announcements([each for each in switch(f"{MAC} 172.16.0.1") if each.type != "localnet"]) == {}


def test_gateways_reach_each_other_on_the_lowest_vlan_of_each_physical_network() -> None:
    elsewhere = Announcement("other_localnet", "other", 9, MAC, "")
    assert lowest_vlans([one(vlan=7), one(vlan=3), one(vlan=5), elsewhere]) == {"ext": 3, "other": 9}


def port(name: str, key: int, mac: str) -> Binding:
    return Binding(logical_port=name, type="patch", datapath="r", datapath_key=9, port_key=key, addresses=mac)


def test_an_address_follows_the_flow_of_its_own_datapath_and_port() -> None:
    on_gateway, inner = 'is_chassis_resident("cr-out")', "0a:00:00:00:00:03"
    outside = frozenset((f"{MAC} 172.16.0.1 {on_gateway}", f'{OTHER} 172.16.0.103 is_chassis_resident("vm3")'))
    resides = frozenset((f"{inner} 10.0.0.1 {on_gateway}",))
    found = announcements(
        [
            *(port("in", 1, MAC), port("out", 2, f"{MAC.upper()} 172.16.0.1/24"), port("vlan", 3, inner)),
            Binding(logical_port="cr-out", type="chassisredirect", datapath="r", peer="out"),
            *(Binding(logical_port=name, type="localnet", datapath=name) for name in ("public", "tagged")),
            Binding(logical_port="to-out", type="patch", datapath="public", peer="out", nat_addresses=outside),
            Binding(logical_port="to-vlan", type="patch", datapath="tagged", peer="vlan", nat_addresses=resides),
        ]
    )
    assert {each.address: (owner.answering, owner.is_distributed) for each, owner in found.items()} == {
        "172.16.0.1": (Ingress(9, 2, MAC), False),
        "172.16.0.103": (Ingress(9, 2, OTHER), True),
        "10.0.0.1": (Ingress(9, 2, MAC), False),
    }
    assert {(owner.port, owner.gateway) for owner in found.values()} == {("out", Ingress(9, 2, MAC))}


def test_flows_of_a_gateway_router_count_only_on_the_chassis_that_sb_names() -> None:
    addresses = frozenset({f"{MAC} 172.16.0.1"})
    bindings = [
        Binding(logical_port="out", type="l3gateway", datapath="r", addresses=MAC, pinned_to="g2"),
        Binding(logical_port="public", type="localnet", datapath="public"),
        Binding(logical_port="to-out", type="l3gateway", datapath="public", peer="out", nat_addresses=addresses),
    ]
    (owner,) = announcements(bindings).values()
    assert (owner.may_be_on("g1"), owner.may_be_on("g2")) == (False, True)


def test_announcements_start_immediately_repeat_and_continue_periodically() -> None:
    schedule = Schedule()
    assert schedule.set_addresses(frozenset({one()}), 100.0) == {one()}
    moments = []
    while len(moments) < len(OFFSETS_S) + 3:
        now_s = schedule.next_s
        assert schedule.due(now_s) == [one()]
        moments.append(round(now_s - 100.0, 6))
    assert tuple(moments[: len(OFFSETS_S)]) == OFFSETS_S
    refreshes = moments[len(OFFSETS_S) :]
    assert OFFSETS_S[-1] < refreshes[0] <= OFFSETS_S[-1] + REFRESH_S
    assert [later - earlier for earlier, later in pairwise(refreshes)] == [REFRESH_S] * 2


def test_released_address_is_never_due_and_restarts_when_reacquired() -> None:
    schedule = Schedule()
    schedule.set_addresses(frozenset({one(), one("172.16.0.2")}), 0.0)
    schedule.due(0.0)
    assert schedule.set_addresses(frozenset({one("172.16.0.2")}), 0.01) == frozenset()
    assert schedule.due(10.0) == [one("172.16.0.2")]
    assert schedule.set_addresses(frozenset({one()}), 20.0) == {one()}
    assert schedule.due(20.0) == [one()]
    assert schedule.set_addresses(frozenset(), 20.1) == frozenset()
    assert schedule.due(1000.0) == []


def test_recently_acquired_addresses_are_listed() -> None:
    schedule = Schedule()
    schedule.set_addresses(frozenset({one()}), 0.0)
    schedule.set_addresses(frozenset({one(), one("172.16.0.2")}), RECENT_S)
    assert schedule.recent(RECENT_S) == {one(), one("172.16.0.2")}
    assert schedule.recent(RECENT_S + 0.1) == {one("172.16.0.2")}


def test_missed_announcements_are_not_sent_in_a_burst() -> None:
    schedule = Schedule()
    schedule.set_addresses(frozenset({one()}), 0.0)
    assert schedule.due(3.0) == [one()]
    assert schedule.due(3.0) == []
    assert schedule.next_s == 4.0
    assert schedule.due(10_000.0) == [one()]
    assert schedule.due(10_000.0) == []
    assert schedule.next_s <= 10_000.0 + REFRESH_S


def test_extra_announcement_does_not_change_the_schedule() -> None:
    schedule, calm = Schedule(), Schedule()
    for each in (schedule, calm):
        each.set_addresses(frozenset({one()}), 100.0)
        assert each.due(110.0)
    next_s = calm.next_s
    assert next_s > 112.0
    schedule.send_now(112.0)
    assert schedule.due(112.0) == [one()]
    assert schedule.next_s == next_s


def test_new_addresses_are_announced_before_repeats() -> None:
    schedule = Schedule()
    schedule.set_addresses(frozenset({one()}), 0.0)
    schedule.due(0.0)
    schedule.set_addresses(frozenset({one(), one("172.16.0.9", mac=OTHER)}), 0.05)
    assert schedule.due(0.05) == [one("172.16.0.9", mac=OTHER), one()]


def test_ipv4_is_announced_by_a_gratuitous_arp_request() -> None:
    sent = frame(one("172.16.0.1"))
    mac = bytes.fromhex("0a0000000001")
    own = bytes((172, 16, 0, 1))
    head = b"\xff" * 6 + mac + bytes.fromhex("0806 0001 0800 06 04 0001")
    assert sent == (head + mac + own + bytes(6) + own).ljust(60, b"\0")
    assert frame(one("172.16.0.1", vlan=101))[12:18] == bytes.fromhex("8100 0065 0806")


def test_ipv6_is_announced_by_a_neighbor_advertisement_with_a_valid_checksum() -> None:
    sent = frame(one("fd00::1"))
    assert (sent[:6], sent[12:14]) == (bytes.fromhex("333300000001"), bytes.fromhex("86dd"))
    packet = sent[14:]
    source, target, icmp = packet[8:24], packet[24:40], packet[40:]
    assert (source, target) == (IPv6Address("fd00::1").packed, IPv6Address("ff02::1").packed)
    assert (packet[6], packet[7], len(icmp)) == (58, 255, struct.unpack("!H", packet[4:6])[0])
    pseudo = source + target + struct.pack("!II", len(icmp), 58) + icmp
    total = sum(struct.unpack(f"!{len(pseudo) // 2}H", pseudo))
    assert (total & 0xFFFF) + (total >> 16) in (0xFFFF, 0xFFFF << 1)
    assert (icmp[0], icmp[8:24], icmp[24:]) == (136, source, bytes.fromhex("0201 0a0000000001"))


def test_a_mac_alone_is_announced_by_rarp() -> None:
    sent = frame(one(""))
    mac = bytes.fromhex("0a0000000001")
    assert sent[12:22] == bytes.fromhex("8035 0001 0800 06 04 0003")
    assert sent[22:42] == mac + bytes(4) + mac + bytes(4)


MONITORED = struct.pack("!HHII4x", 0xFFFF, 0, 0x2320, 2)
TO_ROUTER = struct.pack("!I", 0x00000206) + bytes.fromhex("0a0000000001")
BY_ITS_PORT = struct.pack("!II", 0x00011C04, 3) + struct.pack("!IQ", 0x80000408, 7)


def update(match: bytes) -> bytes:
    """Build a flow update as Open vSwitch's flow monitor sends it."""
    padded = match.ljust(-(-len(match) // 8) * 8, b"\0")
    return struct.pack("!HHHHHHHB9x", 24 + len(padded), 0, 0, 50, 0, 0, len(match), 8) + padded


def test_truncated_or_unrelated_openflow_message_yields_no_flows() -> None:
    updates = update(BY_ITS_PORT + TO_ROUTER)
    found = list(flow_changes(MONITORED + updates))
    assert [(each.change, each.ingress) for each in found] == [(Change.PRESENT, Ingress(7, 3, MAC))]
    assert list(flow_changes(MONITORED + updates[:-1])) == []
    assert list(flow_changes(struct.pack("!HHII4x", 0xFFFF, 0, 0x2320, 0) + updates)) == []
    assert list(flow_changes(b"")) == []


def test_only_a_flow_that_matches_the_router_port_shows_the_active_gateway() -> None:
    """Since OVN 23.09.2 every chassis has flows with the router's MAC address and no port."""
    updates = update(TO_ROUTER) + update(TO_ROUTER + BY_ITS_PORT) + update(BY_ITS_PORT)
    assert [each.ingress for each in flow_changes(MONITORED + updates)] == [None, Ingress(7, 3, MAC), None]


def test_recent_addresses_are_announced_again_after_the_previous_gateway_releases_them() -> None:
    schedule = Schedule()
    old, new = one("172.16.0.1"), one("172.16.0.2")
    schedule.set_addresses(frozenset({old}), 100.0)
    schedule.set_addresses(frozenset({old, new}), 200.0)
    assert set(schedule.due(200.3)) == {old, new}
    assert schedule.next_s == 200.5
    schedule.restart_recent(200.4)
    assert schedule.due(200.4) == [new]
    assert schedule.next_s == 200.4 + OFFSETS_S[1]


def test_address_of_a_slow_planned_move_is_announced_again_too() -> None:
    schedule, moved = Schedule(), one()
    schedule.set_addresses(frozenset({moved}), 100.0)
    now_s = 100.0 + 2 * RECENT_S
    schedule.due(now_s)
    schedule.restart_recent(now_s, {"0a:00:00:00:00:ff"})
    assert schedule.due(now_s) == []
    schedule.restart_recent(now_s, {moved.mac})
    assert schedule.due(now_s) == [moved]
