"""Load balancers with an address in an internal network: who reaches them, and what they do not depend on."""

import contextlib
import json
from collections.abc import Iterator
from functools import partial

import pytest
from tests.interfaces.command import ovenbird
from tests.lab.cluster.site import own_address6
from tests.lab.cluster.workloads.load_balancer_targets_support import answers as await_answers
from tests.lab.cluster.workloads.load_balancer_targets_support import serving
from tests.lab.connections import Streams
from tests.lab.guest_events import LiveMigration, shell
from tests.lab.labs import GATEWAY_PAIR
from tests.lab.workloads.internal_load_balancers_support import capabilities_of
from tests.lab.workloads.load_balancers_support import checked, cli, shown
from tests.waiting import eventually_sync

from ovenbird.process.waiting import attempts
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Workload

pytestmark = [pytest.mark.lab, pytest.mark.topology(GATEWAY_PAIR)]

VIP, VIP6, ROUTER_ADDRESS = "192.168.1.80", "fd00:1::80", "172.16.0.100"
PLACES = {"db1": "n1", "db2": "n2", "near": "n1", "far": "n2", "stranger": "n2"}
ADDRESSES = {"db1": "192.168.1.11", "db2": "192.168.1.12", "near": "192.168.1.13", "far": "192.168.2.11"}
MOVER_MAC, MOVER_ADDRESS = "52:54:00:00:00:75", "192.168.1.75"
ROUTER = f"""
kind: Router
name: r1
spec: {{external: {{network: public, address: {ROUTER_ADDRESS}, snat: false}}, gateways: {{mode: active-standby}}}}
"""
NETWORKS = f"""
kind: ExternalNetwork
name: public
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}}
---
{ROUTER}
---
{{kind: SecurityGroup, name: clients, spec: {{in: [{{protocol: icmp}}]}}}}
---
{{kind: SecurityGroup, name: dbs, spec: {{in: [{{from_groups: [clients, dbs]}}, {{from: [172.16.0.0/24]}}]}}}}
---
kind: Network
name: blue
spec: {{cidr: 192.168.1.0/24, cidr6: "fd00:1::/64", router: r1}}
---
{{kind: Network, name: green, spec: {{cidr: 192.168.2.0/24, cidr6: "fd00:2::/64", router: r1}}}}
---
{{kind: Port, name: db1, spec: {{network: blue, address: {ADDRESSES["db1"]}, security_groups: [dbs]}}}}
---
{{kind: Port, name: db2, spec: {{network: blue, address: {ADDRESSES["db2"]}, security_groups: [dbs]}}}}
---
{{kind: Port, name: near, spec: {{network: blue, address: {ADDRESSES["near"]}, security_groups: [clients]}}}}
---
{{kind: Port, name: far, spec: {{network: green, address: {ADDRESSES["far"]}, security_groups: [clients]}}}}
---
{{kind: Port, name: stranger, spec: {{network: green}}}}
"""
CLIENT = """
import json, socket, sys
def ask():
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=1) as connection:
            connection.send(b"?")
            return connection.recv(99).decode()
    except OSError:
        return ""
print(json.dumps([ask() for _ in range(16)]))
"""
RESOLVER = """
import socket, sys
name = b"".join(bytes([len(label)]) + label.encode() for label in sys.argv[1].split("."))
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as resolver:
    resolver.settimeout(1)
    resolver.sendto(bytes.fromhex("000101000001000000000000") + name + bytes.fromhex("0000010001"), ("192.168.1.1", 53))
    print(socket.inet_ntoa(resolver.recv(512)[-4:]))
"""
PLUG = f"""
ip netns add mover
ip link add mover up type veth peer name eth0 netns mover
ip netns exec mover ethtool -K eth0 tx off > /dev/null
ip -n mover link set eth0 address {MOVER_MAC} up
ip -n mover address add {MOVER_ADDRESS}/24 dev eth0
ovs-vsctl add-port br-int mover -- set Interface mover external_ids:iface-id=mover
"""


def balancer(name: str, port: int, *targets: str, target_port: int = 8080, **fields: object) -> str:
    listener = {"port": port, "targets": [{"port": target, "target_port": target_port} for target in targets]}
    spec = {"network": "blue", "address": VIP, "ports": [listener], **fields}
    return json.dumps({"kind": "LoadBalancer", "name": name, "spec": spec})


def declare(lab: Lab, text: str) -> None:
    cli(lab, "apply", "-f", "-", "--wait", given=text)


def workload(lab: Lab, name: str) -> Workload:
    return lab.node(PLACES[name]).workload(name)


