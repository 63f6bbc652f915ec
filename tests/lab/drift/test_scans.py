"""Control plane protection drops nothing at rates that stock OVN handles, so a scan costs its neighbors no packet."""

import re
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab.cluster.site import OUTSIDE, RunningCluster, own_address6, ping
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

ROUTER, ROUTER6 = "172.16.0.2", "2001:db8::1"
DECLARED = f"""
kind: ExternalNetwork
name: ext
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: {OUTSIDE}, cidr6: "2001:db8::/64", gateway6: "2001:db8::fe"}}
---
{{kind: Router, name: r, spec: {{external: {{network: ext, address: {ROUTER}, address6: "{ROUTER6}"}}}}}}
---
{{kind: Network, name: one, spec: {{cidr: 192.168.201.0/24, cidr6: "fd00:1::/64", router: r}}}}
---
{{kind: Network, name: two, spec: {{cidr: 192.168.202.0/24, cidr6: "fd00:2::/64", router: r}}}}
---
{{kind: Port, name: a, spec: {{network: one}}}}
---
{{kind: Port, name: b, spec: {{network: two}}}}
"""
LAB_FILE = """
outside: [{address: 172.16.0.254/24}, {address: "2001:db8::fe/64"}]
nodes: [{name: h1, roles: [central, gateway, compute]}]
"""
STREAM = """
import socket, sys, time
address, port = sys.argv[1], int(sys.argv[2])
sender, start_s = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM), time.monotonic()
for count in range(3000 * 5):
    time.sleep(max(0, start_s + count / 3000 - time.monotonic()))
    sender.sendto(bytes(32), (address, port))
"""
TRIES = 10
FLOODS = {
    "unused address": ("::ffff:192.168.202.99", 8125),
    "unused IPv6 address": ("fd00:2::99", 8125),
    "closed port of the router": ("fd00:1::1", 8125),
}


def _prepare(lab):
    site = RunningCluster(lab)
    site.apply(DECLARED)
    for port in ("a", "b"):
        assert site.cli("port", "attach", port, "--node", "h1", "--wait").status == 0
    own_address6(lab.node("h1").workload("a"))
    eventually_sync(lambda: ping(site.outside, ROUTER6) and ping(lab.node("h1").workload("b"), OUTSIDE), within_s=30)


pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE, prepare=_prepare))]


def dropped_by_meters(host) -> int:
    stats = host.run(["ovs-ofctl", "-O", "OpenFlow15", "meter-stats", "br-int"]).checked().stdout
    bands = re.findall(r"^0: packet_count:(\d+)", stats, re.MULTILINE)
    assert bands, stats
    return sum(map(int, bands))


@pytest.mark.parametrize("flood", FLOODS)
def test_flood_leaves_neighbor_discovery_as_in_stock_ovn(lab, flood):
    """A busy machine loses some packets without any meter, so the meters' own counters are the exact part."""
    host, outside = lab.node("h1"), lab.outside
    first = 100 + TRIES * list(FLOODS).index(flood)
    neighbors = [f"172.16.0.{number}" for number in range(first, first + TRIES)]
    for neighbor in neighbors:
        outside.run(["ip", "address", "add", f"{neighbor}/24", "dev", "eth0"]).checked()
    before, solicited, resolved = dropped_by_meters(host), 0, 0
    with ThreadPoolExecutor() as pool:
        argv = [sys.executable, "-c", STREAM, *map(str, FLOODS[flood])]
        stream = pool.submit(host.workload("a").run, argv, timeout_s=60)
        for neighbor in neighbors:
            outside.run(["ip", "-6", "neighbor", "flush", "dev", "eth0"]).checked()
            solicited += ping(outside, ROUTER6)
            resolved += ping(host.workload("b"), neighbor)
        stream.result().checked()
    assert dropped_by_meters(host) == before
    assert min(solicited, resolved) >= TRIES / 2, (solicited, resolved)
