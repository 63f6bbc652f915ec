"""A cluster that is encrypted from its first packet, with its tunnel endpoints on provider bridges."""

import pytest
from tests.kernel.ipsec.site import MARKER, Underlay, dropping, ip
from tests.lab.cluster.site import Capture, RunningCluster, ping, quiet
from tests.lab.hosts.join_support import enter, ovenbird, token
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird_lab.drill.load.testbed import attach, wait_attached
from ovenbird_lab.drill.run.lab_api import LabApi
from ovenbird_lab.lab.joining import await_api
from ovenbird_lab.lab.lab import Lab

LAB_FILE = "nodes: [{name: c1, roles: [central, gateway, compute]}, {name: n1, roles: [compute]}]"
DECLARED = """
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24}}
---
{kind: Port, name: vm1, spec: {network: blue}}
---
{kind: Port, name: vm2, spec: {network: blue, address: 192.168.1.12}}
"""
pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.destructive,
    pytest.mark.topology(Topology.of(LAB_FILE, agents=False)),
]


def test_init_leaves_room_for_esp_and_no_packet_is_plaintext(lab: Lab) -> None:
    first, second = lab.node("c1"), lab.node("n1")
    with Capture(lab.fabric, "underlay", ["udp dst port 6081 or esp"]) as capture, Underlay(lab) as underlay:
        enter(first, "init", "--ipsec", "--address", first.address, "--uplink", "ext=eth0")
        await_api([first])
        enter(
            second, "join", token(lab, "n1"), "--address", second.address, "--roles", "compute", "--uplink", "ext=eth0"
        )
        await_healthy(lab)
        eventually_sync(lambda: quiet(lambda: RunningCluster(lab).apply(DECLARED)), within_s=60, every_s=1)
        attach(LabApi(lab), "vm1", "c1")
        attach(LabApi(lab), "vm2", "n1")
        wait_attached(LabApi(lab), ["vm1", "vm2"], 60)
        assert "mtu 1405" in first.workload("vm1").run(["ip", "link"]).stdout
        eventually_sync(lambda: ping(first.workload("vm1"), "192.168.1.12", size=1405), within_s=30)
        first.workload("vm1").run(["ping", "-c3", "-i0.2", f"-p{MARKER.hex()}", "192.168.1.12"]).checked()
        with dropping(second, "udp dport 6668"):
            ip(second, "xfrm state flush")
            check = ("check", "connectivity", "-o", "json")
            eventually_sync(lambda: "tunnel_no_keys" in ovenbird(first, *check).stdout, within_s=60, every_s=1)
    assert capture.lines == capture.matching("ESP") != []
    assert underlay.markers == 0
