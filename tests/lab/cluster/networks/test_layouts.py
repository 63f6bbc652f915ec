"""Workloads directly on an untagged physical network, and VLAN trunks. The differential test has their filters."""

from contextlib import ExitStack

import pytest
from tests.lab.cluster.site import ADDRESS, DISTRIBUTED, FLOATING, OUTSIDE, RunningCluster, ping
from tests.lab.cluster.workloads.security_groups_support import attach
from tests.lab.trunks import plug_trunk, unplug_trunk
from tests.waiting import eventually_sync

pytestmark = pytest.mark.lab

DIRECT, TAGGED = "172.16.0.61", "192.168.2.62"
LAN = f"""
{{kind: Network, name: lan, spec: {{physnet: ext, untagged: true, cidr: 172.16.0.0/24, gateway: {OUTSIDE}}}}}
---
{{kind: Port, name: direct, spec: {{network: lan, address: {DIRECT}}}}}
"""
TRUNK = f"""
{{kind: Port, name: carrier, spec: {{network: blue}}}}
---
kind: Port
name: tagged
spec: {{network: green, address: {TAGGED}, mac: "52:54:00:00:00:62", parent: carrier, vlan: 7}}
"""
GUEST = f"""
ip netns add tagged
ip link add tagged up type veth peer name eth0 address 52:54:00:00:00:62 netns tagged
ip -n tagged link set eth0 up; ip -n tagged address add {TAGGED}/24 dev eth0
ip -n tagged route add default via 192.168.2.1
"""


@pytest.mark.ci
def test_workload_on_the_untagged_network_gets_its_router_by_dhcp_and_reaches_the_routers_there(site: RunningCluster):
    host = "n2"  # it also has the distributed floating IP
    with ExitStack() as cleanup:
        site.apply(LAN)
        cleanup.callback(site.delete, ("Port", "direct"), ("Network", "lan"))
        cleanup.callback(site.api.delete, "/v1/attachments/direct")
        attach(site, {"direct": host})
        direct = site.lab.node(host).workload("direct")
        assert direct.run(["ip", "route", "show", "default"], timeout_s=10).stdout.split()[:3] == [
            "default",
            "via",
            OUTSIDE,
        ]
        for target in (OUTSIDE, FLOATING, DISTRIBUTED):
            eventually_sync(lambda target=target: ping(direct, target), within_s=10)
        assert ping(direct, OUTSIDE, size=1500)
        for sender in (site.outside, site.workload("vm1"), site.workload("vm3")):
            eventually_sync(lambda sender=sender: ping(sender, DIRECT), within_s=10)
        assert site.cli("trace", "direct", "192.0.2.1", "-o", "json").json["verdict"] == "leaves"
        assert site.cli("check", "connectivity").status == 0
        assert site.status()["verdict"] == "healthy"


def test_port_in_a_trunk_follows_the_guest_of_its_parent(site: RunningCluster):
    node = site.lab.node("n1")

    def shown():
        return {each["port"]: each["status"]["state"] for each in site.api.get("/v1/guests")["guests"]}

    with ExitStack() as cleanup:
        site.apply(TRUNK)
        cleanup.callback(site.delete, ("Port", "tagged"), ("Port", "carrier"))
        cleanup.callback(node.run, ["sh", "-c", f"{unplug_trunk('carrier')}; ip netns del tagged"], timeout_s=20)
        assert "start the guest of Port/carrier" in site.cli("trace", "vm2", "tagged").out
        node.run(["sh", "-ec", GUEST + plug_trunk("carrier", {"tagged": 7})], timeout_s=30).checked()
        eventually_sync(lambda: ping(node.workload("tagged"), ADDRESS["vm3"]), within_s=15)
        eventually_sync(lambda: shown() == {"carrier": "attached", "tagged": "attached"}, within_s=15)
        assert site.cli("check", "connectivity", "vm2", "--to", "tagged").status == 0
        assert "part of a trunk" in site.cli("port", "attach", "tagged", "--node", "n2", "--force").err
        assert site.cli("apply", "-f", "-", given=TRUNK.replace("vlan: 7", "vlan: 8")).status == 3
        node.run(["ip", "link", "set", "t-carrier-b", "down"], timeout_s=10).checked()
        eventually_sync(lambda: shown() == {"carrier": "failed", "tagged": "failed"}, within_s=15)
