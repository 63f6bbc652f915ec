"""Which conntrack entries are replicated, and how a standby's table follows."""

import pytest

from ovenbird.controller.gateways.waiting_moves import WaitingMoves
from ovenbird.model.cluster_file import parse_cluster, render_cluster
from ovenbird.plan.gateways.rebalance import Move
from ovenbird.plan.host.announcing import Ingress
from ovenbird.plan.host.replicated_entries import PortEntries, RouterPort, audited_changes, entries_by_port, parse_line

ZONES = {"uuid_dnat": 7, "uuid_snat": 9, "vm1": 3}
OPEN = ",protoinfo=(state=ESTABLISHED)"


def port(name="gw", **fields):
    return RouterPort(name=name, router_names=("uuid", "r1"), ingress=Ingress(1, 1, ""), **fields)


def snat(outside="172.16.0.1", own_port=1000, seen_port=1000, zone=2, inside="10.0.0.5"):
    original = f"(src={inside},dst=8.8.8.8,sport={own_port},dport=53)"
    return f"tcp,orig={original},reply=(src=8.8.8.8,dst={outside},sport=53,dport={seen_port}),zone={zone}"


def test_lines_name_the_kind_of_zone_and_keep_marks_but_not_the_state():
    dump = [
        snat(zone=9) + ",mark=2,labels=0x10000000000000001" + OPEN,
        snat(zone=7, own_port=2) + ",protoinfo=(state=TIME_WAIT)",
        snat(zone=3, own_port=3) + OPEN,
        snat(zone=7, own_port=4).replace("tcp", "udp"),
    ]
    found = entries_by_port("\n".join(dump), [port()], ZONES, {})["gw"]
    marked = snat(zone=2) + ",mark=2,labels=0x10000000000000001"
    assert found == PortEntries({marked, snat(zone=1, own_port=4).replace("tcp", "udp")}, {snat(zone=1, own_port=2)})
    assert (parse_line(marked).mark, parse_line(marked).labels) == (2, 2**64 + 1)


def test_entries_go_with_the_port_that_owns_their_address_and_distributed_ones_stay():
    owners = {"172.16.0.1": "a", "172.17.0.1": "b", "172.16.0.9": ""}
    dump = "\n".join(snat(address, zone=9) + OPEN for address in (*owners, "172.18.0.1"))
    found = entries_by_port(dump, [port(name, is_only_port=False) for name in "ab"], ZONES, owners)
    assert {name: each.established for name, each in found.items()} == {"a": {snat()}, "b": {snat("172.17.0.1")}}
    del owners["172.17.0.1"]
    assert len(entries_by_port(dump, [port("a")], ZONES, owners)["a"].established) == 3


def test_first_standby_skips_gateways_whose_bfd_session_is_down():
    group = port(gateways=("g1", "g2", "g3", "g4"))
    assert [group.first_standby("g2", down) for down in (set(), {"g1"}, {"g1", "g3", "g4"})] == ["g1", "g3", "g1"]
    assert port(gateways=("g1",)).first_standby("g1", set()) == ""


@pytest.mark.parametrize("keeps_own", [False, True])
def test_audit_replaces_what_real_packets_have_touched_and_removes_what_conflicts(keeps_own):
    intact, touched, missing, closed, own = (snat(own_port=number, seen_port=number) for number in range(1, 6))
    conflicting = snat(inside="10.0.0.6", own_port=3, seen_port=3)
    table = PortEntries({intact, touched, closed, own}, {conflicting})
    changes = audited_changes({intact, touched, missing}, {intact, missing, closed}, table, keeps_own=keeps_own)
    assert (changes.replace, changes.add) == ({touched}, {missing})
    assert changes.remove == {closed, conflicting} | (set() if keeps_own else {own})


@pytest.mark.parametrize(
    "line", ["", snat(zone=0), snat(own_port=70000), snat("fd00::1"), snat("nonsense"), snat() + ",mark=9999999999"]
)
def test_invalid_lines_are_rejected(line):
    with pytest.raises(ValueError):
        parse_line(line)


def test_router_waits_with_all_its_ports_while_one_is_being_copied():
    waiting = WaitingMoves()
    for name in ("r1", "r1_other", "r2"):
        waiting.add(Move(name, "g1", "g2"))
    assert [move.router for move in waiting.take(lambda _: "g2", held={"r1_other"})] == ["r2"]
    assert [move.router for move in waiting.take(lambda _: "g2")] == ["r1", "r1_other"]


@pytest.mark.parametrize(("written", "mode"), [("off", "off"), ("Continuous", "continuous"), ("planned", "planned")])
def test_setting_is_read_as_people_write_it_and_stored_only_if_it_is_used(written, mode):
    text = f"name: c\nconnection_replication: {written}\nhosts: [{{name: h, address: 10.0.0.1, roles: [central]}}]"
    stored = render_cluster(parse_cluster(text).cluster)
    assert parse_cluster(stored).cluster.connection_replication == mode
    assert ("connection_replication" in stored) == (mode != "planned")
