"""Prefixes behind workloads reach the external network, translated or not, in every gateway mode."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from tests.lab.cluster.site import DECLARED, DUAL_PUBLIC, OUTSIDE, OUTSIDE6, OUTSIDE_VLAN, RunningCluster, own_address6
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Workload

pytestmark = pytest.mark.lab

OWN, OWN6, CHOSEN, ON_VLAN = "172.16.0.67", "2001:db8::67", "172.16.0.68", "10.101.0.67"
HOPS, VIRTUAL = {"vpn1": "192.168.67.11", "vpn2": "192.168.67.12"}, "192.168.67.10"
PLACES = {"vpn1": "n1", "vpn2": "n2"}
SINGLE, BY_VIRTUAL, BY_BOTH, PLAIN, SINGLE6 = "10.67.0.1", "10.67.1.1", "10.67.2.1", "10.67.3.1", "fd67:1::1"
EXTERNAL = {"network": "public", "address": OWN, "address6": OWN6, "snat6": True}
OBJECTS = f"""\
- {{kind: Router, name: vpn}}
- {{kind: SecurityGroup, name: vpn, spec: {{in: [{{protocol: udp, ports: [1194]}}]}}}}
- {{kind: Network, name: vpn, spec: {{cidr: 192.168.67.0/24, cidr6: "fd67::/64", router: vpn}}}}
- {{kind: Port, name: vpn1, spec: {{network: vpn, address: {HOPS["vpn1"]}, security_groups: [vpn]}}}}
- {{kind: Port, name: vpn2, spec: {{network: vpn, address: {HOPS["vpn2"]}}}}}
- {{kind: Port, name: vpn, spec: {{network: vpn, address: {VIRTUAL}, holders: [vpn1, vpn2]}}}}
"""
KEYS = (
    *(("Port", name) for name in PLACES),
    *((kind, "vpn") for kind in ("Port", "Network", "SecurityGroup", "Router")),
)
SERVER = """
import socket
server = socket.create_server(("::", 9167), family=socket.AF_INET6, dualstack_ipv6=True)
print("up", flush=True)
while True:
    connection, client = server.accept()
    connection.sendall(client[0].removeprefix("::ffff:").encode())
    connection.close()
"""
CLIENT = """
import socket, sys
print(socket.create_connection((sys.argv[2], 9167), timeout=0.5, source_address=(sys.argv[1], 0)).recv(99).decode())
"""


def hop(site: RunningCluster, name: str) -> Workload:
    return site.lab.node(PLACES[name]).workload(name)


@pytest.fixture(scope="module")
def vpn(whole: RunningCluster) -> Iterator[RunningCluster]:
    """The cluster with two workloads that have addresses of the routed prefixes, and a server outside."""
    whole.apply(f"{DUAL_PUBLIC}---\n{OBJECTS}")
    with whole.outside.popen(["python3", "-c", SERVER], stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout.readline() == "up\n"
            for port, node in PLACES.items():
                spec = {"type": "namespace", "address": "static"}
                whole.api.post("/v1/attachments", {"port": port, "node": node, "spec": spec})
            assert whole.cli("wait").status == 0
            for port, addresses in (("vpn1", (SINGLE, SINGLE6)), ("vpn2", (VIRTUAL, BY_VIRTUAL, BY_BOTH, PLAIN))):
                for address in addresses:
                    hop(whole, port).run(["ip", "address", "add", address, "dev", "lo"]).checked()
            hop(whole, "vpn2").run(["arping", "-q", "-U", "-c", "1", "-I", "eth0", VIRTUAL]).checked()
            whole.outside.run(["ip", "route", "replace", PLAIN, "via", OWN]).checked()
            yield whole
        finally:
            server.kill()
            whole.outside.run(["ip", "route", "del", PLAIN])
            for port in PLACES:
                whole.api.delete(f"/v1/attachments/{port}")
            whole.delete(*KEYS)
            whole.apply(DECLARED)


def declare(site: RunningCluster, mode: str, *externals: dict[str, Any]) -> set[str]:
    """Declare the router with its routes, and return its addresses."""
    routes = [
        {"to": "10.67.0.0/24", "via": HOPS["vpn1"], "snat": True},
        {"to": "fd67:1::/48", "via": own_address6(hop(site, "vpn1")), "snat": True},
        {"to": "10.67.1.0/24", "via": VIRTUAL, "snat": True},
        # Both lead to vpn2, because a reply can take either route.
        *({"to": "10.67.2.0/24", "via": via, "snat": True} for via in (HOPS["vpn2"], VIRTUAL)),
        {"to": "10.67.3.0/24", "via": HOPS["vpn2"], "snat": False},
    ]
    spec = {"external": externals, "gateways": {"mode": mode}, "routes": routes}
    site.apply(json.dumps({"kind": "Router", "name": "vpn", "spec": spec}))
    assert site.cli("wait").status == 0
    shown = site.api.get("/v1/objects/Router/vpn")["assigned"]
    return {shown["address"], *shown.get("others", ())}


def seen_as(site: RunningCluster, port: str, source: str, target: str = OUTSIDE) -> str:
    """Return the source address that the server sees."""
    argv = ["python3", "-S", "-c", CLIENT, source, target]
    return eventually_sync(lambda: hop(site, port).run(argv, timeout_s=10).stdout, within_s=20).strip()


@pytest.mark.ci
@pytest.mark.parametrize("mode", ["active-standby", "shared", "gateway-router", "active-active"])
def test_routed_prefixes_reach_the_external_network(vpn: RunningCluster, mode: str) -> None:
    addresses = declare(vpn, mode, EXTERNAL)
    assert seen_as(vpn, "vpn1", SINGLE) in addresses
    assert seen_as(vpn, "vpn1", SINGLE6, OUTSIDE6).startswith("2001:db8::")
    assert seen_as(vpn, "vpn2", BY_VIRTUAL) in addresses
    assert seen_as(vpn, "vpn2", BY_BOTH) in addresses
    assert seen_as(vpn, "vpn2", PLAIN) == PLAIN


def test_prefix_uses_the_address_of_the_next_hops_network_on_each_gateway_port(vpn: RunningCluster) -> None:
    chosen = {**EXTERNAL, "outgoing": [{"address": CHOSEN, "networks": ["vpn"]}]}
    declare(vpn, "active-standby", chosen, {"network": "tenant-uplink", "address": ON_VLAN})
    assert seen_as(vpn, "vpn1", SINGLE) == CHOSEN
    assert seen_as(vpn, "vpn1", SINGLE, OUTSIDE_VLAN) == ON_VLAN
    assert seen_as(vpn, "vpn1", SINGLE6, OUTSIDE6) == OWN6


def test_check_reports_an_untranslated_prefix(vpn: RunningCluster) -> None:
    spec = {"external": EXTERNAL, "routes": [{"to": "10.67.0.0/24", "via": HOPS["vpn1"]}]}
    vpn.apply(json.dumps({"kind": "Router", "name": "vpn", "spec": spec}))
    found = vpn.api.get("/v1/check")["findings"]
    assert [(each["rule"], each["severity"]) for each in found if each["subject"] == "Router/vpn"] == [
        ("route.untranslated", "warning")
    ]
