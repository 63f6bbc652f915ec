"""Rate limits of ports, floating IPs and routers, measured by how much of a burst arrives, and DSCP marking."""

import json
import subprocess

import pytest
from tests.lab.cluster.site import ADDRESS, DECLARED, FLOATING, OUTSIDE, R1, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird.host.wire import ip_probe
from ovenbird_lab.lab.node import Node, Workload

pytestmark = pytest.mark.lab

SENT, KBIT = 400, 1400 * 8 / 1000
"""The number of datagrams in a burst, and the kilobits in each."""
LIMIT = "{rate_kbit_s: 500, burst_kbit: 1000}"
VM1 = f"{{kind: Port, name: vm1, spec: {{network: blue, address: {ADDRESS['vm1']}, qos: QOS}}}}"
VM2 = f"{{kind: Port, name: vm2, spec: {{network: green, address: {ADDRESS['vm2']}, qos: QOS}}}}"
ON_GATEWAY = (
    f"{{kind: FloatingIP, name: on-gateway, spec: {{network: public, port: vm2, address: {FLOATING}, qos: QOS}}}}"
)
ROUTER = f"{{kind: Router, name: r1, spec: {{external: {{network: public, address: {R1}, qos: QOS}}}}}}"
SINK = """
import json, socket
sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
sink.setsockopt(socket.IPPROTO_IP, socket.IP_RECVTOS, 1)
sink.bind(("", 9000))
print("up", flush=True)
marks = []
sink.settimeout(2)
try:
    while True:
        _, told, _, _ = sink.recvmsg(2000, 100)
        marks.append(told[0][2][0] >> 2)
        sink.settimeout(0.3)
except TimeoutError:
    print(json.dumps([len(marks), sorted(set(marks))]))
"""
BURST = """
import socket, sys, time
source = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for number in range(int(sys.argv[2])):
    source.sendto(bytes(1400), (sys.argv[1], 9000))
    time.sleep(0.0005)
"""


def arrived(source: Node | Workload, sink: Node | Workload, address: str) -> tuple[float, list[int]]:
    """Send a burst, and return how many kilobits arrive and their DSCP values."""
    with sink.popen(["python3", "-c", SINK], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "up\n"
        source.run(["python3", "-c", BURST, address, str(SENT)], timeout_s=20).checked(subject="burst")
        count, marks = json.loads(process.stdout.readline())
    return count * KBIT, marks


@pytest.mark.ci
@pytest.mark.parametrize(
    ("declared", "workload", "is_outward"),
    [(VM1, "vm1", True), (VM2, "vm2", False), (ON_GATEWAY, "vm2", False), (ROUTER, "vm1", True)],
    ids=["port out", "port in", "floating IP in", "router out"],
)
def test_traffic_above_the_rate_limit_is_dropped(
    site: RunningCluster, declared: str, workload: str, is_outward: bool
) -> None:
    vm, outside = site.workload(workload), site.outside

    def burst() -> tuple[float, list[int]]:
        return arrived(vm, outside, OUTSIDE) if is_outward else arrived(outside, vm, FLOATING)

    def is_limited(mark: int) -> bool:
        # The burst size, plus what the rate allows while the datagrams are being sent.
        kbit, marks = burst()
        return 500 < kbit < 2000 and marks == [mark]

    qos = f"{{out: {LIMIT}, dscp: 46}}" if is_outward else f"{{in: {LIMIT}}}"
    try:
        site.apply(declared.replace("QOS", qos))
        eventually_sync(lambda: is_limited(46 if is_outward else 0), within_s=20)
    finally:
        site.apply(DECLARED)
    eventually_sync(lambda: burst()[0] > 3000, within_s=20)


def test_ping_to_a_router_with_an_inbound_limit_does_not_hang_its_gateway(site: RunningCluster) -> None:
    """A packet-out runs the code that only an upcall of the kernel datapath reaches otherwise."""
    gateway = site.lab.node(site.active("r1"))
    (port,) = site.nb("Logical_Router_Port", "mac", where=["name=r1_public"])
    sender = site.outside.run(["cat", "/sys/class/net/br-trunk/address"]).stdout.strip()
    frame = ip_probe.request(to_mac=port["mac"], from_mac=sender, vlan=0, source=OUTSIDE, target=R1, token=0, number=1)
    try:
        done = site.cli("apply", "--wait", "-f", "-", given=ROUTER.replace("QOS", f"{{in: {LIMIT}}}"))
        assert done.status == 0, done
        inject = [
            "ovs-ofctl",
            "--timeout=5",
            "packet-out",
            "br-ext",
            f"in_port=eth1,packet={frame.hex()},actions=normal",
        ]
        assert gateway.run(inject).ok
        assert ping(site.outside, R1)
    finally:
        site.apply(DECLARED)
