"""Which MAC bindings a gateway sends while SB is unreachable, at what rate, and which flow tables a host accepts."""

from ipaddress import ip_address

import pytest

from ovenbird.host.openflow.neighbor_flows import COOKIE, is_known_layout
from ovenbird.plan.chassis import neighbors as plan
from ovenbird.plan.chassis.neighbors import MacBinding, Neighbor, RouterPort, due, to_keep, to_restore, to_share

OWN_MAC, MAC = "02:00:00:00:00:01", "02:00:00:00:00:09"
PORTS = {"r1_public": RouterPort(datapath_key=3, port_key=1, addresses=f"{OWN_MAC} 10.0.0.1/8 2001:db8::1/64")}


def binding(address: str = "10.0.0.9", *, mac: str = MAC, port: str = "r1_public", at_ms: int = 100) -> MacBinding:
    return MacBinding(uuid="", port=port, address=address, mac=mac, at_ms=at_ms)


def many(count: int) -> list[Neighbor]:
    return to_share((binding(str(ip_address("10.1.0.0") + n), at_ms=n) for n in range(count)), PORTS, 0)


def test_bindings_are_shared_newest_first_and_those_of_the_outage_are_new():
    found = to_share([binding(), binding("2001:db8::9", at_ms=101), binding("10.0.0.8", at_ms=99)], PORTS, 100)
    assert [str(one.address) for one in found] == ["2001:db8::9", "10.0.0.9", "10.0.0.8"]
    assert [one.is_new for one in found] == [True, True, False]
    assert {(one.datapath_key, one.port_key, one.mac.hex(":")) for one in found} == {(3, 1, MAC)}


@pytest.mark.parametrize(
    "row",
    [
        binding(port="active_elsewhere"),
        binding("2001:db8::1"),
        binding("fe80::ff:fe00:1", mac=OWN_MAC),
        binding("no address"),
        binding(mac="no MAC"),
        binding(mac="02:00"),
    ],
)
def test_foreign_own_and_malformed_bindings_are_not_shared(row):
    assert to_share([row], PORTS, 0) == []


def test_flood_displaces_the_oldest_bindings():
    found = many(plan.MAX_BINDINGS + 1)
    assert (len(found), str(found[-1].address)) == (plan.MAX_BINDINGS, "10.1.0.1")


def test_new_binding_is_sent_before_repetitions():
    recent, old, new = many(3)
    assert due([recent, old, new], {recent: 99.0, old: 90.0}, 1, 100.0) == [new, old]


@pytest.mark.parametrize("hosts", [1, 10, 100, 500])
def test_rate_is_bounded_and_no_binding_expires_between_repetitions(hosts):
    neighbors, sent_s = many(plan.MAX_BINDINGS), {}
    for tick in range(round(2 * plan.LIFETIME_S / plan.TICK_S)):
        now_s = tick * plan.TICK_S
        batch = due(neighbors, sent_s, hosts, now_s)
        assert len(batch) <= plan.BINDINGS_PER_TICK and len(batch) * hosts <= plan.PACKETS_PER_TICK
        sent_s |= dict.fromkeys(batch, now_s)
        assert now_s - min(sent_s.values()) < plan.LIFETIME_S
    assert len(sent_s) >= 100


def test_table_that_holds_anything_but_mac_bindings_is_refused():
    known = f"""NXST_FLOW reply (xid=0x8):
 cookie=0xae, table=66, priority=100,reg0=0x9,reg15=0x1 actions=mod_dl_dst:{MAC},load:0x1->NXM_NX_REG10[6]
 cookie={COOKIE:#x}, table=67, priority=1,arp,arp_op=2 actions=learn(table=66)
"""
    assert is_known_layout(known)
    assert not is_known_layout(known + " cookie=0x1, table=66, priority=0,metadata=0x3 actions=resubmit(,67)\n")


def test_of_another_system_only_bindings_from_the_outage_are_kept():
    declared, old, new = binding(at_ms=1), binding(port="lrp-1", at_ms=99), binding(port="lrp-2", at_ms=100)
    assert to_keep([declared, old, new], PORTS, 100) == [new, declared]


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        pytest.param(binding(port="r2_public"), ([binding()], []), id="missing"),
        pytest.param(binding(mac=OWN_MAC, at_ms=99), ([binding()], []), id="changed-during-the-outage"),
        pytest.param(binding(mac=OWN_MAC, at_ms=101), ([], []), id="changed-after-the-outage"),
        pytest.param(binding(at_ms=101), ([], [binding()]), id="unchanged"),
    ],
)
def test_binding_is_restored_unless_sb_has_it_or_a_newer_one(stored, expected):
    assert to_restore([binding()], [stored]) == expected
