"""What happens to real workloads: a live migration, and a path with a small MTU."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.lab.differential.wire import entered
from tests.waiting import eventually_sync

from ovenbird_lab.lab.node import Node

NARROW_MTU = 1300
_FORWARDING = ("net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding")


def shell(node: Node, script: str) -> str:
    return node.run(["sh", "-ec", script], timeout_s=60).checked(subject=node.name).stdout


def network_namespace(node: Node) -> Path:
    return Path(f"/proc/{node.require_init().pid}/ns/net")


class LiveMigration:
    """Moves a guest with its sockets, as QEMU does. The guest is a namespace whose veth has the name of its port.

    The namespace stays where it is. Only the other end of its veth moves, to a Linux bridge behind the new interface.
    """

    def __init__(self, port: str, mac: str, source: Node, destination: Node) -> None:
        self._port, self._mac, self._source, self._destination = port, mac, source, destination
        self._log = destination.path("/var/log/ovenbird/agent.log")
        self._logged = self._log.stat().st_size

    def begin(self) -> None:
        """Plug in the interface on the destination, and wait until its agent has tried to copy the connections."""
        port = self._port
        shell(
            self._destination,
            f"""
            ip link add m-{port} type veth peer name p-{port}
            ip link add b-{port} type bridge mcast_snooping 0
            for link in m p b; do ip link set $link-{port} addrgenmode none; ip link set $link-{port} up; done
            ip link set p-{port} master b-{port}
            ovs-vsctl add-port br-int m-{port} -- set Interface m-{port} external_ids:iface-id={port}
            """,
        )
        eventually_sync(lambda: b"migration.connections_" in self._log.read_bytes()[self._logged :], within_s=20)
        installed = f"ovs-vsctl --if-exists get Interface m-{port} external_ids:ovn-installed"
        eventually_sync(lambda: "true" in shell(self._destination, installed), within_s=20)

    def switch(self) -> None:
        """Resume the guest on the destination, where it announces itself, and remove its old interface."""
        port, mac = self._port, bytes.fromhex(self._mac.replace(":", ""))
        with entered(network_namespace(self._source)):
            move = ["ip", "link", "set", port, "netns", str(self._destination.require_init().pid)]
            subprocess.run(move, check=True, timeout=10)
        shell(self._destination, f"ip link set {port} addrgenmode none; ip link set {port} master b-{port} up")
        rarp = b"\xff" * 6 + mac + b"\x80\x35\0\1\x08\0\6\4\0\3" + (mac + bytes(4)) * 2 + bytes(18)
        with entered(network_namespace(self._destination)), socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind((f"p-{port}", 0))
            wire.send(rarp)
        shell(self._source, f"ovs-vsctl del-port {port}")

    def close(self) -> None:
        """Unplug the guest from the destination."""
        port = self._port
        links = "; ".join(f"ip link del {name} || :" for name in (port, f"m-{port}", f"b-{port}"))
        shell(self._destination, f"ovs-vsctl --if-exists del-port m-{port}; {links}")


@contextlib.contextmanager
def narrow_path(outside: Node, addresses: Sequence[str]) -> Iterator[Path]:
    """Yield a namespace with these addresses behind the upstream router, which answers large packets with an error."""
    before = shell(outside, f"sysctl {' '.join(_FORWARDING)}").replace(" ", "").split()
    script = f"""
        sysctl -qw {"=1 ".join(_FORWARDING)}=1 net.ipv4.icmp_ratelimit=0
        ip netns add narrow
        ip link add narrow up type veth peer name eth0 netns narrow
        ip address add 192.0.2.1/30 dev narrow; ip address add fe80::1/64 dev narrow nodad
        ip netns exec narrow ethtool -K eth0 tx off > /dev/null
        ip -n narrow link set eth0 up
        ip -n narrow address add 192.0.2.2/30 dev eth0; ip -n narrow address add fe80::2/64 dev eth0 nodad
        ip -n narrow route add default via 192.0.2.1; ip -n narrow route add default via fe80::1 dev eth0
    """
    for address in addresses:
        hop, option = ("fe80::2", "nodad") if ":" in address else ("192.0.2.2", "")
        script += f"ip -n narrow address add {address} dev eth0 {option}\n"
        script += f"ip route add {address} via {hop} dev narrow mtu lock {NARROW_MTU}\n"
    try:
        shell(outside, script)
        yield outside.path("/run/netns/narrow")
    finally:
        shell(outside, f"ip link del narrow || :; ip netns del narrow || :; sysctl -qw {' '.join(before)}")
