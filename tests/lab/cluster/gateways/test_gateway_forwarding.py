"""A router is on the gateway that really forwards, and the gateways are quiet on their uplinks."""

import json
import re
import time
from collections import Counter

import pytest
from tests.lab.cluster.gateways.gateway_forwarding_support import lost, moves
from tests.lab.cluster.site import GATEWAYS, OUTSIDE, OUTSIDE_VLAN, ping, seconds_of
from tests.lab.labs import IN_GUEST
from tests.waiting import eventually_sync

from ovenbird_lab.drill.run.cluster_settings import moving_on_loss
from ovenbird_lab.drill.run.fault import make_fault

pytestmark = pytest.mark.lab
SLOW = 3 if IN_GUEST else 1
"""The drills of the same faults check the times."""


def inject(site, kind, node, **parameters):
    fault = make_fault(site.lab, kind, [node], **parameters)
    fault.inject()
    return fault


def has_copy(site, name):
    return "ovnsb_copy" in site.vswitch(name, "Open_vSwitch", "external_ids")[0]["external_ids"]["ovn-remote"]


def gateway(site, name):
    return next(one for one in site.api.get("/v1/gateways")["gateways"] if one["name"] == name)


def assert_router_leaves(site, kind, parameters, named):
    active, standby, began_s = site.active("r1"), site.standby("r1"), time.time()
    inject(site, kind, active, **parameters)
    eventually_sync(lambda: site.router("r1")["gateways"][0]["chassis"] == standby, within_s=30 * SLOW, every_s=0.5)
    print(f"moved after {time.time() - began_s:.1f} s")  # noqa: T201
    eventually_sync(lambda: re.search(named, gateway(site, active)["why"]), within_s=5)

    def is_reported():
        messages = (reason["message"] for reason in site.status()["reasons"])
        return any(re.search(named, message) and active in message for message in messages)

    # Lost flows can be back before the controller has published its hold-down.
    eventually_sync(is_reported, within_s=2)
    eventually_sync(lambda: lost(site) == 0, within_s=5 * SLOW)


@pytest.mark.parametrize(
    ("kind", "parameters", "named"),
    [
        pytest.param(
            "partition", {"peers": ["n1"], "direction": "out"}, "to n1 are down", id="cut", marks=pytest.mark.ci
        ),
        pytest.param("flows-lost", {}, "none of OVN's flows", id="flows"),
    ],
)
def test_router_leaves_a_gateway_that_loses_its_traffic(breakable, kind, parameters, named):
    assert_router_leaves(breakable, kind, parameters, named)


def test_partial_loss_moves_nothing_by_default_and_the_status_names_the_drain(breakable):
    site, began_s = breakable, time.time()
    active = site.active("r1")
    inject(site, "uplink-loss", active)
    eventually_sync(lambda: f"ovenbird gateway drain {active}" in site.cli("status").out, within_s=40, every_s=1)
    assert lost(site, 150, 0.1) > 0
    assert moves(site, began_s) == []


@pytest.fixture(scope="class")
def with_the_setting(whole):
    with moving_on_loss(whole.lab):
        whole.settled()
        yield
    whole.settled()


@pytest.mark.usefixtures("with_the_setting")
class TestMoveOnLoss:
    @pytest.mark.parametrize(
        ("kind", "parameters", "named"),
        [
            pytest.param("uplink-loss", {}, r"uplink to ext loses \d+ % of", id="uplink"),
            pytest.param("loss", {}, r"tunnels to .* lose \d+ %", id="underlay"),
            pytest.param("loss", {"peers": ["n1"], "direction": "in"}, "tunnels to n1 lose", id="one-host"),
            pytest.param("uplink-loss", {"percent": 100, "over_bytes": 1200}, "of full-size", id="large-out"),
            pytest.param(
                "uplink-loss", {"percent": 100, "over_bytes": 1200, "direction": "in"}, "of full-size", id="large-in"
            ),
        ],
    )
    def test_router_leaves_a_gateway_that_loses_some_of_its_traffic(self, breakable, kind, parameters, named):
        site = breakable
        active = site.active("r1")
        assert_router_leaves(site, kind, parameters, named)
        shown, settled_s = gateway(site, active), time.time()
        assert max(shown["tunnel_loss_percent"], shown["uplink_loss_percent"]["ext"]) > 1
        rates = re.findall(rf'_loss_ratio{{host="{active}".*}} (\S+)', site.cli("metrics").out)
        assert max(map(float, rates)) > 0.01
        assert (lost(site, 200, 0.1), moves(site, settled_s)) == (0, []), "for longer than hold-down and failback delay"


