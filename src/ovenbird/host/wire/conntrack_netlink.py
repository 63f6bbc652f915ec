"""Encodes and decodes the messages of ctnetlink, the kernel's interface to conntrack (nfnetlink_conntrack.h).

Netlink headers are in host byte order, and values in network byte order. ADR 0037 says why no library is used.
"""

import socket
import struct
import sys
from collections.abc import Container, Iterator

from ovenbird.host.wire.netlink import (
    ATTRIBUTE,
    CREATE,
    DUMP,
    EXCLUSIVE,
    HEADER,
    Request,
    attribute,
    attributes,
    messages,
)
from ovenbird.plan.conntrack.entries import BALANCED, BLOCKED, ICMP, ICMP6, TCP, Ends, Entry, Phase

NEW_AND_DESTROYED = 0b101
"""The multicast groups NFNLGRP_CONNTRACK_NEW and NFNLGRP_CONNTRACK_DESTROY."""
NEW, _GET, DELETE = 0x100, 0x101, 0x102
_NESTED = 0x8000
_ORIGINAL, _REPLY, _STATUS, _PROTOINFO, _NAT_SOURCE, _TIMEOUT, _MARK = 1, 2, 3, 4, 6, 7, 8
_NAT_DESTINATION, _ZONE, _MARK_MASK, _LABELS = 13, 18, 21, 22
_SEEN_REPLY, _ASSURED, _CONFIRMED = 2, 4, 8
_TCP_ESTABLISHED, _TCP_SIMULTANEOUS_OPEN = 3, 9
_WINDOW_SCALE, _SACK_PERMITTED, _BE_LIBERAL = 1, 2, 8
_MAX_WINDOW_SCALE = 14
_LABELS_BYTES = 16

_FIRST_ATTRIBUTE = HEADER.size + 4
_PORTS, _ICMP_FIELDS = struct.Struct("!4xH6xH2x"), struct.Struct("!4xH6xB7xB3x")
_TCP_STATE_AT = 12


def _header(kind: int, value_bytes: int) -> bytes:
    return ATTRIBUTE.pack(4 + value_bytes, kind)


class _Family:
    """The constant parts of an address family's messages, which are built hundreds of thousands of times."""

    def __init__(self, number: socket.AddressFamily, size: int, source_kind: int, nat_kind: int) -> None:
        self.number = int(number)
        self.header = bytes((number, 0, 0, 0))
        self.before_source = _header(1 | _NESTED, 8 + 2 * size) + _header(source_kind, size)
        self.before_destination = _header(source_kind + 1, size)
        self.before_nat = _header(nat_kind, size)
        self.addresses = struct.Struct(f"12x{size}s4x{size}s8xB3x")
        """Reads the addresses and the protocol number of a tuple. Ports or ICMP fields follow."""


_IPV4, _IPV6 = _Family(socket.AF_INET, 4, 1, 1), _Family(socket.AF_INET6, 16, 3, 4)
_ZONE_HEADER, _SOURCE_PORT_HEADER, _DESTINATION_PORT_HEADER = _header(_ZONE, 2), _header(2, 2), _header(3, 2)
_WITH_PORTS_HEADER = _header(2 | _NESTED, 24) + _header(1, 1)
_WITH_PORTS = struct.Struct("!8sB3x4sH2x4sH2x")
_NAT_PORT_HEADER = _header(3 | _NESTED, 8) + _header(1, 2)


def key_of(entry: Entry) -> bytes:
    """Return the part of a request that selects an entry: its family, original tuple and zone."""
    return _selector(entry, _ORIGINAL, entry.original)


def zone_of_key(key: bytes) -> int:
    """Return the zone of a `key_of`."""
    return int.from_bytes(key[-4:-2])


def get(key: bytes) -> Request:
    """Return the request for one entry."""
    return _GET, 0, key


def dump(zone: int | None) -> Request:
    """Return the request for the entries of a zone, or for all. Linux before 6.8 ignores the zone."""
    return _GET, DUMP, bytes(4) + (b"" if zone is None else attribute(_ZONE, zone.to_bytes(2)))


def delete(entry: Entry) -> Request:
    """Return the request that deletes an entry."""
    return DELETE, 0, key_of(entry)


def delete_conflicts(entry: Entry) -> list[Request]:
    """Return the requests that delete the entries which have either of an entry's tuples."""
    return [delete(entry), (DELETE, 0, _selector(entry, _REPLY, entry.reply))]


def set_blocked(entry: Entry, *, is_blocked: bool) -> Request:
    """Return the request that sets `ct_mark.blocked`."""
    return NEW, 0, key_of(entry) + _number(_MARK, BLOCKED * is_blocked) + _number(_MARK_MASK, BLOCKED)


def set_timeout(entry: Entry, timeout_s: int) -> Request:
    """Return the request that restarts an entry's timeout."""
    return NEW, 0, key_of(entry) + _number(_TIMEOUT, timeout_s)


def create(entry: Entry, timeout_s: int) -> Request:
    """Return the request that creates an established TCP or UDP entry with its translation, mark and labels."""
    untranslated, reply = entry.original.reversed(), entry.reply
    status = _CONFIRMED | _SEEN_REPLY | _ASSURED * (entry.protocol == TCP)
    parts = [key_of(entry), _tuple(_REPLY, entry.protocol, untranslated)]
    parts += (_number(_STATUS, status), _number(_TIMEOUT, timeout_s), _number(_MARK, entry.mark))
    if reply != untranslated:  # both sides are given, or the kernel might choose a port of its own
        parts.append(_nat(_NAT_DESTINATION, reply.source, reply.source_port))
        parts.append(_nat(_NAT_SOURCE, reply.destination, reply.destination_port))
    if entry.protocol == TCP:
        parts.append(_IN_MIDSTREAM)
    if entry.labels:
        parts.append(attribute(_LABELS, entry.labels.to_bytes(_LABELS_BYTES, sys.byteorder)))
    return NEW, CREATE | EXCLUSIVE, b"".join(parts)


