"""Which conntrack entries the agent flushes, and which it traces through the ACLs."""

import asyncio
import time

import pytest

from ovenbird.host.conntrack.table import sweep_when_due
from ovenbird.plan.conntrack import addresses
from ovenbird.plan.conntrack.entries import Ends, Entry, parse_entries
from ovenbird.plan.conntrack.nat import InForce, Translations, rule_of, with_companions
from ovenbird.plan.conntrack.security_groups import is_untracked, local_port, probes_of
from ovenbird.plan.objects.names import logical_router
from ovenbird.process.agent_state import repair_pause

DUMP = """\
udp,orig=(src=10.0.0.1,dst=10.0.0.2,sport=1,dport=2),reply=(src=10.0.0.2,dst=10.0.0.1,sport=2,dport=1)
47,orig=(src=fd00::1,dst=fd00::2,sport=0,dport=0),reply=(src=fd00::2,dst=fd00::1,sport=0,dport=0),zone=5,mark=1
icmp,orig=(src=10.0.0.1,dst=10.0.0.2,id=7,type=8,code=0),reply=(src=10.0.0.2,dst=10.0.0.1,id=7,type=0,code=0),zone=5
tcp,orig=(src=10.0.0.1,dst=10.0.0.9,sport=1,dport=2),reply=(src=10.0.0.2,dst=10.0.0.1,sport=2,dport=1),zone=5,\
labels=0x2,protoinfo=(state=ESTABLISHED)
udp,orig=(src=10.0.0.1,dst=10.0.0.2,sport=1,dport=2),reply=(src=10.0.0.2,dst=10.0.0.1,sport=2,dport=1),zone=55
"""
ARRIVAL = "Final flow: reg11=0x4,reg12=0x5,reg13=0x3,reg14=0x2,metadata=0x1a,in_port=7,vlan_tci=0x0000\n"
FAR, ROUTER, FLOATING, BALANCED = "203.0.113.1", "172.16.0.1", "172.16.0.2", "172.16.0.3"
FLOWS = [
    ('ip && ip4.src == 10.0.0.0/24 && outport == "r_public"', f"ct_snat_in_czone({ROUTER});"),
    ('ip && ip4.src == 10.0.0.0/24 && outport == "r_other"', "ct_snat(172.17.0.1);"),
    ('ip && ip4.src == 10.0.0.2 && outport == "r_public"', f"eth.src = 0a:00:00:00:00:01; ct_snat({FLOATING});"),
    (f'ip && ip4.dst == {FLOATING} && inport == "r_public"', "ct_dnat(10.0.0.2);"),
    ("ip && ip6.dst == 2001:db8:0::2", "flags.loopback = 1; ct_dnat(fd00:0::2);"),
    (f"ct.new && ip4.dst == {BALANCED} && udp.dst == 53", 'ct_lb_mark(backends=10.0.0.5:53; hash_fields="ip_src");'),
    (f"ct.new && ip4.dst == {BALANCED} && udp.dst == 54", "drop;"),
    ("ct.new && ip6.dst == 2001:db8::3 && udp.dst == 53", "ct_lb_mark(backends=[fd00::5]:53,[fd00::6]:53);"),
    (
        f"ct.new && ip4.dst == {BALANCED} && reg1[16..23] == 17 && reg1[0..15] == 55",
        "ct_lb_mark(backends=10.0.0.5:55);",
    ),
    (f"ct.new && ip4.dst == {BALANCED} && reg1[16..23] == 6 && reg1[0..15] == 54", "ct_lb_mark(backends=10.0.0.5:54);"),
    ("ip", "ct_snat;"),
]
RULES = [rule for flow in FLOWS if (rule := rule_of("r", *flow))]
ROUTERS = {1: "r", 2: "r", 3: "another"}
TCP, UDP = 6, 17


def outbound(inside: str, outside: str, protocol: int = UDP, zone: int = 1) -> Entry:
    return Entry(zone=zone, protocol=protocol, original=Ends(inside, FAR, 9, 53), reply=Ends(FAR, outside, 53, 9))