def answers(client: Workload, port: int = 80, address: str = VIP) -> set[str]:
    """Open 16 connections, and return the responses: the target's name and the client address that it sees."""
    return set(json.loads(client.run(["python3", "-c", CLIENT, address, str(port)], timeout_s=60).checked().stdout))


def await_every_client(lab: Lab) -> None:
    def is_served(name: str) -> bool:
        sources = {target: VIP if target == name else ADDRESSES[name] for target in ("db1", "db2")}
        assert answers(workload(lab, name)) == {f"{target} {source}" for target, source in sources.items()}, name
        return True

    for name in ADDRESSES:
        eventually_sync(partial(is_served, name), within_s=30)


def assert_unreachable_from_outside(lab: Lab) -> None:
    """The upstream host has a route to the network, and the targets' rules allow it."""
    shell(lab.outside, f"ip route replace 192.168.1.0/24 via {ROUTER_ADDRESS}")
    try:
        await_answers(lab.outside, {f"tcp {ADDRESSES['db1']} 8080": "db1 172.16.0.254", f"tcp {VIP} 80": ""})
    finally:
        shell(lab.outside, "ip route del 192.168.1.0/24")
    assert VIP not in lab.node("c1").run(["ovn-sbctl", "--columns=nat_addresses", "list", "Port_Binding"]).stdout


def trace(lab: Lab, *args: str) -> tuple[str, str]:
    traced = ovenbird("trace", *args, "-o", "json", server=lab.central_sockets()[0]).json
    return traced["verdict"], (traced["why"] or {}).get("rule", "")


@pytest.fixture(scope="module")
def lab(shared_lab: Lab) -> Iterator[Lab]:
    declare(shared_lab, f"{NETWORKS}---\n{balancer('db', 80, 'db1', 'db2', health_check={'interval_s': 1})}")
    for port, node in PLACES.items():
        cli(shared_lab, "port", "attach", port, "--node", node, "--wait")
    with serving(workload(shared_lab, "db1"), "db1"), serving(workload(shared_lab, "db2"), "db2"):
        yield shared_lab


def test_workloads_behind_the_router_reach_it_if_the_targets_allow_them(lab: Lab) -> None:
    await_every_client(lab)
    await_answers(workload(lab, "stranger"), {f"tcp {VIP} 80": ""})
    assert_unreachable_from_outside(lab)
    if capabilities_of(lab.node("c1")).marks_dns_responses:  # otherwise a domain is refused beside security groups
        named = 'cidr: 192.168.1.0/24, cidr6: "fd00:1::/64", router: r1, dns: [192.168.1.1], domain: blue.internal'
        declare(lab, f"{{kind: Network, name: blue, spec: {{{named}}}}}")
        assert workload(lab, "near").run(["python3", "-c", RESOLVER, "db.blue.internal"]).stdout == f"{VIP}\n"


def test_trace_and_graph_show_it(lab: Lab) -> None:
    for client in ADDRESSES:
        eventually_sync(lambda name=client: trace(lab, name, "db", "--tcp", "80") == ("arrives", ""), within_s=20)
    assert trace(lab, "stranger", "db", "--tcp", "80") == ("dropped", "security_group")
    assert trace(lab, "near", VIP, "--tcp", "81") == ("dropped", "no_listener")
    assert trace(lab, "172.16.0.254", "db", "--tcp", "80") == ("dropped", "no_way_in")
    edges = cli(lab, "graph", "-o", "json").json["edges"]
    assert ["Network/blue", "Port/db1", f"{VIP}:80"] in [list(edge.values()) for edge in edges]


def test_health_check_and_affinity_work_on_an_allocated_address(lab: Lab) -> None:
    manifest = json.loads(balancer("sticky", 80, "db1", "db2", "near", affinity="client", health_check={}))
    del manifest["spec"]["address"]
    declare(lab, json.dumps(manifest))
    address = cli(lab, "describe", "lb", "sticky", "-o", "json").json["assigned"]["address"]
    eventually_sync(lambda: checked(lab, "sticky") == {"db1": True, "db2": True, "near": False}, within_s=30)
    for name in ("near", "far"):
        seen = ({f"db1 {ADDRESSES[name]}"}, {f"db2 {ADDRESSES[name]}"})
        eventually_sync(lambda name=name, seen=seen: answers(workload(lab, name), 80, address) in seen, within_s=30)
    up = 'ovenbird_load_balancer_targets{load_balancer="sticky",state="up"} 2.0'
    eventually_sync(lambda: up in cli(lab, "metrics").out, within_s=10)
    eventually_sync(lambda: shown(lab, "Load balancers")["db"] == "well", within_s=20)
    cli(lab, "delete", "lb", "sticky")