def zone_of(message: bytes) -> int:
    """Return the zone of a `NEW` or `DELETE` message, much faster than `entry_of`."""
    at = _FIRST_ATTRIBUTE
    while at < len(message):
        length, kind = ATTRIBUTE.unpack_from(message, at)
        if kind == _ZONE:
            return int.from_bytes(message[at + 4 : at + 6])
        at += (length + 3) & ~3
    return 0


def entry_of(message: bytes) -> Entry:
    """Return the entry of a `NEW` or `DELETE` message. The latter has no labels."""
    found = attributes(message, _FIRST_ATTRIBUTE)
    family = _IPV6 if message[HEADER.size] == _IPV6.number else _IPV4
    protocol, original = _ends(family, found[_ORIGINAL])
    mark = int.from_bytes(found.get(_MARK, b"")[4:])
    labels = int.from_bytes(found.get(_LABELS, b"")[4:], sys.byteorder)
    return Entry(
        zone=int.from_bytes(found.get(_ZONE, b"")[4:]),
        protocol=protocol,
        original=original,
        reply=_ends(family, found[_REPLY])[1],
        is_blocked=bool((mark | labels) & BLOCKED),
        is_balanced=bool((mark | labels) & BALANCED),
        mark=mark,
        labels=labels,
        phase=_tcp_phase(found.get(_PROTOINFO)) if protocol == TCP else Phase.ESTABLISHED,
    )


def events(datagram: bytes, zones: Container[int]) -> Iterator[tuple[bool, Entry]]:
    """Yield whether each entry of these zones is new, rather than destroyed, and the entry."""
    for kind, _, message in messages(datagram):
        if kind in (NEW, DELETE) and zone_of(message) in zones:
            yield kind == NEW, entry_of(message)


def _tcp_phase(protoinfo: bytes | None) -> Phase:
    state = protoinfo[_TCP_STATE_AT] if protoinfo else 0
    if state == _TCP_ESTABLISHED:
        return Phase.ESTABLISHED
    return Phase.OPENING if state < _TCP_ESTABLISHED or state == _TCP_SIMULTANEOUS_OPEN else Phase.CLOSING


def _ends(family: _Family, data: bytes) -> tuple[int, Ends]:
    layout = family.addresses
    source, destination, protocol = layout.unpack_from(data)
    addresses = socket.inet_ntop(family.number, source), socket.inet_ntop(family.number, destination)
    if protocol in (ICMP, ICMP6) and len(data) >= layout.size + _ICMP_FIELDS.size:
        return protocol, Ends(*addresses, icmp=_ICMP_FIELDS.unpack_from(data, layout.size))
    if len(data) >= layout.size + _PORTS.size:
        return protocol, Ends(*addresses, *_PORTS.unpack_from(data, layout.size))
    return protocol, Ends(*addresses)


def _selector(entry: Entry, kind: int, ends: Ends) -> bytes:
    family = _IPV6 if ":" in ends.source else _IPV4
    return family.header + _tuple(kind, entry.protocol, ends) + _ZONE_HEADER + (entry.zone << 16).to_bytes(4)


def _tuple(kind: int, protocol: int, ends: Ends) -> bytes:
    """Return a tuple. The kernel takes the ports as the keys of GRE, and ignores them for ESP and the like."""
    family = _IPV6 if ":" in ends.source else _IPV4
    source, destination = (
        socket.inet_pton(family.number, ends.source),
        socket.inet_pton(family.number, ends.destination),
    )
    if ends.icmp is None:
        ports = (_SOURCE_PORT_HEADER, ends.source_port, _DESTINATION_PORT_HEADER, ends.destination_port)
        rest = _WITH_PORTS.pack(_WITH_PORTS_HEADER, protocol, *ports)
    else:
        first = 4 if protocol == ICMP else 7
        fields = (attribute(first + at, value.to_bytes(1 if at else 2)) for at, value in enumerate(ends.icmp))
        rest = _nested(2, attribute(1, bytes((protocol,))) + b"".join(fields))
    return _nested(kind, family.before_source + source + family.before_destination + destination + rest)


def _nat(kind: int, address: str, port: int) -> bytes:
    """Return a range of one address and one port. Without a maximum, the kernel takes the minimum."""
    family = _IPV6 if ":" in address else _IPV4
    packed = socket.inet_pton(family.number, address)
    return _nested(kind, family.before_nat + packed + _NAT_PORT_HEADER + (port << 16).to_bytes(4))


def _nested(kind: int, attributes: bytes) -> bytes:
    return ATTRIBUTE.pack(4 + len(attributes), kind | _NESTED) + attributes


def _number(kind: int, value: int) -> bytes:
    return ATTRIBUTE.pack(8, kind) + value.to_bytes(4)


def _in_midstream() -> bytes:
    """Return the state of a TCP connection whose windows the kernel learns from the next packets.

    The real window scale is unknown. With too small a scale, the kernel would stop following the acknowledgments, and
    later drop a reset whose sequence number seems to be before the last one that it has recorded.
    """
    flags = bytes((_WINDOW_SCALE | _SACK_PERMITTED | _BE_LIBERAL,)) * 2  # the value and its mask
    values = (bytes((_TCP_ESTABLISHED,)), *[bytes((_MAX_WINDOW_SCALE,))] * 2, flags, flags)
    return _nested(_PROTOINFO, _nested(1, b"".join(attribute(at, value) for at, value in enumerate(values, 1))))


_IN_MIDSTREAM = _in_midstream()
