"""What workloads share is measured and can be limited. All rates are modest, and all loops are bounded."""

import contextlib
import json
import re
import select
import socket

import pytest
from tests.lab.cluster.site import OUTSIDE, R1, RunningCluster
from tests.lab.drift.changes import output
from tests.lab.drift.traffic import ECHO, EVERYTHING, Traffic, udp_socket
from tests.lab.labs import IN_GUEST
from tests.releases import OVN
from tests.waiting import eventually_sync

from ovenbird.plan.capabilities import Internals
from ovenbird_lab.lab.node import restart_agent

pytestmark = [pytest.mark.lab, pytest.mark.topology(EVERYTHING)]


@pytest.fixture(scope="module")
def traffic(shared_lab):
    return Traffic(RunningCluster(shared_lab))


def connect(site, count):
    """Return how many new connections of the guest get a reply."""
    answered = 0
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(udp_socket(site, "outside"))
        server.bind(("::", ECHO))
        for _ in range(count):
            client = stack.enter_context(udp_socket(site, "guest", socket.AF_INET))
            client.sendto(b"x", (OUTSIDE, ECHO))
            if select.select([server], [], [], 0.1)[0]:
                with contextlib.suppress(OSError):
                    server.sendto(*server.recvfrom(9))
                answered += bool(select.select([client], [], [], 0.1)[0])
    return answered


def warns(site, pattern):
    warnings = site.status()["warnings"]
    assert re.search(pattern, "\n".join(warnings)), warnings
    return True


def test_untouched_site_has_no_findings(traffic):
    site = traffic.site
    eventually_sync(lambda: site.cli("metrics").out.count("ovenbird_conntrack_usage_ratio{") == 4, within_s=15)
    assert not [one for one in site.status()["warnings"] if re.search("not Ovenbird's|changed|floods", one)]


def test_full_conntrack_table_is_named_with_its_user(traffic):
    site, gateway = traffic.site, traffic.site.active("r1")
    output(site, gateway, "ovs-appctl dpctl/flush-conntrack; ovs-appctl dpctl/ct-set-maxconns 300")
    connect(site, 230)
    eventually_sync(lambda: warns(site, rf"conntrack table on {gateway} is [78]. % full"), within_s=10)
    connect(site, 100)
    assert traffic.unanswered(["SNAT"])
    (reason,) = eventually_sync(lambda: site.status()["reasons"], within_s=10)
    assert "most entries belong to Router/r1, mostly from 192.168.1.70" in reason["message"]
    assert f'conntrack_usage_ratio{{host="{gateway}"}} 1.0' in site.cli("metrics").out
    output(site, reason["repair"]["host"], reason["repair"]["command"])
    assert traffic.broken() == []
    site.settled()


@pytest.mark.parametrize(
    ("kind", "name", "spec"),
    [
        ("Port", "guest", {"network": "blue", "address": "192.168.1.70", "mac": "52:54:00:00:00:70"}),
        ("Router", "r1", {"external": {"network": "public", "address": R1}}),
    ],
    ids=["port", "router"],
)
def test_connection_limit_holds_and_spares_the_others(traffic, kind, name, spec):
    site = traffic.site
    host = "n1" if kind == "Port" else site.active("r1")

    def limits():
        return output(site, host, "ovs-appctl dpctl/ct-get-limits")

    site.apply(json.dumps({"kind": kind, "name": name, "spec": spec | {"max_connections": 30}}))
    assert site.cli("wait").status == 0
    eventually_sync(lambda: "limit=30" in limits(), within_s=10)
    output(site, host, "ovs-appctl dpctl/flush-conntrack")
    answered = connect(site, 60)
    # The userspace datapath forwards the excess of a port without tracking it.
    assert 20 <= answered <= (30 if IN_GUEST or kind == "Router" else 60)
    assert traffic.unanswered(["SNAT" if kind == "Port" else "external VLAN"]) == []
    eventually_sync(lambda: warns(site, f"{kind}/{name} uses 100 % of its max_connections on {host}"), within_s=10)
    restart_agent(site.lab.node(host))
    site.apply(json.dumps({"kind": kind, "name": name, "spec": spec}))
    eventually_sync(lambda: "limit=30" not in limits(), within_s=10)
    eventually_sync(lambda: connect(site, 60) == 60, within_s=10)


def measured_limits(site, host):
    """Return the objects whose limit a host reports on. A new agent has not measured any usage yet."""
    return site.facts(host).get("usage", {}).get("limit_percent", ())