def test_ipv6_works_or_is_refused_with_the_reason(lab: Lab) -> None:
    manifest = balancer("dual", 86, "db1", address6=VIP6)
    done = ovenbird("apply", "-f", "-", "--wait", server=lab.central_sockets()[0], given=manifest)
    if not capabilities_of(lab.node("c1")).proxies_neighbor_discovery:
        assert done.status != 0 and "OVN before 23.09" in done.err
        return
    assert done.status == 0, done
    own_address6(workload(lab, "db1"))
    for name in ("near", "far"):
        await_answers(workload(lab, name), {f"tcp {VIP6} 86": f"db1 {own_address6(workload(lab, name))}"})
    await_answers(workload(lab, "db1"), {f"tcp {VIP6} 86": f"db1 {VIP6}"})
    cli(lab, "delete", "lb", "dual")


def test_connections_of_a_client_survive_its_live_migration(lab: Lab) -> None:
    def mover(*hosts: str) -> str:
        spec = {"network": "blue", "address": MOVER_ADDRESS, "mac": MOVER_MAC, "security_groups": ["clients"]}
        return json.dumps({"kind": "Port", "name": "mover", "spec": spec | {"hosts": hosts}})

    source, protocols = lab.node("n1"), ("tcp", "udp")
    balancers = [balancer(name, 90, "db1", "db2", target_port=9090, protocol=name) for name in protocols]
    declare(lab, "\n".join((mover("n1"), *balancers)))
    with contextlib.closing(LiveMigration("mover", MOVER_MAC, source, lab.node("n2"))) as move, Streams() as streams:
        shell(source, PLUG)
        eventually_sync(lambda: answers(source.workload("mover")) >= {f"db1 {MOVER_ADDRESS}"}, within_s=30)
        for target in ("db1", "db2"):
            streams.serve(lab.node(PLACES[target]).path(f"/run/netns/{target}"), 9090)
        for number, protocol in enumerate(protocols * 5):
            streams.open(f"{protocol} {number}", source.path("/run/netns/mover"), protocol, (VIP, 90), is_download=True)
        assert streams.unanswered(within_s=20) == []
        declare(lab, mover("n1", "n2"))
        move.begin()
        move.switch()
        assert streams.silent(within_s=10) == []
        declare(lab, mover("n2"))
        assert streams.silent(within_s=5) == []
    shell(source, "ovs-vsctl --if-exists del-port mover; ip link del mover || :; ip netns del mover")


def test_address_with_a_new_owner_works_within_five_seconds(lab: Lab) -> None:
    """The clients' ARP entries never expire here, so only an announcement can correct them."""
    address, clients = "192.168.1.50", [workload(lab, name) for name in ("near", "db2")]
    for client in clients:
        client.run(["sysctl", "-qw", "net.ipv4.neigh.eth0.delay_first_probe_time=3600"]).checked()

    def attach(name: str) -> None:
        declare(lab, json.dumps({"kind": "Port", "name": name, "spec": {"network": "blue", "address": address}}))
        cli(lab, "port", "attach", name, "--node", "n1", "--wait")

    def delete(name: str) -> None:
        cli(lab, "port", "detach", name)
        cli(lab, "delete", "port", name)

    def assert_reached(*argv: str) -> None:
        for client in clients:
            assert any(client.run(argv).ok for _ in attempts(5, 0.1, strict=True)), client.name

    ping = ("ping", "-c1", "-W0.3", address)
    attach("first")
    assert_reached(*ping)
    delete("first")
    declare(lab, balancer("second", 80, "db1", address=address))
    assert_reached("python3", "-c", f"import socket; socket.create_connection(('{address}', 80), 0.3)")
    cli(lab, "delete", "lb", "second")
    attach("third")
    assert_reached(*ping)
    delete("third")


@pytest.mark.parametrize("mode", ["active-active", "gateway-router"])
def test_it_works_in_every_gateway_mode(lab: Lab, mode: str) -> None:
    declare(lab, ROUTER.replace("active-standby", mode))
    try:
        await_every_client(lab)
        assert_unreachable_from_outside(lab)
    finally:
        declare(lab, ROUTER)


@pytest.mark.destructive
def test_it_needs_neither_gateways_nor_central_hosts(lab: Lab) -> None:
    await_every_client(lab)
    for node in ("c1", "g1", "g2"):
        lab.power_off(node)
    for name in ADDRESSES:
        workload(lab, name).run(["ip", "neighbor", "flush", "all"]).checked()
    await_every_client(lab)
