"""Dual stack through gateways: addresses, routes, inbound and outbound traffic, announcements and failover."""

import contextlib
import json
import os
import signal
from collections.abc import Iterator

import pytest
from tests.lab.cluster.announcements import REPEATED, repeated_s, sent_s
from tests.lab.cluster.gateway_watch import GatewayWatch
from tests.lab.cluster.site import DECLARED, GATEWAYS, OUTSIDE6, VLAN, RunningCluster, own_address6, ping, seconds_of
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Database
from ovenbird.model.errors import Degraded, UserError
from ovenbird.process.system.keys import command_options
from ovenbird_lab.lab.faults import PowerOff
from ovenbird_lab.lab.node import Node, Workload

pytestmark = pytest.mark.lab

FLOATING6, DISTRIBUTED6, BALANCED6 = "2001:db8::102", "2001:db8::164", "2001:db8::150"
VLAN_HOP, FAR = "fe80::fe", "2001:db8:ffff::1"
"""The upstream router in the VLAN, by its link-local address, and an address behind it."""
WHERE = {"vm61": "n1", "vm62": "n2", "vm63": "n1", "vm64": "n2", "vm65": "n1", "vm66": "n2"}
DNS6 = ["fd00::53", "fd00::54"]
BEHIND, BEHIND_HOP = "2001:db8:7::1", "2001:db8:61::800:ff:fe00:61"
"""An address behind a workload, and that workload's own address."""
RACK6 = "2001:db8::65"
CHANGED = {
    ("ExternalNetwork", "public"): {"cidr6": "2001:db8::/64", "gateway6": OUTSIDE6},
    ("ExternalNetwork", "tenant-uplink"): {"cidr6": "2001:db8:101::/64", "gateway6": VLAN_HOP},
    ("Router", "tenant"): {"external": {"network": "tenant-uplink", "snat6": True, "address6": "2001:db8:101::9"}},
}
ADDED = f"""
{{kind: Network, name: routed6, spec: {{cidr: 192.168.61.0/24, cidr6: "2001:db8:61::/64", router: r1}}}}
---
{{kind: Network, name: private6, spec: {{cidr: 192.168.62.0/24, cidr6: "fd00:62::/64", router: r1}}}}
---
{{kind: Network, name: hidden6, spec: {{cidr: 192.168.63.0/24, cidr6: "fd00:63::/64", dns6: {DNS6}, router: tenant}}}}
---
{{kind: Network, name: told6,
 spec: {{cidr: 192.168.66.0/24, cidr6: "fd00:66::/64", dhcp6: true, dns6: {DNS6}, router: r1}}}}
---
kind: Router
name: rack6
spec:
  external: {{network: public, address6: "{RACK6}"}}
  gateways: {{redirect: bridged, failback_delay_s: 5}}
---
{{kind: Network, name: rack6-web,
 spec: {{cidr: 192.168.65.0/24, cidr6: "2001:db8:65::/64", router: rack6, physnet: ext, vlan: 265}}}}
---
{{kind: Port, name: vm61, spec: {{network: routed6, mac: "0a:00:00:00:00:61", port_security: false}}}}
---
{{kind: Port, name: vm62, spec: {{network: private6}}}}
---
{{kind: Port, name: vm63, spec: {{network: hidden6}}}}
---
{{kind: Port, name: vm64, spec: {{network: routed6}}}}
---
{{kind: Port, name: vm65, spec: {{network: rack6-web}}}}
---
{{kind: Port, name: vm66, spec: {{network: told6}}}}
---
kind: LoadBalancer
name: balanced6
spec:
  network: public
  address6: "{BALANCED6}"
  ports: [{{port: 8080, targets: [{{port: vm61}}, {{port: vm62}}]}}]
---
{{kind: FloatingIP, name: floating6, spec: {{network: public, port: vm62, address6: "{FLOATING6}"}}}}
---
{{kind: FloatingIP, name: own6, spec: {{network: public, port: vm64, address6: "{DISTRIBUTED6}", distributed: true}}}}
"""
FIRST_WITHIN_S = 0.7
"""Measured from the claim. OVN never announces IPv6 addresses, and announces IPv4 only after a second."""
TURN_S = 7 / 5
"""The seven addresses of r1 are announced in turn, five a second."""
HANDED_OVER_S = 3.0
FOREIGN_MAC = "0a:66:00:00:00:66"
SERVER = """
import socket, sys
listener = socket.create_server(("::", 8080), family=socket.AF_INET6)
while True:
    connection, _ = listener.accept()
    connection.sendall(sys.argv[1].encode())
    connection.close()
"""
CLIENT = """
import socket, sys
for _ in range(16):
    try:
        with socket.create_connection((sys.argv[1], 8080), timeout=1) as connection:
            print(connection.recv(99).decode())
    except OSError as error:
        print("failed:", error)
"""
SOLICIT, INFORMATION = 1, 11
DHCPV6 = """
import json, os, socket, struct, sys
def options(data):
    while data:
        code, length = struct.unpack("!HH", data[:4])
        yield code, data[4:4 + length]
        data = data[4 + length:]
def addresses(data):
    return [socket.inet_ntop(socket.AF_INET6, data[at:at + 16]) for at in range(0, len(data), 16)]
mac = bytes.fromhex(open("/sys/class/net/eth0/address").read().replace(":", ""))
index, message = socket.if_nametoindex("eth0"), int(sys.argv[1])
asked = bytes((message,)) + os.urandom(3)
asked += struct.pack("!HHHH", 1, 10, 3, 1) + mac + struct.pack("!HHH", 6, 2, 23)
if message == 1:
    asked += struct.pack("!HHIII", 3, 12, 1, 0, 0)
client = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
client.bind(("::", 546))
client.settimeout(2)
client.sendto(asked, ("ff02::1:2", 547, 0, index))
found = dict(options(client.recv(2000)[4:]))
inner = dict(options(found.get(3, bytes(12))[12:]))
print(json.dumps({"dns": addresses(found.get(23, b"")), "addresses": addresses(inner.get(5, b"")[:16])}))
"""


