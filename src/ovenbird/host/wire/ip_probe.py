"""The ICMP echo requests by which a gateway probes the outside from a router's address, and their replies."""

from __future__ import annotations

import struct
from collections.abc import Iterator

from ovenbird.host.wire.echo import echo_body, reply_with_payload
from ovenbird.host.wire.ip_packet import ETH_P_IP, ETH_P_IPV6, ETHERNET, IPV4, IPV6, frame
from ovenbird.host.wire.packet_socket import (
    ACCEPT,
    BYTE,
    DROP,
    ETH_P_8021Q,
    HALF,
    IF,
    IF_BIT,
    WORD,
    Instruction,
    Link,
    PacketSocket,
    only_if,
)

IDENTIFIER = 0xB1FD
_MAGIC = int.from_bytes(b"ovbd")
"""The start of the payload, by which the filter tells these replies from those of workloads."""
_TAIL = struct.Struct("!HII")
"""The sequence number, which ends the ICMP header; then the magic number and the sender's token."""
_SEQUENCE_AT, _ICMP_BYTES, _PAYLOAD_BYTES = 6, 8, 32
_HOP_LIMIT_AT, _NEIGHBOR_DISCOVERY_HOPS = ETHERNET + 7, 255


def request(
    *, to_mac: str, from_mac: str, vlan: int, source: str, target: str, token: int, number: int, packet_bytes: int = 0
) -> bytes:
    """Build the frame of a probe. `packet_bytes` is the size to which the IP packet is padded."""
    payload_bytes = max(_PAYLOAD_BYTES, packet_bytes - (IPV6 if ":" in target else IPV4) - _ICMP_BYTES)
    payload = struct.pack("!II", _MAGIC, token).ljust(payload_bytes, b"\0")
    protocol, body = echo_body(source, target, IDENTIFIER, number, payload)
    untagged = frame(to_mac, from_mac, source, target, protocol, body)
    tag = struct.pack("!HH", ETH_P_8021Q, vlan) if vlan else b""
    return untagged[:12] + tag + untagged[12:]


class ReplySocket(PacketSocket):
    """Sees the replies to all gateways' probes on their way to OVN, which drops them."""

    def __init__(self, link: Link, *, sees_outgoing: bool) -> None:
        ipv4 = reply_with_payload(_MAGIC, is_ipv6=False)
        checks = [(HALF, 0, 0, 12), (IF, 0, len(ipv4), ETH_P_IP), *ipv4, *reply_with_payload(_MAGIC, is_ipv6=True)]
        super().__init__(link, lambda _: checks, sees_outgoing=sees_outgoing)

    def replies(self) -> Iterator[tuple[int, int]]:
        """Yield the sender's token and the number of each reply."""
        for received, _, _ in self.frames():
            is_ipv4 = int.from_bytes(received[12:ETHERNET]) == ETH_P_IP
            at = ETHERNET + (IPV4 if is_ipv4 else IPV6) + _SEQUENCE_AT
            if len(received) >= at + _TAIL.size:
                number, _, token = _TAIL.unpack_from(received, at)
                yield token, number


class TrafficSocket(PacketSocket):
    """Sees the unicast IP packets that are on their way to OVN, apart from neighbor discovery."""

    def __init__(self, link: Link, *, sees_outgoing: bool) -> None:
        def checks(own_mac: bytes) -> list[Instruction]:
            from_kernel = only_if(WORD, 8, int.from_bytes(own_mac[2:])) if sees_outgoing else []
            unicast = [(BYTE, 0, 0, 0), (IF_BIT, 0, 1, 1), DROP]
            ipv4 = [(HALF, 0, 0, 12), (IF, 0, 1, ETH_P_IP), ACCEPT]
            ipv6 = [*only_if(HALF, 12, ETH_P_IPV6), (BYTE, 0, 0, _HOP_LIMIT_AT), (IF, 0, 1, _NEIGHBOR_DISCOVERY_HOPS)]
            return [*from_kernel, *unicast, *ipv4, *ipv6, DROP, ACCEPT]

        super().__init__(link, checks, sees_outgoing=sees_outgoing)
