"""Security groups, verified with real traffic across rule changes, restarts, migrations and failovers."""

import json
import os
import signal
import subprocess
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, closing

import pytest
from tests.lab.cluster.site import COMPUTES, OUTSIDE, RunningCluster, own_address6
from tests.lab.cluster.workloads.security_groups_support import attach, talking
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import PowerOff
from ovenbird_lab.lab.node import Node, Workload
from ovenbird_lab.lab.process import Process

pytestmark = pytest.mark.lab

WHERE = {"web1": "n1", "web2": "n2", "db1": "n2", "open1": "n1"}
FLOATING, DISTRIBUTED, BALANCED = "172.16.0.171", "172.16.0.172", "172.16.0.170"
WEB = """
kind: SecurityGroup
name: web-servers
spec:
  in:
    - {protocol: tcp, ports: [8080, 8082-8083]}
    - {protocol: icmp, from: [172.16.0.0/24]}
    - {from_groups: [web-servers]}
"""
DB = """
kind: SecurityGroup
name: db
spec:
  in:
    - {protocol: tcp, ports: [5432], from_groups: [web-servers]}
    - {protocol: udp, ports: [5353], from: [192.168.71.0/24, "fd00:71::/64"]}
    - {protocol: icmp, types: [destination-unreachable]}
  out:
    - {protocol: tcp, ports: [8080], to_groups: [web-servers]}
    - {protocol: icmp, types: [echo-request], to: [172.16.0.254/32]}
    - {protocol: udp, ports: [5353], to: ["fd00:71::/64"]}
"""
DECLARED = f"""
{WEB}
---
{DB}
---
kind: Network
name: guarded
spec: {{cidr: 192.168.71.0/24, cidr6: "fd00:71::/64", router: r1, security_groups: [web-servers]}}
---
{{kind: Port, name: web1, spec: {{network: guarded}}}}
---
{{kind: Port, name: web2, spec: {{network: guarded}}}}
---
{{kind: Port, name: db1, spec: {{network: guarded, security_groups: [db]}}}}
---
{{kind: Port, name: open1, spec: {{network: guarded, security_groups: none}}}}
---
{{kind: FloatingIP, name: web1, spec: {{network: public, port: web1, address: {FLOATING}}}}}
---
{{kind: FloatingIP, name: open1, spec: {{network: public, port: open1, address: {DISTRIBUTED}, distributed: true}}}}
---
kind: LoadBalancer
name: web
spec:
  network: public
  address: {BALANCED}
  ports:
    - {{port: 80, targets: [{{port: web1, target_port: 8080}}, {{port: web2, target_port: 8080}}]}}
    - {{port: 81, targets: [{{port: web1, target_port: 8084}}]}}
"""
SERVER = """
import selectors, socket
selector = selectors.DefaultSelector()
for port in (5432, 8080, 8082, 8083, 8084):
    selector.register(socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True), 1, "tcp")
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
udp.bind(("::", 5353))
selector.register(udp, 1, "udp")
print("up", flush=True)
while True:
    for key, _ in selector.select():
        if key.data == "udp":
            udp.sendto(*udp.recvfrom(99))
        elif key.data == "tcp":
            selector.register(key.fileobj.accept()[0], 1, "connection")
        else:
            try:
                data = key.fileobj.recv(99)
                key.fileobj.send(data)
            except OSError:  # a connection that was cut off may end so
                data = b""
            if not data:
                selector.unregister(key.fileobj)
                key.fileobj.close()
"""
CLIENT = """
import json, random, socket, subprocess, sys
from concurrent.futures import ThreadPoolExecutor
def is_answered(target):
    what, address = target.split("@")
    if what == "ping":
        argv = ["ping", "-n", "-c1", "-W2", "-e", str(random.randrange(1, 1 << 16)), address]
        return subprocess.run(argv, capture_output=True).returncode == 0
    protocol, port = what.split("/")
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind) as one:
        one.settimeout(2)
        try:
            one.connect((address, int(port)))
            one.send(b"x")
            return one.recv(9) == b"x"
        except OSError:
            return False
with ThreadPoolExecutor(40) as pool:
    print(json.dumps([target for target, is_it in zip(sys.argv[1:], pool.map(is_answered, sys.argv[1:])) if is_it]))
"""
FLOOD = """
import socket, struct, time
raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
for number in range(60_000):
    raw.sendto(struct.pack("!BBHHH", 8, 0, 0xF7FF - number, 0, number), ("192.168.72.3", 0))
    if not number:
        print("sending", flush=True)
    time.sleep(0.002)  # ping(8) slows down to 10 ms while it gets no replies
"""
EVERYTHING = ("tcp/5432", "tcp/8080", "tcp/8082", "tcp/8083", "tcp/8084", "udp/5353", "ping")


