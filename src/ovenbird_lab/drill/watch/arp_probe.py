"""Sends ARP requests on the external switch and records which switch port each reply comes from.

It runs as a standalone script on the lab's machine (`python arp_probe.py '{...}'`). It sends from the upstream host's
network namespace and listens on all ports in the fabric's namespace, so that it sees both gateways if two reply. Like
any gateway traffic, a reply updates the switch's MAC table. It must import only the standard library.

The argument is a JSON object with "outside" and "fabric" (each "/proc/PID/ns/net"), "interface", "sender" (an IPv4
address), "addresses", "interval_ms" and "duration_s".

Whenever the responder for an address changes, it writes one JSON line to stdout: {"at", "address", "mac", "port",
"previous": {"mac", "port", "last_ns"} or null}. It exits when its stdin closes, after writing {"last": {address:
{"mac", "port", "last_ns"}}}.
"""

import contextlib
import ctypes
import json
import os
import selectors
import socket
import struct
import sys
import time
from pathlib import Path
from typing import Any

ETH_P_ALL, ETH_P_ARP = 0x0003, 0x0806
SO_ATTACH_FILTER, SO_TIMESTAMPNS, SOL_PACKET, PACKET_IGNORE_OUTGOING = 26, 35, 263, 23
ARP = struct.Struct("!HHBBH6s4s6s4s")
REQUEST, REPLY = 1, 2
HEADER_BYTES = 14
FILTER = (
    (0x28, 0, 0, 12),  # load the EtherType
    (0x15, 0, 3, ETH_P_ARP),
    (0x28, 0, 0, 20),  # load the ARP opcode
    (0x15, 0, 1, REPLY),
    (0x06, 0, 0, 0xFFFF),  # accept
    (0x06, 0, 0, 0),  # drop
)
"""A classic BPF filter (linux/filter.h) that passes only ARP replies, however much other traffic there is."""


def enter(namespace: str) -> None:
    """Move this process into a network namespace. Existing sockets stay in their namespace (setns(2))."""
    with Path(namespace).open("rb") as file:
        os.setns(file, os.CLONE_NEWNET)


def sender_in(namespace: str, interface: str) -> tuple[socket.socket, bytes]:
    """Return a socket that sends from an interface, and the interface's MAC."""
    enter(namespace)
    sender = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    sender.bind((interface, 0))
    sender.setblocking(False)
    return sender, sender.getsockname()[4]


def listener_in(namespace: str) -> socket.socket:
    """Return a socket that receives the ARP replies arriving on any switch port in a namespace."""
    enter(namespace)
    # Use ETH_P_ALL: taps see a packet before the bridge consumes it, whereas a protocol handler would come after.
    listener = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    program = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *each) for each in FILTER))
    pointer = struct.pack("@HP", len(FILTER), ctypes.addressof(program))
    listener.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, pointer)
    listener.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    listener.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    listener.setblocking(False)
    return listener


def request(mac: bytes, sender: str, wanted: str) -> bytes:
    """Return a broadcast ARP request (RFC 826)."""
    head = b"\xff" * 6 + mac + struct.pack("!H", ETH_P_ARP)
    body = ARP.pack(1, 0x0800, 6, 4, REQUEST, mac, socket.inet_aton(sender), b"\0" * 6, socket.inet_aton(wanted))
    return head + body


class Replies:
    """Tracks the last responder for each address."""

    def __init__(self, addresses: list[str]) -> None:
        self.last: dict[str, dict[str, Any]] = {}
        self._addresses = frozenset(addresses)

    def observe(self, packet: bytes, port: str, at_ns: int) -> None:
        """Process one reply, and emit a line if the responder has changed."""
        if port.startswith("trunk"):  # between the two switches of bonds, whose second members count as the first
            return
        port = "x" + port[1:] if port.startswith("y-") else port
        kind, body = packet[HEADER_BYTES - 2 : HEADER_BYTES], packet[HEADER_BYTES : HEADER_BYTES + ARP.size]
        if kind != struct.pack("!H", ETH_P_ARP) or len(body) < ARP.size:
            return  # received before the filter was attached
        fields = ARP.unpack(body)
        address, mac = socket.inet_ntoa(fields[6]), fields[5].hex(":")
        if fields[4] != REPLY or address not in self._addresses:
            return
        previous = self.last.get(address)
        self.last[address] = {"mac": mac, "port": port, "last_ns": at_ns}
        if previous is None or (previous["mac"], previous["port"]) != (mac, port):
            emit({"at": at_ns, "address": address, "mac": mac, "port": port, "previous": previous})


def emit(line: dict[str, Any]) -> None:
    """Write one JSON line to stdout."""
    sys.stdout.write(json.dumps(line, separators=(",", ":")) + "\n")
    sys.stdout.flush()


def kernel_time_ns(ancillary: list[tuple[int, int, bytes]]) -> int:
    """Return the kernel's receive timestamp from the ancillary data."""
    for level, kind, data in ancillary:
        if level == socket.SOL_SOCKET and kind == SO_TIMESTAMPNS:
            seconds, nanoseconds = struct.unpack("@qq", data[:16])
            return int(seconds) * 1_000_000_000 + int(nanoseconds)
    return time.time_ns()


def run(config: dict[str, Any]) -> None:
    """Send requests and record replies until the duration is over or stdin closes."""
    sender, mac = sender_in(config["outside"], config["interface"])
    listener = listener_in(config["fabric"])
    replies = Replies(config["addresses"])
    selector = selectors.DefaultSelector()
    selector.register(sys.stdin, selectors.EVENT_READ)
    selector.register(listener, selectors.EVENT_READ)
    start_s = due_s = time.monotonic()
    ended = False
    while not ended and due_s - start_s < float(config["duration_s"]):
        now_s = time.monotonic()
        if now_s >= due_s:
            due_s = max(due_s + float(config["interval_ms"]) / 1000, now_s)
            for address in config["addresses"]:
                with contextlib.suppress(OSError):  # the upstream host's link is down
                    sender.send(request(mac, config["sender"], address))
        for key, _events in selector.select(max(0.0, due_s - time.monotonic())):
            if key.fileobj is sys.stdin:
                ended = True
            else:
                with contextlib.suppress(OSError):
                    packet, ancillary, _flags, origin = listener.recvmsg(2048, 64)
                    replies.observe(packet, str(origin[0]), kernel_time_ns(ancillary))
    emit({"last": replies.last})


if __name__ == "__main__":
    run(json.loads(sys.argv[1]))
