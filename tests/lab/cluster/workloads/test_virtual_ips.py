"""A virtual IP that moves between two workloads stays reachable, even during a gateway failover."""

import os
import signal
from collections.abc import Iterator

import pytest
from tests.lab.cluster.site import ADDRESS, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Kill

pytestmark = pytest.mark.lab

PLAIN, WITH_MAC, MAC = "192.168.1.60", "192.168.1.61", "00:00:5e:00:01:07"
FLOATING = {PLAIN: "172.16.0.180", WITH_MAC: "172.16.0.181"}
DECLARED = f"""
{{kind: Port, name: plain, spec: {{network: blue, address: {PLAIN}, holders: [vm1, vm3]}}}}
---
{{kind: Port, name: vrrp, spec: {{network: blue, address: {WITH_MAC}, mac: "{MAC}", holders: [vm1, vm3]}}}}
---
{{kind: FloatingIP, name: plain, spec: {{network: public, port: plain, address: {FLOATING[PLAIN]}}}}}
---
{{kind: FloatingIP, name: vrrp, spec: {{network: public, port: vrrp, address: {FLOATING[WITH_MAC]}}}}}
"""
TAKE = f"""
sysctl -q -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0
ip link add vrrp7 link eth0 type macvlan mode bridge
sysctl -q -w net.ipv4.conf.vrrp7.rp_filter=0
ip link set vrrp7 address {MAC} up
ip address add {WITH_MAC}/32 dev vrrp7
ip address add {PLAIN}/32 dev eth0
arping -q -U -c 1 -I vrrp7 {WITH_MAC}
arping -q -U -c 1 -I eth0 {PLAIN}
"""
"""What keepalived does, with `use_vmac` for one of the addresses."""
GIVE = f"ip link del vrrp7; ip address del {PLAIN}/32 dev eth0"
SERVICE = "192.168.1.62"
SERVICE_DECLARED = f"""
{{kind: Port, name: service, spec: {{network: blue, address: {SERVICE}, holders: [vm1, vm3]}}}}
---
{{kind: FloatingIP, name: service, spec: {{network: public, port: service, address: 172.16.0.182}}}}
"""
SPEAK = f"""
import socket, sys, time
everybody, address = b"\\xff" * 6, socket.inet_aton("{SERVICE}")
wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806))
wire.bind(("eth0", 0x0806))
own = wire.getsockname()[4]
def send(kind, to_mac, to):
    wire.send(to_mac + own + b"\\x08\\x06\\0\\1\\x08\\0\\6\\4\\0" + bytes([kind]) + own + address + to_mac + to)
until = time.monotonic() + 60
for kind in (1, 2):
    send(kind, everybody, address)
while time.monotonic() < until:
    frame = wire.recv(99)
    if frame[20:22] == b"\\0\\1" and frame[38:42] == address:
        send(2, frame[22:28], frame[28:32])
"""
"""What MetalLB's speaker does in layer 2 mode, where the address is not on any interface."""
SERVE = f"""
nft "table ip service {{ chain in {{ type nat hook prerouting priority -100; ip daddr {SERVICE} dnat to $0; }}; }}"
"""
"""What kube-proxy does for a service."""


@pytest.fixture
def with_vips(breakable: RunningCluster) -> Iterator[RunningCluster]:
    breakable.apply(DECLARED)
    yield breakable
    for name in ("vm1", "vm3"):
        breakable.workload(name).run(["sh", "-c", GIVE], timeout_s=10)
    done = breakable.cli("delete", "-f", "-", given=DECLARED)
    assert done.status == 0, done


@pytest.mark.ci
def test_virtual_ip_is_reachable_from_neighbors_other_networks_and_upstream_after_it_moves(
    with_vips: RunningCluster,
) -> None:
    site = with_vips

    def held_by(name: str) -> None:
        site.workload(name).run(["sh", "-e", "-c", TAKE], timeout_s=20).checked(subject=name)
        other = site.workload("vm3" if name == "vm1" else "vm1")
        for address in (PLAIN, WITH_MAC):
            for source, target in (
                (other, address),
                (site.workload("vm2"), address),
                (site.outside, FLOATING[address]),
            ):
                eventually_sync(lambda source=source, target=target: ping(source, target), within_s=20)

    held_by("vm1")
    site.workload("vm1").run(["sh", "-c", GIVE], timeout_s=10).checked(subject="vm1")
    active, standby = site.active("r1"), site.standby("r1")
    Kill(lab=site.lab, node=active, daemon="ovs-vswitchd").inject()
    eventually_sync(lambda: site.active("r1") == standby, within_s=20)
    held_by("vm3")
    assert site.cli("describe", "port", "vrrp", "-o", "json").json["held_by"] == "vm3"


def test_virtual_ip_follows_a_workload_that_only_answers_arp_for_it(site: RunningCluster) -> None:
    site.apply(SERVICE_DECLARED)
    try:
        for name in ("vm1", "vm3"):
            speaker, other = site.workload(name), site.workload("vm3" if name == "vm1" else "vm1")
            speaker.run(["sh", "-e", "-c", SERVE, ADDRESS[name]], timeout_s=10).checked(subject=name)
            with speaker.popen(["python3", "-c", SPEAK], start_new_session=True) as process:
                try:
                    for source, target in (
                        (other, SERVICE),
                        (site.workload("vm2"), SERVICE),
                        (site.outside, "172.16.0.182"),
                    ):
                        eventually_sync(lambda source=source, target=target: ping(source, target), within_s=20)
                    assert site.cli("describe", "port", "service", "-o", "json").json["held_by"] == name
                finally:
                    os.killpg(process.pid, signal.SIGKILL)
    finally:
        for name in ("vm1", "vm3"):
            site.workload(name).run(["nft", "delete", "table", "ip", "service"], timeout_s=10)
        site.delete(("FloatingIP", "service"), ("Port", "service"))