class Guarded:
    """The workloads of the protected network, with helpers that test their reachability."""

    def __init__(self, site: RunningCluster) -> None:
        self.site = site
        self.hosts = dict(WHERE)
        """Port -> its host."""
        self._servers = {name: serving(self.workload(name)) for name in WHERE}
        self.address6 = {name: own_address6(self.workload(name)) for name in WHERE}
        self.address = {name: site.api.get(f"/v1/objects/Port/{name}")["assigned"]["address"] for name in WHERE}

    def workload(self, name: str) -> Workload:
        return self.site.lab.node(self.hosts[name]).workload(name)

    def move(self, name: str, host: str) -> None:
        """Restart a workload on another host."""
        self._servers[name].close()
        self.site.api.delete(f"/v1/attachments/{name}")
        self.hosts[name] = host
        attach(self.site, {name: host})
        self._servers[name] = serving(self.workload(name))

    def close(self) -> None:
        """Stop the servers in the workloads."""
        for server in self._servers.values():
            server.close()

    def place(self, name: str) -> Node | Workload:
        return self.site.outside if name == "outside" else self.workload(name)

    def answered(self, probes: Mapping[str, Collection[str]]) -> dict[str, set[str]]:
        """Probe all targets concurrently, and return those that respond to each source."""
        running = {
            source: self.place(source).popen(["python3", "-c", CLIENT, *targets], stdout=subprocess.PIPE, text=True)
            for source, targets in probes.items()
        }
        return {source: set(json.loads(process.communicate(timeout=30)[0])) for source, process in running.items()}

    def at(self, *names: str) -> list[str]:
        return [address for name in names for address in (self.address[name], self.address6[name])]


def targets(addresses: Collection[str], what: Collection[str] = EVERYTHING) -> set[str]:
    return {f"{one}@{address}" for address in addresses for one in what}


@pytest.fixture(scope="module")
def guarded(whole: RunningCluster) -> Iterator[Guarded]:
    site = whole
    site.apply(DECLARED)
    attach(site, WHERE)
    with closing(Guarded(site)) as made:
        yield made
    for port in WHERE:
        site.api.delete(f"/v1/attachments/{port}")
    done = site.cli("delete", "-f", "-", given=DECLARED)
    assert done.status == 0, done

    def owners() -> list[str]:
        return [str(row["external_ids"]) for table in ("Port_Group", "ACL") for row in site.nb(table, "external_ids")]

    eventually_sync(lambda: all("Network/" in owner for owner in owners()), within_s=10)  # for DHCP


def serving(place: Workload) -> ExitStack:
    started = place.popen(["python3", "-c", SERVER], stdout=subprocess.PIPE, text=True, start_new_session=True)
    stack = ExitStack()
    stack.callback(started.wait, timeout=10)
    stack.callback(os.killpg, started.pid, signal.SIGKILL)
    stack.callback(started.stdout.close)
    assert started.stdout.readline() == "up\n"
    return stack


def as_declared(guarded: Guarded) -> bool:
    """Assert that exactly the traffic that the rules allow gets a response."""
    at, upstream = guarded.at, f"ping@{OUTSIDE}"
    expected = {
        "outside": targets([FLOATING], {"tcp/8080", "tcp/8082", "tcp/8083", "ping"}) | targets([DISTRIBUTED]),
        "web1": targets(at("web2", "open1")) | targets(at("db1"), {"tcp/5432", "udp/5353"}) | {upstream},
        "open1": targets(at("web1", "web2"), {"tcp/8080", "tcp/8082", "tcp/8083"})
        | targets(at("db1"), {"udp/5353"})
        | {upstream},
        "db1": targets(at("web1", "web2"), {"tcp/8080"}) | {upstream, f"udp/5353@{guarded.address6['open1']}"},
    }
    balanced = {f"tcp/80@{BALANCED}", f"tcp/81@{BALANCED}"}
    for name in expected.keys() - {"db1"}:
        expected[name] |= {f"tcp/80@{BALANCED}"}
    expected["web1"] |= {f"tcp/81@{BALANCED}"}  # balanced to itself, and its group allows its members
    probes = {name: targets(at(*(WHERE.keys() - {name}))) | {upstream} | balanced for name in expected.keys() & WHERE}
    found = guarded.answered({"outside": targets([FLOATING, DISTRIBUTED]) | balanced, **probes})
    differ = {name: sorted(expected[name] ^ found[name]) for name in expected}
    assert not any(differ.values()), f"differs from what is declared: {differ}"
    return True