def inbound(outside: str, inside: str, protocol: int = UDP, port: int = 53, *, balanced: bool = False) -> Entry:
    ends = {"original": Ends(FAR, outside, 9, port), "reply": Ends(inside, FAR, port, 9)}
    return Entry(zone=1, protocol=protocol, is_balanced=balanced, **ends)


def test_only_the_entries_of_the_requested_zones_are_read():
    gre, ping, balanced = parse_entries(DUMP, {5})
    assert (gre.protocol, gre.original, gre.is_blocked) == (47, Ends("fd00::1", "fd00::2"), True)
    assert ping.original.icmp == (7, 8, 0)
    assert (balanced.is_balanced, balanced.is_blocked, balanced.reply.source) == (True, False, "10.0.0.2")


@pytest.mark.parametrize(
    ("entry", "is_stale"),
    [
        (outbound("10.0.0.1", ROUTER), False),
        (outbound("10.0.0.1", "10.0.0.1"), False),
        (outbound("10.0.0.2", FLOATING), False),
        (outbound("10.0.0.2", "172.17.0.1"), False),
        (outbound("10.0.0.2", ROUTER), True),
        (outbound("10.0.0.2", ROUTER, TCP), False),
        (outbound("10.9.0.1", ROUTER), True),
        (outbound("10.9.0.1", ROUTER, TCP), False),
        (outbound("10.0.0.1", FLOATING, TCP), True),
        (outbound("10.0.0.1", "172.16.0.99", TCP), True),
        (outbound("10.0.0.1", ROUTER, zone=3), True),
        (outbound("10.0.0.1", "172.16.0.99", zone=4), False),
        (inbound(FLOATING, "10.0.0.2"), False),
        (inbound("2001:db8::2", "fd00::2"), False),
        (inbound(FLOATING, "10.0.0.1", TCP), True),
        (inbound(BALANCED, "10.0.0.5", balanced=True), False),
        (inbound(BALANCED, "10.0.0.6", balanced=True), True),
        (inbound(BALANCED, "10.0.0.6", TCP, balanced=True), False),
        (inbound(BALANCED, "10.0.0.6", port=54, balanced=True), False),
        (inbound(BALANCED, "10.0.0.5", port=55, balanced=True), False),
        (inbound(BALANCED, "10.0.0.6", port=55, balanced=True), True),
        (inbound("2001:db8::3", "fd00::6", balanced=True), False),
        (inbound("2001:db8::3", "fd00::7", balanced=True), True),
    ],
)
def test_an_entry_is_stale_only_if_its_translation_is_not_in_force(entry: Entry, is_stale: bool):
    assert InForce(RULES, ROUTERS).is_stale(entry) == is_stale


def test_udp_client_leaves_an_excluded_target_although_another_router_has_the_same_addresses():
    match = f"ct.new && ip4.dst == {BALANCED} && udp.dst == 53"
    backends = ("10.0.0.5:53", "10.0.0.5:53,10.0.0.6:53", "10.0.0.7:53")
    in_force = InForce([rule_of("", match, f"ct_lb_mark(backends={targets});") for targets in backends], ROUTERS)
    stale = [number for number in (5, 6, 7) if in_force.is_stale(inbound(BALANCED, f"10.0.0.{number}", balanced=True))]
    assert stale == [6]


def test_a_hairpin_survives_in_the_zone_that_its_network_shares_with_a_router_of_the_same_name():
    ends = {"original": Ends("10.0.0.5", "10.0.0.5", 9, 80), "reply": Ends("10.0.0.5", BALANCED, 80, 9)}
    assert not InForce(RULES, ROUTERS).is_stale(Entry(zone=1, protocol=TCP, **ends))


