"""Which conntrack entries are replicated, and how a standby's table follows."""

from itertools import islice

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.plan.conntrack.entries import Phase, parse_entries
from ovenbird.plan.diagnosis.replication import replication_findings
from ovenbird.plan.gateway_host.announcing.schedule import Ingress
from ovenbird.plan.replication.entries import NOTHING, RouterPort, Selection, parse_line
from ovenbird.plan.replication.replicas import Audit, Replicas, ShardedDict

ZONES = {"uuid_dnat": 7, "uuid_snat": 9, "vm1": 3}
OPEN = ",protoinfo=(state=ESTABLISHED)"


def port(name="gw", **fields):
    return RouterPort(name=name, router_names=("uuid", "r1"), ingress=Ingress(1, 1, ""), **fields)


def snat(outside="172.16.0.1", own_port=1000, seen_port=1000, zone=2, inside="10.0.0.5"):
    original = f"(src={inside},dst=8.8.8.8,sport={own_port},dport=53)"
    return f"tcp,orig={original},reply=(src=8.8.8.8,dst={outside},sport=53,dport={seen_port}),zone={zone}"


def placed(dump, ports, owners):
    selection = Selection(ports, ZONES, owners)
    return [selection.place(each) for each in parse_entries("\n".join(dump), set(ZONES.values()))]


def test_lines_name_the_kind_of_zone_and_keep_marks_but_not_the_state():
    dump = [
        snat(zone=9) + ",mark=2,labels=0x10000000000000001" + OPEN,
        snat(zone=3, own_port=3) + OPEN,
        snat(zone=7, own_port=4).replace("tcp", "udp"),
    ]
    marked = snat(zone=2) + ",mark=2,labels=0x10000000000000001"
    assert placed(dump, [port()], {}) == [("gw", marked), None, ("gw", snat(zone=1, own_port=4).replace("tcp", "udp"))]
    entry = parse_line(marked, {1: 7, 2: 9})
    assert (entry.zone, entry.mark, entry.labels) == (9, 2, 2**64 + 1)


def test_dump_tells_how_far_a_connection_is():
    dump = "\n".join(f"{snat()},protoinfo=(state={state})" for state in ("SYN_SENT", "ESTABLISHED", "TIME_WAIT"))
    assert [each.phase for each in parse_entries(dump, {2})] == list(Phase)


def test_entries_go_with_the_port_that_owns_their_address_and_distributed_ones_stay():
    owners = {"172.16.0.1": "a", "172.17.0.1": "b", "172.16.0.9": ""}
    dump = [snat(address, zone=9) + OPEN for address in (*owners, "172.18.0.1")]
    both = [port(name, is_only_port=False) for name in "ab"]
    assert placed(dump, both, owners) == [("a", snat()), ("b", snat("172.17.0.1")), None, None]
    del owners["172.17.0.1"]
    assert [each and each[0] for each in placed(dump, [port("a")], owners)] == ["a", "a", None, "a"]


def test_only_changes_that_reassign_entries_need_a_new_dump():
    def changed(ports, zones=ZONES, **owners):
        return Selection(ports, zones, owners).changed_ports(Selection(ports, ZONES, {}))

    assert changed([port()], new="gw") == set()
    assert changed([port()], distributed="") == changed([port()], ZONES | {"uuid_snat": 5}) == {"gw"}
    assert changed([port(name, is_only_port=False) for name in "ab"], new="b") == {"b"}
    assert Selection([port()], ZONES, {}).changed_ports(NOTHING) == {"gw"}


def test_first_standby_skips_gateways_whose_bfd_session_is_down():
    group = port(gateways=("g1", "g2", "g3", "g4"))
    assert [group.first_standby("g2", down) for down in (set(), {"g1"}, {"g1", "g3", "g4"})] == ["g1", "g3", "g1"]
    assert port(gateways=("g1",)).first_standby("g1", set()) == ""


@pytest.mark.parametrize("keeps_own", [False, True])
def test_audit_replaces_what_real_packets_have_touched_and_removes_what_conflicts(keeps_own):
    intact, touched, missing, closed, own = (snat(own_port=number, seen_port=number) for number in range(1, 6))
    conflicting = snat(inside="10.0.0.6", own_port=3, seen_port=3)
    replicas = Replicas()
    replicas.update([intact, missing, closed], [])
    replicas.missing = ShardedDict()
    replicas.update([touched], [closed])
    audit = Audit(replicas, keeps_own=keeps_own)
    list(audit.prepare())
    for line in (intact, touched, closed, own, conflicting):
        audit.see(line, is_established=line != conflicting)
    list(audit.conclude())
    assert (dict(replicas.missing.items()), replicas.installed) == ({touched: True, missing: False}, 1)
    assert set(replicas.obsolete) == {closed, conflicting} | (set() if keeps_own else {own})


@given(st.lists(st.tuples(st.integers(0, 600), st.booleans()), max_size=200), st.sets(st.integers(0, 600)))
def test_iteration_yields_every_lasting_key_once_while_others_change(changes, lasting):
    sharded, plain = ShardedDict(), dict.fromkeys(lasting, True)
    for key in lasting:
        sharded[key] = True
    seen, running, copy = [], iter(sharded), sharded.copy()
    for key, exists in changes:
        seen += islice(running, 1)
        if exists:
            sharded[key] = plain[key] = True
        elif key not in lasting:
            assert sharded.pop(key) == plain.pop(key, None)
    assert sorted(key for key in (*seen, *running) if key in lasting) == sorted(lasting)
    assert (dict(sharded.items()), len(sharded)) == (plain, len(plain))
    assert all(map(copy.pop, lasting))
    assert (list(copy), dict(sharded.items())) == ([], plain)


@pytest.mark.parametrize(
    "line", ["", snat(zone=0), snat(own_port=70000), snat("fd00::1"), snat("nonsense"), snat() + ",mark=9999999999"]
)
def test_invalid_lines_are_rejected(line):
    with pytest.raises(ValueError):
        parse_line(line, {1: 7, 2: 9})


@pytest.mark.parametrize(("written", "mode"), [("off", "off"), ("Continuous", "continuous"), ("planned", "planned")])
def test_setting_is_read_as_people_write_it_and_stored_only_if_it_is_used(written, mode):
    text = f"name: c\nconnection_replication: {written}\nhosts: [{{name: h, address: 10.0.0.1, roles: [central]}}]"
    stored = render_cluster(parse_cluster(text).cluster)
    assert parse_cluster(stored).cluster.connection_replication == mode
    assert ("connection_replication" in stored) == (mode != "planned")


@pytest.mark.parametrize(
    ("mode", "kernel_hosts", "is_suggested"),
    [("planned", "ab", True), ("planned", "a", False), ("continuous", "ab", False), ("off", "ab", False)],
)
def test_check_suggests_continuous_replication_on_the_kernel_datapath(mode, kernel_hosts, is_suggested):
    hosts = "[{name: a, address: 10.0.0.1, roles: [central, gateway]}, {name: b, address: 10.0.0.2, roles: [gateway]}]"
    cluster = parse_cluster(f"name: c\ntls: /keys\nconnection_replication: {mode}\nhosts: {hosts}").cluster
    assert [each.rule for each in replication_findings(cluster, set(kernel_hosts))] == [
        "gateway.replication"
    ] * is_suggested
