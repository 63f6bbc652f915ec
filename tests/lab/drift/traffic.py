"""A site with every kind of object, and probes of its paths that take milliseconds."""

import contextlib
import select
import socket
import time
from pathlib import Path

from tests.lab.cluster.site import (
    ADDRESS,
    DISTRIBUTED,
    FLOATING,
    HOME,
    OUTSIDE,
    OUTSIDE_VLAN,
    SMALL,
    RunningCluster,
    own_address6,
)
from tests.lab.differential.wire import entered
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

ECHO, BALANCED = 7777, "172.16.0.150"
GUESTS = {"guest": 70, "fresh": 71}
"""Plugged in on n1 as LXC does it, with the last byte of their addresses."""
HOMES = HOME | {"guest": "n1", "fresh": "n1", "rack1": "n1", "rack2": "n2"}
DECLARED = """
{kind: SecurityGroup, name: echo, spec: {log_dropped: true, in: [{protocol: udp, ports: [7777]}, {protocol: icmp}]}}
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, cidr6: "fd00:1::/64", router: r1, domain: a, dns: [192.0.2.9]}}
{kind: Port, name: vm2, spec: {network: green, address: 192.168.2.12, security_groups: [echo]}}
{kind: Port, name: guest, spec: {network: blue, address: 192.168.1.70, mac: "52:54:00:00:00:70"}}
{kind: Port, name: fresh, spec: {network: blue, address: 192.168.1.71, mac: "52:54:00:00:00:71"}}
{kind: Port, name: vip, spec: {network: blue, holders: [vm1]}}
{kind: Network, name: rack, spec: {cidr: 192.168.21.0/24, physnet: ext, vlan: 201}}
{kind: Port, name: rack1, spec: {network: rack, qos: {in: {rate_kbit_s: 50000}}}}
{kind: Port, name: rack2, spec: {network: rack, address: 192.168.21.12}}
"""
BALANCER = f"""
kind: LoadBalancer
name: echo
spec:
  {{network: public, address: {BALANCED}, protocol: udp, ports: [{{port: {ECHO}, targets: [{{port: vm1}}]}}]}}
"""
PLUG = """
ip netns add $0
ip link add $0 type veth peer name eth0 netns $0
ip -n $0 link set eth0 address 52:54:00:00:00:$1 mtu 1442 up
ip -n $0 address add 192.168.1.$1/24 dev eth0
ip -n $0 route add default via 192.168.1.1
ip netns exec $0 ethtool -K eth0 tx off > /dev/null
ip link set $0 up
ovs-vsctl add-port br-int $0
"""
REPLUG = """
ip -n fresh neigh flush all
ovs-vsctl -t 2 --if-exists del-port fresh
ovs-vsctl -t 2 add-port br-int fresh
ovs-vsctl -t 3 wait-until Interface fresh external_ids:ovn-installed=true
"""
QUERY = bytes.fromhex("000101000001000000000000") + b"\3vm3\1a\0\0\1\0\1"
DISCOVER = bytes.fromhex("0101060000000001" + "0000" + "8000" + "00" * 16 + "525400000071").ljust(236, b"\0")
DISCOVER += bytes.fromhex("63825363350101ff")


def _prepare(lab):
    SMALL.prepare(lab)
    site = RunningCluster(lab)
    site.delete(("Router", "r2"), ("Router", "r3"))
    site.apply("\n---\n".join([*DECLARED.strip().splitlines(), BALANCER]))
    for port in ("rack1", "rack2"):
        assert site.cli("port", "attach", port, "--node", HOMES[port], "--wait").status == 0
    for name, number in GUESTS.items():
        lab.node("n1").run(["sh", "-ec", PLUG, name, str(number)]).checked()


EVERYTHING = Topology(SMALL.spec, prepare=_prepare)


def udp_socket(site, place, family=socket.AF_INET6):
    """Return a socket of a workload or of the outside host."""
    outside = Path(f"/proc/{site.outside.require_init().pid}/ns/net")
    with entered(outside if place == "outside" else site.lab.node(HOMES[place]).path(f"/run/netns/{place}")):
        return socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)


class Traffic:
    """Each probe is a new connection with full-size packets."""

    def __init__(self, site):
        self.site, full = site, bytes(1380)
        self._paths = {
            "switched": ("guest", ADDRESS["vm3"], ECHO, full),
            "fragments": ("vm1", ADDRESS["vm3"], ECHO, 2 * full),
            "IPv6": ("vm1", own_address6(site.workload("vm3")), ECHO, full),
            "routed": ("vm1", ADDRESS["vm2"], ECHO, full),
            "SNAT": ("vm1", OUTSIDE, ECHO, full),
            "external VLAN": ("vm4", OUTSIDE_VLAN, ECHO, full),
            "VLAN network": ("rack1", "192.168.21.12", ECHO, full),
            "floating IP": ("outside", FLOATING, ECHO, full),
            "distributed": ("outside", DISTRIBUTED, ECHO, full),
            "load balancer": ("outside", BALANCED, ECHO, full),
            "DNS": ("vm1", "192.0.2.9", 53, QUERY),
            "new guest": ("fresh", OUTSIDE, ECHO, full),
            "DHCP": ("fresh", "192.168.1.1", 67, DISCOVER),
        }
        self.await_all()

    def await_all(self, within_s=15):
        def works():
            assert not (broken := self.broken()), broken
            return True

        eventually_sync(works, within_s=within_s)

    def broken(self):
        """Plug a guest in, and return the paths that do not work."""
        is_plugged = self.site.lab.node("n1").run(["sh", "-ec", REPLUG], timeout_s=20).status == 0
        left = list(self._paths)
        for _ in range(4):
            with contextlib.suppress(FileNotFoundError):  # a namespace is being recreated
                left = left and self.unanswered(left)
        return left if is_plugged else [*left, "plugging"]

    def unanswered(self, paths):
        with contextlib.ExitStack() as stack:
            places = ("outside", "vm1", "vm2", "vm3", "rack2")
            servers = [stack.enter_context(udp_socket(self.site, place)) for place in places]
            for server in servers:
                server.bind(("::", ECHO))
            waiting = {}
            for name in paths:
                place, address, port, payload = self._paths[name]
                family = socket.AF_INET6 if ":" in address else socket.AF_INET
                waiting[client := stack.enter_context(udp_socket(self.site, place, family))] = name
                with contextlib.suppress(OSError):
                    client.bind(("", 68 if port == 67 else 0))
                    client.sendto(payload, (address, port))
            deadline_s = time.monotonic() + 0.3
            while waiting and (left_s := deadline_s - time.monotonic()) > 0:
                for ready in select.select([*servers, *waiting], [], [], left_s)[0]:
                    with contextlib.suppress(OSError):
                        data, sender = ready.recvfrom(4096)
                        if waiting.pop(ready, None) is None:
                            ready.sendto(data, sender)
            return list(waiting.values())