@pytest.mark.parametrize(("router", "workload", "target"), [("r1", "vm1", OUTSIDE), ("tenant", "vm4", OUTSIDE_VLAN)])
def test_router_leaves_a_gateway_whose_uplink_passes_arp_but_no_ip(breakable, router, workload, target):
    site = breakable
    active, standby = site.active(router), site.standby(router)
    node = site.lab.node(active)
    with site.capture(active, "eth1", "-Q", "in", f"src {target} or (vlan and src {target})") as seen:
        eventually_sync(lambda: len(seen.matching("echo reply")) > 8, within_s=10 * SLOW)
    chain = "add table netdev t; add chain netdev t c { type filter hook egress device eth1 priority 0; }"
    node.run(["nft", f"{chain}; add rule netdev t c ip daddr {target} drop"]).checked()
    try:
        assert not ping(site.workload(workload), target)
        eventually_sync(lambda: site.active(router) == standby, within_s=15 * SLOW, every_s=0.5)
        eventually_sync(lambda: ping(site.workload(workload), target), within_s=5 * SLOW)
        eventually_sync(lambda: f"IP probes to {target}" in gateway(site, active)["why"], within_s=5 * SLOW)
        reasons = [(reason["rule"], reason["subject"]) for reason in site.status()["reasons"]]
        assert reasons == [("gateway.no_forwarding", active)]
    finally:
        node.run(["nft", "delete table netdev t"]).checked()


def test_router_leaves_a_gateway_that_has_lost_only_its_vlan(breakable):
    site = breakable
    active, before = site.active("tenant"), {name: site.active(name) for name in ("r1", "r2", "r3")}
    with site.untrunked(active, 101):
        eventually_sync(
            lambda: site.active("tenant") != active and ping(site.workload("vm4"), OUTSIDE_VLAN), within_s=5
        )
        assert {name: site.active(name) for name in before} == before


def test_gateway_yields_without_the_central_hosts_but_not_the_last_one(breakable):
    site = breakable
    active, standby = site.active("r1"), site.standby("r1")

    def flows():
        eventually_sync(lambda: lost(site, 10) == 0, within_s=6 * SLOW)

    inject(site, "power-off", "c1")
    eventually_sync(lambda: all(has_copy(site, name) for name in GATEWAYS), within_s=30)
    first = inject(site, "link-down", active, interface="eth1")
    flows()
    first.heal()
    assert lost(site, 120, 0.1) == 0, "it does not preempt, nor does its block expire"
    inject(site, "link-down", standby, interface="eth1")
    flows()
    again = inject(site, "link-down", active, interface="eth1")
    assert lost(site, 30, 0.1) == 30
    assert ping(site.workload("vm1"), "172.16.0.102"), "a floating IP needs a gateway even from within"
    again.heal()
    flows()


def test_gateway_with_an_l2gateway_port_does_not_yield(breakable):
    site = breakable
    active = site.active("r1")
    port = f"lsp-set-type bridged l2gateway -- lsp-set-options bridged network_name=ext l2gateway-chassis={active}"

    def nbctl(words):
        site.central().run(["ovn-nbctl", "--wait=hv", *words.split()], timeout_s=30).checked()

    def yields():
        return site.lab.node(active).logs()["agent"].read_text().count('"uplink.yielded"')

    nbctl(f"ls-add bridged-switch -- lsp-add bridged-switch bridged -- {port}")
    eventually_sync(lambda: site.bound_to("bridged") == active, within_s=10)
    before, outage = yields(), inject(site, "power-off", "c1")
    try:
        for name in GATEWAYS:
            eventually_sync(lambda name=name: has_copy(site, name), within_s=30)
        inject(site, "link-down", active, interface="eth1")
        assert lost(site, 60 * SLOW, 0.1) == 60 * SLOW
        assert yields() == before
    finally:
        outage.heal()
        site.lab.up()
        eventually_sync(lambda: site.central().run(["ovn-nbctl", "ls-del", "bridged-switch"]).status == 0, within_s=30)


