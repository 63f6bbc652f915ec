"""Packet filters between nodes: nftables bridge rules in the fabric, in one table that is replaced atomically.

The table is always rendered from all active faults. Healing a fault renders it without that fault, and healing all
deletes it. The rules apply to frames that a switch forwards, so they are independent of the nodes. Each rule counts its
drops, which is how a fault is verified. This module must only load rules in a fabric's network namespace.
"""

import contextlib
import json
import os
import socket
import struct
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from ovenbird.model.cluster import Database
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.process import Process

Direction = Literal["in", "out", "both"]
Plane = Literal["control", "data", "all"]

TABLE = "ovenbird_lab"
OUTSIDE_CUTS = ("next-hop-cut", "uplink-loss", "arp-policer", "ip-drop")
CUTS = ("partition", "loss", "rate", *OUTSIDE_CUTS)
"""The fault kinds that are implemented as a `Cut`."""
TUNNEL_PORT = 6081
"""UDP port of Geneve (RFC 8926)."""
CONTROL_PORTS = tuple(sorted({port for item in Database for port in item.ports}))
_IP_MATCHES = ("meta protocol ip ", "meta protocol ip6 ip6 hoplimit != 255 ")


@dataclass(frozen=True, slots=True, kw_only=True)
class Cut:
    """A filter that drops packets of one plane between two groups of nodes."""

    fault: int
    """Number of the fault that it belongs to."""
    nodes: tuple[str, ...]
    peers: tuple[str, ...] = ()
    """If empty, all nodes that are not in `nodes`."""
    direction: Direction = "both"
    """Relative to `nodes`: `out` drops packets from them, and `in` drops packets to them."""
    plane: Plane = "all"
    outside: bool = False
    """Whether it applies to the external switch instead of the underlay switch."""
    percent: float = 100.0
    """Percentage of packets to drop at random."""
    kbit_per_s: int | None = None
    """If set, drop only the traffic that exceeds this rate, per direction."""
    over_bytes: int = 0
    """Drop only packets that are longer than this."""
    requests_per_s: int | None = None
    """If set, drop only the ARP requests that exceed this rate."""
    is_ip_only: bool = False
    """Whether ARP, neighbor discovery and other EtherTypes still pass."""

    @property
    def ways(self) -> tuple[str, ...]:
        """The directions that are cut."""
        return ("out", "in") if self.direction == "both" else (self.direction,)

    def rules(self) -> list[str]:
        """Return the nftables rules, each with the comment `FAULT DIRECTION`."""
        near = _port_set(self.nodes, outside=self.outside)
        far = _port_set(self.peers, outside=self.outside) if self.peers else f"!= {near}"
        # A switch forwards only among its own ports, so "not near" means the underlay's other ports.
        paths = {"out": f"iifname {near} oifname {far}", "in": f"iifname {far} oifname {near}"}
        return [
            f'{paths[direction]} {match}{self._which}counter drop comment "{self.fault} {direction}"'
            for direction in self.ways
            for match in (_IP_MATCHES if self.is_ip_only else _matches(self.plane))
        ]

    @property
    def burst_bytes(self) -> int:
        """Allowed burst size: 100 ms worth of the rate, but at least a few full packets."""
        return max(6000, (self.kbit_per_s or 0) * 125 // 10)

    @property
    def _which(self) -> str:
        if self.kbit_per_s is not None:
            return f"limit rate over {self.kbit_per_s * 125} bytes/second burst {self.burst_bytes} bytes "
        if self.requests_per_s is not None:
            return f"arp operation request limit rate over {self.requests_per_s}/second "
        size = f"meta length > {self.over_bytes} " if self.over_bytes else ""
        return size if self.percent >= 100 else f"{size}numgen random mod 10000 < {round(self.percent * 100)} "


def cuts(faults: Sequence[Mapping[str, Any]]) -> list[Cut]:
    """Return the `Cut` of each recorded fault that has one."""
    return [
        Cut(
            fault=item["id"],
            nodes=tuple(item["nodes"]),
            peers=tuple(item["peers"]),
            direction=item.get("direction", "both"),
            plane=item.get("plane", "all"),
            outside=item["kind"] in OUTSIDE_CUTS,
            percent=item.get("percent", 100.0),
            kbit_per_s=item.get("kbit_per_s"),
            over_bytes=item.get("over_bytes", 0),
            requests_per_s=item.get("requests_per_s"),
            is_ip_only=item["kind"] == "ip-drop",
        )
        for item in faults
        if item["kind"] in CUTS
    ]


def cut_ports(faults: Sequence[Mapping[str, Any]]) -> set[str]:
    """Return the switch ports that recorded faults keep down."""
    return {item["port"] for item in faults if item["kind"] == "link-down"}


def apply(fabric: Process, faults: Sequence[Mapping[str, Any]]) -> None:
    """Atomically replace the fabric's rules with those of the recorded faults."""
    rules = [rule for cut in cuts(faults) for rule in cut.rules()]
    script = [f"add table bridge {TABLE}", f"delete table bridge {TABLE}"]
    if rules:
        chain = ["type filter hook forward priority 0; policy accept;", *rules]
        script.append(f"table bridge {TABLE} {{\n chain forward {{\n  " + "\n  ".join(chain) + "\n }\n}")
    wiring.in_network_of(fabric, ["nft", "-f", "-"], stdin="\n".join(script) + "\n").checked(subject="fabric")


def dropped(fabric: Process) -> dict[tuple[int, str], int]:
    """Return the packets dropped per (fault, direction) since the rules were last applied."""
    listed = wiring.in_network_of(fabric, ["nft", "-j", "list", "tables"]).checked(subject="fabric")
    tables = [item["table"]["name"] for item in json.loads(listed.stdout)["nftables"] if "table" in item]
    if TABLE not in tables:
        return {}
    listing = wiring.in_network_of(fabric, ["nft", "-j", "list", "table", "bridge", TABLE]).checked(subject="fabric")
    result: dict[tuple[int, str], int] = {}
    for item in json.loads(listing.stdout)["nftables"]:
        if "rule" in item:
            number, direction = item["rule"]["comment"].split()
            packets = sum(part["counter"]["packets"] for part in item["rule"]["expr"] if "counter" in part)
            result[int(number), direction] = result.get((int(number), direction), 0) + packets
    return result


def _matches(plane: Plane) -> tuple[str, ...]:
    ports = ", ".join(map(str, CONTROL_PORTS))
    return {
        "all": ("",),
        # Match both ports, to cover connections that either side has opened.
        "control": (f"tcp dport {{ {ports} }} ", f"tcp sport {{ {ports} }} "),
        "data": (f"udp dport {TUNNEL_PORT} ", "ip protocol esp "),
    }[plane]


def _port_set(names: Sequence[str], *, outside: bool) -> str:
    ports = wiring.outside_ports if outside else wiring.underlay_ports
    return "{ " + ", ".join(f'"{port}"' for name in names for port in ports(name)) + " }"


_DISCARD_PORT = 9
_SEGMENT = struct.Struct("!HHIIBBHHH")
"""The TCP header (RFC 9293): ports, sequence, acknowledgement, data offset, flags, window, checksum, urgent."""


def send(source: Process, addresses: Sequence[str], plane: Plane, *, count: int = 1, size: int = 1) -> None:
    """Send packets of a plane to each address: UDP datagrams, or TCP segments that belong to no connection.

    The segments have an invalid checksum, so the receiver drops them without replying.
    """
    if plane == "control":
        with socket_of(source, socket.SOCK_RAW, socket.IPPROTO_TCP) as endpoint:
            segment = _SEGMENT.pack(_DISCARD_PORT, Database.SB.client_port, 0, 0, 5 << 4, 0, 0, 0, 0) + b"\0" * size
            _send(endpoint, segment, addresses, 0, count)
    else:
        port = TUNNEL_PORT if plane == "data" else _DISCARD_PORT
        with socket_of(source, socket.SOCK_DGRAM) as endpoint:
            _send(endpoint, b"\0" * size, addresses, port, count)


def _send(endpoint: socket.socket, packet: bytes, addresses: Sequence[str], port: int, count: int) -> None:
    endpoint.setblocking(False)
    for address in addresses:
        for _ in range(count):
            # Ignore unreachable and refused errors; only the switch's counters matter.
            with contextlib.suppress(OSError):
                endpoint.sendto(packet, (address, port))


def socket_of(
    process: Process, kind: socket.SocketKind, protocol: int = 0, *, family: socket.AddressFamily = socket.AF_INET
) -> socket.socket:
    """Return a socket, IPv4 by default, in the network namespace of a process. Raises `OSError`.

    A short-lived thread enters the namespace and opens the socket, which stays in that namespace (setns(2)).
    """

    def make() -> socket.socket:
        with Path(f"/proc/{process.pid}/ns/net").open("rb") as namespace:
            os.setns(namespace, os.CLONE_NEWNET)
        return socket.socket(family, kind, protocol)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(make).result()
