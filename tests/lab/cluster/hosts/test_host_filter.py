"""A host's services must not be reachable past Open vSwitch, from the physical network or from its workloads."""

import json

import pytest
from tests.lab.cluster.site import RunningCluster, ping
from tests.lab.listening import is_served, serving
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Node

PORT = 7001
BRIDGE = "br-ext"


def link_local(node: Node, interface: str) -> str:
    """Return an interface's IPv6 link-local address."""
    shown = node.run(["ip", "-json", "-6", "address", "show", "dev", interface, "scope", "link"]).stdout
    return str(json.loads(shown)[0]["addr_info"][0]["local"])


def closed(node: Node) -> set[str]:
    """Return the nftables chains and interfaces that isolate the host's IP stack from Open vSwitch ports."""
    lines = [line.split() for line in node.run(["nft", "list", "ruleset"]).stdout.splitlines()]
    return {words[1].strip('"') for words in lines if words and words[0] in ("chain", "iifname")}


@pytest.mark.ci
def test_physical_network_reaches_no_service_until_the_bridge_has_an_address(site: RunningCluster) -> None:
    host, outside = site.lab.node("n1"), site.outside
    scoped = f"{link_local(host, BRIDGE)}%br-trunk"
    with serving(host, "::", PORT):
        eventually_sync(lambda: ping(outside, scoped), within_s=10)
        assert not is_served(outside, scoped, PORT)
        host.run(["ip", "address", "add", "172.16.0.77/24", "dev", BRIDGE]).checked()
        try:
            eventually_sync(lambda: is_served(outside, "172.16.0.77", PORT), within_s=10)
            assert is_served(outside, scoped, PORT), "the bridge is now an ordinary interface"
        finally:
            host.run(["ip", "address", "del", "172.16.0.77/24", "dev", BRIDGE]).checked()
        eventually_sync(lambda: not is_served(outside, scoped, PORT), within_s=10)


def test_rules_are_restored_soon_after_a_firewall_reload(site: RunningCluster) -> None:
    host, wanted = site.lab.node("n1"), {"on-eth0", "on-eth1", "on-w-vm1", BRIDGE}
    assert wanted <= closed(host)
    host.run(["nft", "flush", "ruleset"]).checked()
    eventually_sync(lambda: wanted <= closed(host), within_s=10)