def test_copy_has_a_change_that_was_made_between_two_outages(breakable):
    site, node = breakable, breakable.lab.node("g1")

    def relayed():
        return node.run(["ovsdb-client", "--timeout=2", "dump", "unix:/run/ovn/ovnsb_relay.sock", "Address_Set"]).stdout

    def attempts():
        return node.path("/var/log/ovn/ovnsb_relay.log").read_text().count("suppressing further logging")

    inject(site, "kill", "g1", daemon="ovnsb_relay")  # to reset its backoff
    eventually_sync(lambda: "Address_Set" in relayed(), within_s=10)
    site.settled()
    before = attempts()
    refuse = "add table ip t; add chain ip t c { type filter hook input priority 0; }; add rule ip t c ip saddr "
    site.central().run(["nft", f"{refuse}{node.address} tcp dport 6642 reject with tcp reset"]).checked()
    try:
        site.central().run(["ovn-nbctl", "--wait=sb", "create", "Address_Set", "name=first"]).checked()
        eventually_sync(lambda: attempts() > before, within_s=20)  # it now waits for 8 s
        site.central().run(["ovn-nbctl", "--wait=sb", "set", "Address_Set", "first", "name=between"]).checked()
    finally:
        site.central().run(["nft", "delete table ip t"]).checked()
    try:
        eventually_sync(lambda: "between" in relayed(), within_s=2)
    finally:
        site.central().run(["ovn-nbctl", "destroy", "Address_Set", "between"]).checked()


VLANS = range(201, 220)


@pytest.mark.destructive
def test_budget_holds_with_21_vlans_and_100_floating_ips(whole):
    site = whole
    pool = {"pool": ["172.16.0.10-172.16.0.219"]}
    objects = [("ExternalNetwork", "public", {"physnet": "ext", "cidr": "172.16.0.0/24", "gateway": OUTSIDE} | pool)]
    for vlan in VLANS:
        port = f"ovs-vsctl add-port br-trunk v{vlan} tag={vlan} -- set Interface v{vlan} type=internal"
        site.outside.run(
            ["sh", "-ec", f"{port}; ip addr add 10.{vlan}.0.1/24 dev v{vlan}; ip link set v{vlan} up"]
        ).checked()
        spec = {"physnet": "ext", "vlan": vlan, "cidr": f"10.{vlan}.0.0/24", "gateway": f"10.{vlan}.0.1"}
        objects += [
            ("ExternalNetwork", f"v{vlan}", spec),
            ("Router", f"r{vlan}", {"external": {"network": f"v{vlan}"}}),
        ]
    for number in (*range(10, 90), *range(200, 220)):
        spec = {"network": "public", "port": f"p{number}", "address": f"172.16.0.{number}"}
        objects += [("Port", f"p{number}", {"network": "blue"}), ("FloatingIP", f"f{number}", spec)]
    site.apply("\n---\n".join(json.dumps({"kind": kind, "name": name, "spec": spec}) for kind, name, spec in objects))
    assert site.cli("wait").status == 0
    active, standby = site.active("r1"), site.standby("r1")

    def per_second(capture):
        return Counter(int(seconds_of(line)) for line in capture.lines if line[:1].isdigit())

    with site.capture(active, "eth1", "-Q", "out", "arp or (vlan and arp)") as sent:

        def is_quiet():
            counts = [per_second(sent)[int(time.time()) - ago] for ago in range(1, 11)]
            assert (min(counts) > 4, sum(counts) <= 100, max(counts) <= 12) == (True, True, True), counts
            return True

        eventually_sync(is_quiet, within_s=90, every_s=1)
    site.settled()
    # OVN's own announcements are not padded.
    with site.capture(standby, "eth1", "-Q", "out", "greater 60 and (arp or (vlan and arp))") as sent:
        assert site.cli("gateway", "move", "r1", "--to", standby, "--wait").status == 0
        assert lost(site, 50, 0.1) <= 1
    assert max(per_second(sent).values()) <= 20
    inject(site, "next-hop-cut", standby)
    eventually_sync(lambda: not gateway(site, standby)["carries"], within_s=3)


@pytest.mark.destructive  # the probes stay slow for minutes
def test_policed_arp_moves_nothing_and_is_only_a_warning(whole):
    site, began_s = whole, time.time()
    inject(site, "arp-policer", "outside")
    for _ in range(20):
        assert lost(site, 10, 0.1) == 0
        assert site.status()["reasons"] == []
    assert moves(site, began_s) == []
    assert "police or lose ARP" in " ".join(site.status()["warnings"])