@pytest.fixture(scope="module")
def dual(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with IPv6 added, and with workloads behind its routers."""
    site, before = whole, {}
    for (kind, name), more in CHANGED.items():
        before[kind, name] = site.api.get(f"/v1/objects/{kind}/{name}")["spec"]
        spec = {key: value for key, value in before[kind, name].items() if value is not None}
        site.apply(json.dumps({"kind": kind, "name": name, "spec": {**spec, **more}}))
    site.apply(ADDED)
    r1 = {key: value for key, value in site.api.get("/v1/objects/Router/r1")["spec"].items() if value is not None}
    route = {"to": "2001:db8:7::/48", "via": BEHIND_HOP}
    site.apply(json.dumps({"kind": "Router", "name": "r1", "spec": {**r1, "routes": [route]}}))
    for port, node in WHERE.items():
        site.api.post("/v1/attachments", {"port": port, "node": node, "spec": {"type": "namespace", "address": "dhcp"}})
    upstream = (
        ("addr", "add", f"{VLAN_HOP}/64", "dev", f"vlan{VLAN}", "nodad"),
        ("addr", "add", f"{FAR}/128", "dev", "lo"),
        ("route", "add", "2001:db8:101::/64", "dev", f"vlan{VLAN}"),
        ("route", "add", "2001:db8:61::/64", "via", router6(site, "r1")),
        ("route", "add", "2001:db8:7::/48", "via", router6(site, "r1")),
        ("route", "add", "2001:db8:65::/64", "via", RACK6),
    )
    for words in upstream:
        site.outside.run(["ip", "-6", *words], timeout_s=10).checked(subject="upstream")
    try:
        yield site
    finally:
        for words in reversed(upstream):
            site.outside.run(["ip", "-6", words[0], "del", *words[2:5]], timeout_s=10)
        for port in WHERE:
            site.api.delete(f"/v1/attachments/{port}")
        site.apply(json.dumps({"kind": "Router", "name": "r1", "spec": r1}))  # remove the route before its next hop
        site.delete(("LoadBalancer", "balanced6"), *(("FloatingIP", name) for name in ("floating6", "own6")))
        site.delete(*(("Port", port) for port in WHERE))
        site.delete(*(("Network", name) for name in ("routed6", "private6", "hidden6", "told6", "rack6-web")))
        site.delete(("Router", "rack6"))
        site.apply(DECLARED)
        site.settled()


def router6(site: RunningCluster, router: str) -> str:
    """Return the IPv6 address of a router's gateway port."""
    networks = site.nb("Logical_Router_Port", "networks", where=[f"name={router}_public"])
    found = networks[0]["networks"]
    return next(each.partition("/")[0] for each in found if ":" in each)


def workload(site: RunningCluster, name: str) -> Workload:
    return site.lab.node(WHERE[name]).workload(name)


def address6(site: RunningCluster, name: str) -> str:
    return own_address6(workload(site, name))


def reaches(place: Node | Workload, target: str, *, size: int | None = None) -> None:
    """Wait until a ping is answered. `size` is that of the whole packet."""
    options = ("-6",) if size is None else ("-6", "-M", "do", "-s", str(size - 48))
    eventually_sync(lambda: ping(place, target, options=options), within_s=10)


@pytest.mark.ci
def test_workloads_get_their_addresses_by_slaac(dual: RunningCluster) -> None:
    for name in WHERE.keys() - {"vm66"}:
        (row,) = dual.nb("Logical_Switch_Port", "addresses", where=[f"name={name}"])
        known = row["addresses"] if isinstance(row["addresses"], list) else [row["addresses"]]
        assert address6(dual, name) in [str(one).split(" ")[-1] for one in known]
        assert dual.api.get(f"/v1/objects/Port/{name}")["addresses6"] == [address6(dual, name)]
    assert dual.api.get("/v1/objects/Router/tenant")["addresses6"] == ["2001:db8:101::9"]


@pytest.mark.ci
def test_ping_of_a_router_from_an_unresolved_neighbor_can_be_traced(dual: RunningCluster) -> None:
    """The router solicits the sender for its reply, which has a hop limit of 255."""
    assert dual.cli("wait").status == 0
    answer = dual.api.get("/v1/trace", query={"from": "2001:db8::dead", "to": RACK6}, timeout_s=60)
    assert answer["verdict"] == "arrives"


@pytest.mark.ci
def test_routed_floating_and_snat_traffic_passes(dual: RunningCluster) -> None:
    inside = address6(dual, "vm61")
    reaches(workload(dual, "vm61"), OUTSIDE6)
    reaches(dual.outside, inside)
    reaches(workload(dual, "vm61"), address6(dual, "vm62"))
    reaches(dual.outside, FLOATING6)
    with dual.capture("outside", "eth0", "icmp6") as seen:
        reaches(workload(dual, "vm62"), OUTSIDE6)
        reaches(workload(dual, "vm61"), OUTSIDE6)
        for source in (FLOATING6, inside):
            eventually_sync(lambda source=source: seen.matching(f" {source} > {OUTSIDE6}: .*echo request"), within_s=10)
    with dual.capture("outside", f"vlan{VLAN}", "icmp6") as seen:
        reaches(workload(dual, "vm63"), FAR)
        eventually_sync(lambda: seen.matching(f" 2001:db8:101::9 > {FAR}: .*echo request"), within_s=10)
    assert not seen.matching("fd00:63:")


def test_deleting_a_floating_ip_that_was_pinged_does_not_crash_the_switch(dual: RunningCluster) -> None:
    gateway = dual.lab.node(dual.active("r1"))
    switch, spec = gateway.daemon("vswitchd"), dual.api.get("/v1/objects/FloatingIP/floating6")["spec"]

    def protocols() -> set[str]:
        dump = gateway.run(["ovs-appctl", "dpctl/dump-conntrack"], timeout_s=10).stdout.splitlines()
        return {line.partition(",")[0] for line in dump if f"dst={FLOATING6}," in line}

    reaches(dual.outside, FLOATING6)
    dual.outside.run(["bash", "-c", f"echo > /dev/udp/{FLOATING6}/9"], timeout_s=10).checked()
    eventually_sync(lambda: protocols() >= {"icmpv6", "udp"}, within_s=5)
    dual.delete(("FloatingIP", "floating6"))
    try:
        eventually_sync(lambda: "udp" not in protocols(), within_s=10)
    finally:
        dual.apply(json.dumps({"kind": "FloatingIP", "name": "floating6", "spec": spec}))
    reaches(dual.outside, FLOATING6)
    assert switch.is_alive


def test_connectivity_check_covers_ipv6(dual: RunningCluster) -> None:
    inside = {name: address6(dual, name) for name in ("vm61", "vm62", "vm64", "vm65")}
    for words in ([], ["--tcp", "22"], ["--udp", "53"]):
        done = dual.cli("check", "connectivity", *inside, *words, "-o", "json")
        found = {(ping["about"], ping["from"], ping["to"]): ping["state"] for ping in done.json["pings"]}
        expected = {
            ("network", "Port/vm61", f"Port/vm64 ({inside['vm64']})"),
            ("router", "Port/vm61", f"Port/vm62 ({inside['vm62']})"),
            ("floating IP", "Port/vm62", f"FloatingIP/own6 ({DISTRIBUTED6})"),
            *((("outside", f"Port/{name}", OUTSIDE6) for name in inside) if not words else ()),
        }
        answer = "closed" if words else "answered"
        assert {each: found.get(each) for each in expected} == dict.fromkeys(expected, answer), (words, found)
        assert done.status == 0, done


def test_reply_from_another_address_does_not_count(dual: RunningCluster) -> None:
    """vm61 is not translated, so vm62, behind the same router, replies from its own address."""
    done = dual.cli("check", "connectivity", "vm61", "--to", FLOATING6)
    assert (done.status, "replies from its internal address" in done.out) == (Degraded.exit_status, True), done


@pytest.mark.ci
def test_dhcpv6_provides_addresses_and_dns_servers(dual: RunningCluster) -> None:
    response = ask_dhcpv6(dual, "vm63", INFORMATION)
    assert (response["dns"], response["addresses"]) == (DNS6, [])
    given = dual.api.get("/v1/objects/Port/vm66")["addresses6"]
    response = ask_dhcpv6(dual, "vm66", SOLICIT)
    assert (response["dns"], response["addresses"]) == (DNS6, given)
    shown = workload(dual, "vm66").run(["ip", "-6", "address", "show", "dev", "eth0", "scope", "global"], timeout_s=10)
    assert not shown.stdout, "it must not create a SLAAC address"
    workload(dual, "vm66").run(["ip", "-6", "address", "add", f"{given[0]}/128", "dev", "eth0", "nodad"]).checked()
    reaches(workload(dual, "vm66"), address6(dual, "vm61"))


def ask_dhcpv6(site: RunningCluster, name: str, message: int) -> dict[str, list[str]]:
    """Return the response to a workload's DHCPv6 request (RFC 8415)."""

    def answer() -> str:
        return workload(site, name).run(["python3", "-c", DHCPV6, str(message)], timeout_s=10).stdout

    found: dict[str, list[str]] = json.loads(eventually_sync(answer, within_s=15))
    return found


def test_static_route_reaches_an_address_behind_a_workload(dual: RunningCluster) -> None:
    place = workload(dual, "vm61")
    place.run(["ip", "-6", "address", "add", f"{BEHIND}/128", "dev", "lo"], timeout_s=10).checked()
    reaches(workload(dual, "vm62"), BEHIND)
    reaches(dual.outside, BEHIND)


@pytest.mark.ci
def test_load_balancer_reaches_workloads_over_ipv6(dual: RunningCluster) -> None:
    with contextlib.ExitStack() as stack:
        for name in ("vm61", "vm62"):
            started = workload(dual, name).popen(["python3", "-c", SERVER, name], start_new_session=True)
            stack.callback(started.wait, timeout=10)
            stack.callback(os.killpg, started.pid, signal.SIGKILL)

        def served(place: Node | Workload) -> set[str]:
            return set(place.run(["python3", "-c", CLIENT, BALANCED6], timeout_s=30).stdout.split())

        for place in (dual.outside, workload(dual, "vm64")):
            eventually_sync(lambda: served(place) == {"vm61", "vm62"}, within_s=20)  # noqa: B023
        balancer = dual.api.get("/v1/objects/LoadBalancer/balanced6")["spec"]
        keeping = json.dumps({"kind": "LoadBalancer", "name": "balanced6", "spec": {**balancer, "affinity": "client"}})
        if dual.status()["tasks"][0]["by"] == "nobody":  # OVN before 25.03
            with pytest.raises(UserError):
                dual.apply(keeping)
        else:
            dual.apply(keeping)
            eventually_sync(lambda: served(dual.outside) in ({"vm61"}, {"vm62"}), within_s=20)


def test_a_distributed_address_leaves_on_its_workloads_own_host(dual: RunningCluster) -> None:
    mac = dual.api.get("/v1/objects/FloatingIP/own6")["assigned"]["mac"]
    with dual.capture("n2", "eth1", "icmp6") as seen:
        reaches(dual.outside, DISTRIBUTED6)
        eventually_sync(lambda: seen.matching(f"{mac} > ", f" {DISTRIBUTED6} > {OUTSIDE6}: .*echo reply"), within_s=10)


def test_full_size_frames_pass_where_there_is_no_tunnel(dual: RunningCluster) -> None:
    reaches(workload(dual, "vm65"), OUTSIDE6, size=1500)
    reaches(dual.outside, address6(dual, "vm65"), size=1500)


def test_oversized_packet_gets_packet_too_big(dual: RunningCluster) -> None:
    inside = address6(dual, "vm61")
    reaches(dual.outside, inside, size=1442)
    with dual.capture("outside", "eth0", "icmp6 and ip6[40]==2") as seen:
        eventually_sync(
            lambda: ping(dual.outside, inside, options=("-6", "-M", "do", "-s", "1452")) or seen.lines, within_s=10
        )
        eventually_sync(lambda: seen.matching("packet too big, mtu 1442"), within_s=5)


@pytest.fixture
def restored(dual: RunningCluster) -> Iterator[RunningCluster]:
    """The dual-stack cluster. r1 is moved back to its original gateway after the test."""
    original = dual.active("r1")
    yield dual
    eventually_sync(lambda: dual.cli("gateway", "move", "r1", "--to", original, "--wait").status == 0, within_s=40)


async def test_each_address_is_announced_immediately_and_repeatedly(restored: RunningCluster) -> None:
    site, addresses = restored, (router6(restored, "r1"), FLOATING6)
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    before, after = site.active("r1"), site.standby("r1")
    sockets = site.southbound_remotes()
    out = ("-Q", "out", "icmp6", "and", "ip6[40]==136", "and", "ether", "src", mac, "and", "ether", "dst")
    async with GatewayWatch(sockets, "cr-r1_public") as watch:
        with (
            site.capture("outside", "eth0", f"ether src {mac} and ether multicast") as seen,
            site.capture(before, "eth1", *out, "33:33:00:00:00:01") as loser,
        ):
            assert site.cli("gateway", "move", "r1", "--to", after, "--wait").status == 0
            claim = await watch.wait_for({after}, timeout_s=10)
            adverts = (f" {address} > ff02::1: .*neighbor advertisement, .*tgt is {address}" for address in addresses)
            times = await repeated_s(seen, claim.at_ns, f"^[0-9.]+ {mac}", adverts)
            print("announced after the claim, s", times)  # noqa: T201 - `pytest -rP` shows it
            late = [line for line in loser.lines if seconds_of(line) > claim.at_ns / 1e9 + HANDED_OVER_S]
    assert min(at for at in sent_s(seen, claim.at_ns, f"^[0-9.]+ {mac}") if at > 0) < FIRST_WITHIN_S
    assert all(found[0] < FIRST_WITHIN_S + TURN_S for found in times.values()), times
    assert late == []


def test_announcement_corrects_a_stale_neighbor_entry(restored: RunningCluster) -> None:
    """As after a change of the router's MAC address, the announcement alone must correct the upstream router."""
    site, wrong = restored, "0a:00:00:00:de:ad"
    mac = site.api.get("/v1/objects/Router/r1")["assigned"]["mac"]
    site.outside.run(
        ["ip", "-6", "neigh", "replace", FLOATING6, "lladdr", wrong, "nud", "reachable", "dev", "br-trunk"],
        timeout_s=10,
    ).checked(subject="neigh")
    assert site.cli("gateway", "move", "r1", "--to", site.standby("r1"), "--wait").status == 0

    def believed() -> str:
        argv = ["ip", "-6", "neigh", "show", FLOATING6, "dev", "br-trunk"]
        return site.outside.run(argv, timeout_s=10).stdout

    eventually_sync(lambda: mac in believed(), within_s=5)


def test_a_mac_address_without_ipv4_is_announced_by_rarp(dual: RunningCluster) -> None:
    """Ovenbird's own routers always have IPv4, but a foreign router may not."""
    site, gateway = dual, dual.active("r1")
    words = f"""
    lr-add foreign -- lrp-add foreign foreign_out {FOREIGN_MAC} 2001:db8::66/64
    -- lrp-set-gateway-chassis foreign_out {gateway} 20
    -- lsp-add public out_foreign -- lsp-set-type out_foreign router -- lsp-set-addresses out_foreign router
    -- lsp-set-options out_foreign router-port=foreign_out nat-addresses=router
    """.split()
    with site.capture("outside", "eth0", "ether", "proto", "0x8035", "and", "ether", "src", FOREIGN_MAC) as seen:
        try:
            site.central().run(["ovn-nbctl", *nb_remotes(site), *words], timeout_s=20).checked(subject="ovn-nbctl")
            eventually_sync(lambda: len(seen.lines) >= REPEATED, within_s=10)
        finally:
            undo = ["lsp-del", "out_foreign", "--", "lr-del", "foreign"]
            site.central().run(["ovn-nbctl", *nb_remotes(site), *undo], timeout_s=20).checked(subject="ovn-nbctl")
    assert all("> ff:ff:ff:ff:ff:ff" in line for line in seen.lines)
    # OVN also sends five, but the last one half a minute after the first.
    assert seconds_of(seen.lines[REPEATED - 1]) - seconds_of(seen.lines[0]) < 10


def nb_remotes(site: RunningCluster) -> list[str]:
    return [*command_options(site.lab.spec.cluster(), Database.NB), "--timeout=15"]


def test_another_gateway_takes_over(dual: RunningCluster, breakable: RunningCluster) -> None:
    site, inside = breakable, address6(dual, "vm61")
    active, standby = site.active("r1"), site.standby("r1")
    for place, target in ((workload(dual, "vm61"), OUTSIDE6), (site.outside, inside), (site.outside, FLOATING6)):
        reaches(place, target)
    PowerOff(lab=site.lab, node=active).inject()
    for place, target in ((workload(dual, "vm61"), OUTSIDE6), (site.outside, inside), (site.outside, FLOATING6)):
        reaches(place, target)
    eventually_sync(lambda: site.active("r1") == standby, within_s=20)


def found_by(site: RunningCluster, gateway: str, physnet: str = "ext") -> dict[str, str]:
    """Return a gateway's next hop checks: "next hop of NETWORK" -> state."""
    findings = site.facts(gateway)["fitness"]["physnets"][physnet]
    return {what: one["state"] for what, one in findings.items() if what.startswith("next hop")}


def test_a_gateway_that_does_not_reach_the_ipv6_next_hop_loses_its_routers(
    dual: RunningCluster, breakable: RunningCluster
) -> None:
    site, checks = breakable, {f"next hop of {name}" for name in ("public", "tenant-uplink")}
    checks |= {f"{name} by IPv6" for name in checks}
    for gateway in GATEWAYS:
        eventually_sync(lambda gateway=gateway: found_by(site, gateway) == dict.fromkeys(checks, "ok"), within_s=10)
    active, standby = eventually_sync(lambda: site.active("r1"), within_s=10), site.standby("r1")
    shown = site.lab.node(active).run(["cat", "/sys/class/net/br-ext/address"], timeout_s=10).checked().stdout
    # Its IPv4 keeps working.
    with site.upstream_drops(f"ether saddr {shown.strip()} icmpv6 type nd-neighbor-solicit"):
        eventually_sync(lambda: site.active("r1") == standby, within_s=15)
        state = {"next hop of public": "ok", "next hop of public by IPv6": "bad"}
        eventually_sync(lambda: state.items() <= found_by(site, active).items(), within_s=5)
    reaches(workload(dual, "vm61"), OUTSIDE6)
    # No router has learned the probes' source address.
    assert not [row for row in site.sb("MAC_Binding", "mac", "ip") if row["mac"] == shown.strip()]