@pytest.mark.ci
def test_only_allowed_traffic_passes_before_and_after_a_restart(guarded: Guarded) -> None:
    site = guarded.site
    eventually_sync(lambda: as_declared(guarded), within_s=10)
    before = {name: site.lab.node(name).daemon("ovn-controller") for name in COMPUTES}
    for old in before.values():
        os.kill(old.pid, signal.SIGKILL)
    eventually_sync(lambda: all(is_new(site.lab.node(name), old) for name, old in before.items()), within_s=10)
    eventually_sync(lambda: as_declared(guarded), within_s=10)


def is_new(node: Node, old: Process) -> bool:
    """Return whether a new ovn-controller has replaced the old one."""
    return node.pids().get("ovn-controller", old) != old


def test_rule_change_applies_to_established_connections(guarded: Guarded) -> None:
    site, outside = guarded.site, guarded.site.outside
    with ExitStack() as stack:
        query = stack.enter_context(talking(guarded.workload("web1"), guarded.address["db1"], 5432))
        allowed = stack.enter_context(talking(outside, DISTRIBUTED, 8080))
        refused = stack.enter_context(talking(outside, DISTRIBUTED, 8084))
        for each in (query, allowed, refused):
            eventually_sync(each, within_s=10)
        site.apply(DB.replace("5432", "5433"))
        site.apply("{kind: Port, name: open1, spec: {network: guarded}}")  # its network's group now applies
        for each in (query, refused):
            eventually_sync(lambda each=each: not each(), within_s=10)
        eventually_sync(allowed, within_s=10)
        assert not guarded.answered({"web1": targets(guarded.at("db1"), {"tcp/5432"})})["web1"]
        site.apply(DECLARED)
        for each in (query, refused):
            eventually_sync(each, within_s=20)
    eventually_sync(lambda: as_declared(guarded), within_s=10)


def test_allowed_and_dropped_packets_are_logged(guarded: Guarded) -> None:
    logged = DB.replace("[web-servers]}", "[web-servers], log: true}", 1).replace("spec:", "spec:\n  log_dropped: true")
    guarded.site.apply(logged)
    probes = targets(guarded.at("db1"), {"tcp/5432", "tcp/8080"})

    def is_written() -> bool:
        guarded.answered({"web1": probes})
        argv = ["sh", "-c", "grep -h acl_log /var/log/ovn/ovn-controller.log"]
        found = guarded.site.lab.node(guarded.hosts["db1"]).run(argv, timeout_s=10).stdout
        return 'name="db in 1", verdict=allow' in found and 'name="db in dropped", verdict=drop' in found

    eventually_sync(is_written, within_s=20)
    guarded.site.apply(DECLARED)
    eventually_sync(
        lambda: all(row["name"].startswith("copp_") for row in guarded.site.nb("Meter", "name")), within_s=10
    )


def test_allowed_and_dropped_packets_are_counted_per_rule(guarded: Guarded) -> None:
    site = guarded.site
    before = counted(site)
    guarded.answered({"web1": [f"tcp/5432@{guarded.address['db1']}"]})
    guarded.answered({"open1": [f"ping@{guarded.address['db1']}"]})

    def has_counted() -> bool:
        now = counted(site)
        grown = {rule for rule, packets in now.items() if packets > before[rule]}
        assert grown == {"in 1", "in dropped"}, (before, now)
        return True

    eventually_sync(has_counted, within_s=10)  # Open vSwitch updates its counters about once a second
    shown = site.cli("describe", "sg", "db").out
    assert "in 1 (tcp 5432 with web-servers): " in shown, shown


