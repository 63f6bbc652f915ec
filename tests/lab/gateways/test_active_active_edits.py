"""An active-active router keeps each connection, and the ICMP errors about it, on one gateway port."""

import contextlib
import json
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lab.connections import Streams
from tests.lab.differential.wire import entered
from tests.lab.guest_events import network_namespace, shell
from tests.lab.labs import Topology
from tests.lab.workloads.internal_load_balancers_support import capabilities_of
from tests.waiting import eventually_sync

from ovenbird_lab.drill.connections.site import (
    COMPUTE,
    LAB_FILE,
    ROUTER,
    UPSTREAM,
    UPSTREAM6,
    Site,
    prepared_site,
)
from ovenbird_lab.drill.load.testbed import document
from ovenbird_lab.lab.lab import Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300), pytest.mark.topology(Topology.of(LAB_FILE))]

VIP, PORT, SIZE = "172.16.0.120", 8443, 8000
UDP_VIP, VIRTUAL_IP = "172.16.0.121", "192.168.1.50"
PREFIX, BEHIND = "10.7.0.0/24", ("10.7.0.2", "10.7.0.3")
"""The addresses behind a workload select different gateway ports."""
NARROW_LINK = f"""
ip netns add behind
ip -n WORKLOAD link add in up type veth peer name out netns behind
ip -n WORKLOAD address add 10.7.0.1/24 dev in
ip -n WORKLOAD route replace {PREFIX} dev in mtu lock 1300
ip netns exec WORKLOAD sysctl -qw net.ipv4.ip_forward=1
ip netns exec behind ethtool -K out tx off > /dev/null
for address in {" ".join(BEHIND)}; do ip -n behind address add $address/24 dev out; done
ip -n behind link set out up mtu 1442
ip -n behind route add default via 10.7.0.1
"""
MASQUERADE = (
    f"table ip nat {{ chain out {{ type nat hook postrouting priority 100; ip saddr {PREFIX} masquerade; }}; }}"
)
COUNT_PRIVATE = """table ip seen {
    chain in { type filter hook prerouting priority 0; ip saddr 192.168.1.0/24 ip protocol icmp counter; }
}"""


@pytest.fixture(scope="module")
def site(shared_lab: Lab) -> Site:
    return prepared_site(shared_lab, "active-active")


def namespace(site: Site, name: str) -> Path:
    return site.lab.node(COMPUTE).path(f"/run/netns/{name}")


def apply(site: Site, kind: str, name: str, spec: dict[str, object]) -> str:
    """Apply an object, wait for its flows, and return the warnings."""
    outcome = site.api.post(
        "/v1/apply", {"documents": [{"file": "test", "text": json.dumps(document(kind, name, spec))}]}
    )
    assert site.api.post("/v1/wait", {"timeout_s": 30}, timeout_s=40)["state"] == "done"
    return "\n".join(warning["message"] for warning in outcome["warnings"])


def balance(site: Site, target: str) -> str:
    listener = {"port": PORT, "targets": [{"port": target}]}
    return apply(site, "LoadBalancer", "web", {"network": "public", "address": VIP, "ports": [listener]})


@contextlib.contextmanager
def narrow_link(site: Site, workload: str, *, via: str) -> Iterator[None]:
    """Put a client behind a workload, which forwards only small packets to it, as a VPN does.

    Without a next hop, it masquerades. Load balancers would let the switch's conntrack repair the routed errors.
    """
    compute, router = site.lab.node(COMPUTE), site.api.get(f"/v1/objects/Router/{ROUTER}")["spec"]
    balancers = site.api.get("/v1/objects", query={"kind": "LoadBalancer"})["objects"] if via else []
    shell(compute, NARROW_LINK.replace("WORKLOAD", workload))
    site.lab.outside.run(["nft", COUNT_PRIVATE]).checked()
    for balancer in balancers:
        site.api.post("/v1/delete", {"objects": [{"kind": "LoadBalancer", "name": balancer["name"]}]})
    if via == VIRTUAL_IP:
        apply(site, "Port", "next-hop", {"network": "blue", "address": via, "holders": [workload]})
        shell(compute, f"ip -n {workload} address add {via}/32 dev eth0")
        compute.workload(workload).run(["arping", "-c2", "-U", "-I", "eth0", via])
    if via:
        apply(site, "Router", ROUTER, router | {"routes": [{"to": PREFIX, "via": via, "snat": True}]})
    else:
        compute.workload(workload).run(["nft", MASQUERADE]).checked()
    try:
        yield
    finally:
        shell(compute, f"ip -n {workload} link del in; ip netns del behind; ip netns exec {workload} nft flush ruleset")
        shell(site.lab.outside, "nft delete table ip seen")
        apply(site, "Router", ROUTER, router)
        for balancer in balancers:
            apply(site, "LoadBalancer", balancer["name"], balancer["spec"])