def test_only_own_routers_that_are_still_in_the_southbound_database_lose_entries():
    zones = {"uuid-1_snat": 1, "r2_dnat": 2, "foreign_snat": 3, "web1": 4}
    translations = Translations()
    for uuid, name, nb_uuid in (
        ("uuid-1", "r1", logical_router("r1")),
        ("uuid-2", "r2", logical_router("r2")),
        ("uuid-3", "foreign", "6f1c0a52-7d0e-4b7e-9c53-0d6a8f1e2b34"),
    ):
        translations.read_datapath(uuid, {"external_ids": {"name": name, "logical-router": nb_uuid}})
    entries = [outbound("10.0.0.1", ROUTER, zone=zone) for zone in (1, 2, 3)]
    assert translations.swept_zones(zones) == {1, 2, 4}
    assert list(filter(translations.in_force(zones).is_stale, entries)) == entries[:2]

    flow = {"logical_datapath": "uuid-1", "match": FLOWS[0][0], "actions": FLOWS[0][1]}
    translations.read_flow("flow", flow)
    assert list(filter(translations.in_force(zones).is_stale, entries)) == entries[1:2]

    # ovn-controller keeps its flows while a recreated SB is empty.
    translations.read_flow("flow", None)
    for uuid in ("uuid-1", "uuid-2", "uuid-3"):
        translations.read_datapath(uuid, None)
    assert not list(filter(translations.in_force(zones).is_stale, entries))


async def test_a_pause_defers_a_pass_until_it_is_over(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(repair_pause, "until_s", time.time() + 0.6)
    due, began_s = asyncio.Event(), asyncio.Queue[float]()
    due.set()
    task = asyncio.create_task(sweep_when_due(due, lambda: began_s.put(time.time())))
    try:
        assert await asyncio.wait_for(began_s.get(), 10) >= repair_pause.until_s
    finally:
        task.cancel()


def test_the_keys_of_a_port_are_those_of_the_installed_flows():
    port = local_port(ARRIVAL, 3, ["0a:00:00:00:00:01 10.0.0.1"])
    assert port is not None
    assert (port.datapath, port.key) == (0x1A, 2)
    assert local_port("Final flow: unchanged\n", 3, ["0a:00:00:00:00:01 10.0.0.1"]) is None


def test_an_inbound_connection_is_also_flushed_from_the_other_zone_of_its_router():
    found = with_companions([inbound(FLOATING, "10.0.0.1")], ROUTERS)
    assert [(each.zone, each.original.destination) for each in found] == [(1, FLOATING), (2, "10.0.0.1")]


def test_the_direction_follows_from_the_addresses_and_tcp_and_dhcp_are_left_alone():
    port = local_port(ARRIVAL, 3, ["unknown", "0a:00:00:00:00:01 10.0.0.1 10.8.0.0/16"])
    assert port is not None

    def directions(ends: Ends, protocol: int = UDP) -> list[bool]:
        entry = Entry(zone=3, protocol=protocol, original=ends, reply=ends.reversed())
        return [each.is_outbound for each in probes_of(entry, port, ())]

    assert directions(Ends("10.8.0.1", FAR, 9, 53)) == [True]
    assert directions(Ends(FAR, "10.0.0.1"), 47) == [False]
    assert directions(Ends(FAR, "10.7.0.1", 9, 53)) == [False, True]
    assert directions(Ends(FAR, "10.0.0.1", 9, 53), TCP) == []
    assert directions(Ends("10.0.0.254", "10.0.0.1", 67, 68)) == []


def test_missing_flows_do_not_count_as_an_untracked_network():
    assert is_untracked("Datapath actions: 5\n")
    assert not is_untracked("Datapath actions: drop\n")
    assert not is_untracked("Datapath actions: ct,recirc(0x1)\n")


def test_address_is_released_when_it_loses_or_changes_its_port() -> None:
    def binding(name: str, switch: str, owner: str, mac: str = "router") -> dict[str, object]:
        return {"logical_port": name, "datapath": switch, "mac": {mac}, "external_ids": {"ovenbird-owner": owner}}

    def owners(**ports: str) -> addresses.Owners:
        peers = [binding(f"{name}_to_{router}", name, f"Network/{name}") for name, router in (("a", "r1"), ("b", "r2"))]
        rows = [binding(name, switch, f"Port/{name}", "0a:00:00:00:00:01 10.0.0.2") for name, switch in ports.items()]
        return addresses.owners_of(peers + rows)

    before, routers = owners(old="a", twin="b"), {"r1", "r2"}
    assert addresses.released(before, before, routers) == set()
    for now in (owners(twin="b"), owners(new="a", twin="b")):
        assert addresses.released(before, now, routers) == {("r1", "10.0.0.2")}
    assert addresses.released(before, {}, ()) == set(), "SB is being rebuilt"