def counted(site: RunningCluster) -> dict[str, int]:
    """Return the packet count of each rule of the group db, summed over all hosts."""
    counters = site.cli("describe", "sg", "db", "-o", "json").json["counters"]
    assert counters["not_counted"] == {}
    return {each["rule"]: each["packets"] for each in counters["rules"]}


def test_rules_follow_workloads_that_move(guarded: Guarded) -> None:
    for name, host in (("db1", "n1"), ("web1", "n2")):
        guarded.move(name, host)
    eventually_sync(lambda: as_declared(guarded), within_s=20)


FIRST = """
{{kind: SecurityGroup, name: shut{0}, spec: {{in: []}}}}
---
{{kind: Network, name: apart{0}, spec: {{cidr: 192.168.72.0/24}}}}
---
{{kind: Port, name: first{0}, spec: {{network: apart{0}, address: 192.168.72.3, security_groups: [shut{0}]}}}}
---
{{kind: Port, name: sender{0}, spec: {{network: apart{0}, address: 192.168.72.4}}}}
"""


def denied_packets_delivered(site: RunningCluster, number: int) -> int:
    """Plug in the first port of a network on n1 while n2 sends to it, and count the echo requests that it receives."""
    host, port, sender = site.lab.node("n1"), f"first{number}", site.lab.node("n2").workload(f"sender{number}")
    mac = site.api.get(f"/v1/objects/Port/{port}")["assigned"]["mac"]
    inside = ["ip", "netns", "exec", port]

    def sh(script: str) -> None:
        host.run(["sh", "-ec", script], timeout_s=30).checked(subject=script)

    with ExitStack() as stack:
        sh(f"ip netns add {port}; ip link add {port} up type veth peer name eth0 netns {port}")
        stack.callback(sh, f"ovs-vsctl --if-exists del-port {port}; ip netns del {port}")
        sh(f"ip -n {port} link set eth0 address {mac} up; ip -n {port} addr add 192.168.72.3/24 dev eth0")
        sender.run(["ip", "neigh", "replace", "192.168.72.3", "lladdr", mac, "dev", "eth0"]).checked(subject=port)
        flood = sender.popen(["python3", "-c", FLOOD], stdout=subprocess.PIPE, text=True, start_new_session=True)
        stack.enter_context(flood)
        stack.callback(os.killpg, flood.pid, signal.SIGKILL)
        assert flood.stdout.readline() == "sending\n"
        sh(f"ovs-vsctl add-port br-int {port} -- set Interface {port} external_ids:iface-id={port}")
        eventually_sync(lambda: host.run([*inside, "ping", "-nc1", "-W1", "192.168.72.4"]).ok, within_s=20)
        assert flood.poll() is None
        return int(host.run([*inside, "nstat", "-asz", "IcmpInEchos"]).checked(subject=port).stdout.split()[-2])


def test_first_port_of_a_network_on_a_host_is_filtered_from_the_start(site: RunningCluster) -> None:
    """A compute host requests a network's own flows only after it has bound the port."""
    numbers = range(8)
    declared = "---".join(map(FIRST.format, numbers))
    site.apply(declared)
    try:
        attach(site, {f"sender{number}": "n2" for number in numbers})
        assert site.cli("wait").status == 0
        assert [denied_packets_delivered(site, number) for number in numbers] == [0] * len(numbers)
        # The packets can miss a short gap, so also check its cause.
        flows = [flow for flow in site.sb("Logical_Flow", "match", "logical_dp_group") if "@sg_shut" in flow["match"]]
        assert flows
        assert [flow["match"] for flow in flows if not flow["logical_dp_group"]] == []
    finally:
        for number in numbers:
            site.api.delete(f"/v1/attachments/sender{number}")
        assert site.cli("delete", "-f", "-", given=declared).status == 0


def test_rules_still_apply_after_a_gateway_failover(guarded: Guarded, breakable: RunningCluster) -> None:
    standby = breakable.standby("r1")
    PowerOff(lab=breakable.lab, node=breakable.active("r1")).inject()
    eventually_sync(lambda: breakable.active("r1") == standby, within_s=20)
    eventually_sync(lambda: as_declared(guarded), within_s=10)