def download(site: Site, listener: socket.socket, source: str) -> tuple[str, int]:
    """Return the address that the server has seen, and how many bytes have reached the client."""
    shell(site.lab.outside, "ip route flush cache")
    with entered(namespace(site, "behind")):
        client = socket.create_connection((UPSTREAM, PORT), 3, (source, 0))
    server, (seen, _) = listener.accept()
    with client, server:
        server.sendall(bytes(SIZE))
        received = 0
        with contextlib.suppress(TimeoutError):
            while received < SIZE and (data := client.recv(SIZE)):
                received += len(data)
    return seen, received


@pytest.mark.parametrize(
    ("workload", "next_hop"),
    [("vm1", ""), ("vm2", ""), ("web2", ""), ("vm2", "port"), ("vm2", VIRTUAL_IP)],
    ids=["first-port", "second-port", "load-balancer-target", "routed-prefix", "prefix-behind-a-virtual-ip"],
)
def test_icmp_errors_of_a_workload_reach_the_server_translated(site: Site, workload: str, next_hop: str) -> None:
    via = site.api.get(f"/v1/objects/Port/{workload}")["assigned"]["address"] if next_hop == "port" else next_hop
    with entered(network_namespace(site.lab.outside)):
        listener = socket.create_server((UPSTREAM, PORT))
    with listener, narrow_link(site, workload, via=via):
        for source in BEHIND:
            ping = f"ip netns exec behind ping -c1 -W1 -I {source} {UPSTREAM}"
            eventually_sync(lambda ping=ping: site.lab.node(COMPUTE).run(ping.split()).ok, within_s=20)
        downloads = [download(site, listener, source) for source in BEHIND * 4]
        assert [size for _, size in downloads] == [SIZE] * 8
        assert len({address for address, _ in downloads}) == (2 if via else 1)
        assert "packets 0 " in shell(site.lab.outside, "nft list table ip seen")


def test_replacing_a_target_keeps_the_outbound_connections_of_both_workloads(site: Site) -> None:
    """By their addresses, both would leave through the second gateway port, which does not have the load balancer."""
    outside = network_namespace(site.lab.outside)
    assert balance(site, "web2") == ""
    with Streams() as outbound, Streams() as inbound:
        outbound.serve(outside, PORT)
        for workload in ("vm2", "web2"):
            inbound.serve(namespace(site, workload), PORT)
            for number, server in enumerate((UPSTREAM, UPSTREAM6) * 3):
                name = f"{workload} to {server} ({number})"
                outbound.open(name, namespace(site, workload), "tcp", (server, PORT), is_download=number < 3)
        inbound.open("to the old target", outside, "tcp", (VIP, PORT), is_download=True)
        assert outbound.unanswered(within_s=10) + inbound.unanswered(within_s=10) == []

        warnings = balance(site, "vm2")
        assert outbound.silent(within_s=10) == []
        if capabilities_of(site.lab.node("c1")).separates_nat_zones:
            assert "breaks the connections from outside to the removed targets Port/web2" in warnings
            assert inbound.silent(within_s=2) == ["to the old target"], "the warning is no longer needed"
        else:
            assert (warnings, inbound.silent(within_s=10)) == ("", [])
        inbound.opened = []
        inbound.open("to the new target", outside, "tcp", (VIP, PORT), is_download=True)
        assert inbound.unanswered(within_s=10) == []


@pytest.mark.parametrize("target", ["vm1", "vm2"])
def test_fragmented_udp_reply_comes_from_the_load_balancer(site: Site, target: str) -> None:
    if site.datapath() != "system":
        pytest.skip("the userspace datapath cannot match the ports of fragments: userspace-datapath.md#fragments")
    listener = {"port": PORT, "targets": [{"port": target}]}
    apply(
        site, "LoadBalancer", "large", {"network": "public", "address": UDP_VIP, "protocol": "udp", "ports": [listener]}
    )
    with entered(namespace(site, target)):
        server = socket.socket(type=socket.SOCK_DGRAM)
    with entered(network_namespace(site.lab.outside)):
        client = socket.socket(type=socket.SOCK_DGRAM)

    def gets_a_large_reply() -> bool:
        client.send(b"?")
        with contextlib.suppress(TimeoutError):
            server.sendto(bytes(2500), server.recvfrom(1)[1])
            return len(client.recv(SIZE)) == 2500
        return False

    with server, client:
        server.bind(("", PORT))
        server.settimeout(1)
        client.connect((UDP_VIP, PORT))
        client.settimeout(1)
        eventually_sync(gets_a_large_reply, within_s=5)


def test_inbound_traffic_needs_no_mac_binding_on_the_transit_switch(site: Site) -> None:
    for workload in map(site.lab.node(COMPUTE).workload, site.workloads):
        for address in (UPSTREAM, UPSTREAM6):
            workload.run(["ping", "-c1", "-w10", address], timeout_s=15).checked()
    ports = shell(site.lab.node("c1"), "ovn-sbctl --bare --columns=logical_port list MAC_Binding").split()
    assert {port.rpartition("_")[2] for port in ports} & {"public", "transit"} == {"public"}