def test_connection_limit_spares_a_foreign_router_with_a_similar_name(traffic):
    site, host = traffic.site, traffic.site.active("r1")
    declared = site.cli("get", "router", "r1", "-o", "yaml").out

    def zones():
        return set(re.findall(r"nat (\d+)", output(site, host, "ovn-appctl -t ovn-controller ct-zone-list")))

    def limited():
        return set(re.findall(r"zone=(\d+),limit=30", output(site, host, "ovs-appctl dpctl/ct-get-limits")))

    own = zones()
    router = f"lr-add r1_x -- set Logical_Router r1_x options:chassis={host} -- lrp-add r1_x x 0a:0:0:0:0:1 10.9.0.1/24"
    output(site, "c1", f"ovn-nbctl --wait=hv {router}")
    try:
        foreign = eventually_sync(lambda: zones() - own, within_s=10)
        site.apply(declared.replace("spec:\n", "spec:\n  max_connections: 30\n"))
        eventually_sync(lambda: "Router/r1" in measured_limits(site, host), within_s=20)
        assert not limited() & foreign
    finally:
        output(site, "c1", "ovn-nbctl lr-del r1_x")
        site.apply(declared)
    eventually_sync(lambda: not limited(), within_s=10)


@pytest.fixture
def limited_by_another_program(traffic):
    """One limit in conf.db makes Open vSwitch refuse all from ovs-dpctl. Yields the limits of the guest's host."""
    site, datapath = traffic.site, "system" if IN_GUEST else "netdev"
    if not Internals(OVN).sets_zone_limits:
        pytest.skip("needs OVN 24.09")
    declared = site.cli("get", "port", "guest", "-o", "yaml").out
    output(site, "n1", f"ovs-vsctl set-zone-limit {datapath} 60000 7")
    site.apply(declared.replace("spec:\n", "spec:\n  max_connections: 30\n"))
    yield lambda: output(site, "n1", "ovs-appctl dpctl/ct-get-limits")
    site.apply(declared)
    output(site, "n1", f"ovs-vsctl del-zone-limit {datapath} 60000")


def test_connection_limit_holds_beside_a_limit_of_another_program(traffic, limited_by_another_program):
    eventually_sync(lambda: "limit=30" in limited_by_another_program(), within_s=15)
    eventually_sync(lambda: "Port/guest" in measured_limits(traffic.site, "n1"), within_s=20)


def test_connection_limit_that_is_refused_is_reported(traffic, limited_by_another_program):
    """NB lacks the option while the active controller is of an older version."""
    site = traffic.site
    eventually_sync(lambda: "limit=30" in limited_by_another_program(), within_s=15)
    assert site.cli("pause", "--reason", "test").status == 0
    try:
        output(site, "c1", "ovn-nbctl remove Logical_Switch_Port guest options ct-zone-limit")
        eventually_sync(lambda: warns(site, "max_connections of Port/guest is not in effect: .*database"), within_s=30)
        assert site.facts("n1").get("usage", {}).get("conntrack_max")
    finally:
        site.cli("resume")
    eventually_sync(lambda: "not in effect" not in str(site.status()["warnings"]), within_s=30)


def test_flood_of_ovn_controller_is_limited_and_named(traffic):
    """The rate is lowered during a pause, because a slow machine cannot exceed the default."""
    site = traffic.site
    (meter,) = site.nb("Meter", "bands", where=["name=copp_Router_r1"])

    def floods():
        with udp_socket(site, "guest", socket.AF_INET) as sender, contextlib.suppress(BlockingIOError):
            for _ in range(100):
                sender.sendto(b"x", ("192.168.2.200", ECHO))  # nobody answers ARP for it
        return warns(site, r"Router/r1 floods ovn-controller on n1: .* dropped \d+ packets")

    assert site.cli("pause", "--reason", "test").status == 0
    try:
        output(site, "c1", f"ovn-nbctl --wait=hv set Meter_Band {meter['bands']} rate=10 burst_size=10")
        eventually_sync(floods, within_s=20, every_s=3)
        assert traffic.unanswered(["DHCP", "DNS"]) == []
    finally:
        assert site.cli("resume").status == 0
    assert 'copp_dropped_packets{host="n1",object="Router/r1"}' in site.cli("metrics").out
    traffic.await_all()


@pytest.mark.destructive
def test_growth_of_learned_addresses_is_named(traffic):
    site = traffic.site
    (port,) = site.sb("Port_Binding", "datapath", "tunnel_key", where=["logical_port=guest"])
    (switch,) = site.sb("Datapath_Binding", "tunnel_key", where=["external_ids:name=blue"])
    # This port learns no addresses. After an update of such a port, OVN 25.03 deletes its rows until a recomputation.
    output(site, "c1", "ovn-appctl -t /run/ovn/ovn-northd.ctl inc-engine/recompute; ovn-nbctl --wait=sb sync")
    for high in range(20):
        keys = {"dp_key": switch["tunnel_key"], "port_key": port["tunnel_key"]}
        macs = ("02:00:00:" + (high << 16 | low).to_bytes(3).hex(":") for low in range(500))
        inserts = [{"op": "insert", "table": "FDB", "row": keys | {"mac": mac}} for mac in macs]
        words = ["ovsdb-client", "transact", "unix:/run/ovn/ovnsb_db.sock", json.dumps(["OVN_Southbound", *inserts])]
        site.central().run(words, timeout_s=30).checked()
    eventually_sync(lambda: warns(site, "port guest has added 10,000 addresses to FDB"), within_s=20, every_s=1)
    assert 'learned_addresses{port="r1_public",table="MAC_Binding"}' in site.cli("metrics").out
