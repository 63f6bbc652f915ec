"""Builds the OpenFlow 1.0 messages that flush, mark or create conntrack entries (Open vSwitch's nicira-ext.h)."""

import struct

from ovenbird.host.openflow.connection import CONTROLLER, NICIRA, PACKET_OUT, VENDOR, Message, packet_out_with
from ovenbird.host.wire import ip_packet
from ovenbird.plan.conntrack.entries import TCP, UDP, Ends, Entry

_FLUSH_ZONE, _FLUSH = 29, 32
_ORIGINAL_TUPLE, _ZONE = 0, 2
_ACTION_CT, _ACTION_LOAD, _ACTION_NAT = 35, 7, 36
_NAT_SOURCE, _NAT_DESTINATION, _RANGE_IPV4, _RANGE_IPV6, _RANGE_PORT = 1, 2, 1, 4, 16
_VENDOR_ACTION, _COMMIT, _NO_TABLE = 0xFFFF, 1, 0xFF
_CT_MARK, _CT_LABEL = 0x0001D604, 0x0001D810
_TCP_ACK = 0x10
_MAC = "02:00:00:00:00:01"
_NOBODY, _NOBODY6 = "240.0.0.1", "100::1"
"""Reserved addresses (RFC 1112, RFC 6666)."""


def flush_zone(zone: int) -> Message:
    """Return the message that deletes all entries of a zone."""
    return VENDOR, struct.pack("!II6xH", NICIRA, _FLUSH_ZONE, zone)


def flush(entry: Entry) -> Message:
    """Return the message that deletes one entry, if it exists."""
    ends = entry.original
    fields = {0: _as_ipv6(ends.source), 1: _as_ipv6(ends.destination)}
    if ends.icmp is None:
        fields |= {2: ends.source_port.to_bytes(2), 3: ends.destination_port.to_bytes(2)}
    else:
        identifier, kind, code = ends.icmp
        fields |= {4: identifier.to_bytes(2), 5: bytes((kind,)), 6: bytes((code,))}
    nested = bytes(4) + b"".join(_property(number, value) for number, value in fields.items())
    properties = _property(_ORIGINAL_TUPLE, nested) + _property(_ZONE, entry.zone.to_bytes(2))
    return VENDOR, struct.pack("!IIB7x", NICIRA, _FLUSH, entry.protocol) + properties


def set_blocked(entry: Entry, *, is_blocked: bool) -> Message:
    """Return the message that sets `ct_mark.blocked`, by committing an empty packet that is not forwarded."""
    return _tracked(entry, entry.original, _COMMIT, _load(_CT_MARK, 0, 1, is_blocked))


def commit(entry: Entry) -> Message:
    """Return the message that creates an entry with its translation, mark and labels, or restarts its timeout."""
    translated = entry.reply.reversed()
    # Committed with a `nat` that has no range, the userspace datapath would translate to the address 0.
    actions = b"" if translated == entry.original else _nat(entry.original, translated)
    if entry.mark:
        actions += _load(_CT_MARK, 0, 32, entry.mark)
    if entry.labels:
        actions += b"".join(_load(_CT_LABEL, at, 64, entry.labels >> at & (1 << 64) - 1) for at in (0, 64))
    return _tracked(entry, entry.original, _COMMIT, actions)


def establish(entry: Entry) -> list[Message]:
    """Return the messages that create an entry, and give it the state and the timeout of an established connection."""
    first, reply = commit(entry), _tracked(entry, entry.reply, 0, _nat(entry.reply, entry.reply))
    # The userspace datapath counts each side as established once the other has acknowledged it.
    messages = [first, reply, first] if entry.protocol == TCP else [first, reply]
    blockers = _blockers(entry)
    return [*map(commit, blockers), *messages, *map(flush, blockers)]


def _blockers(entry: Entry) -> list[Entry]:
    """Return the entries that make the datapath choose this one's source port.

    One `ct` action translates only the destination. The datapath then takes the next source port that is free. A
    blocker has an original tuple of its own, so it never touches a real entry.
    """
    reply, nobody = entry.reply, _NOBODY6 if ":" in entry.reply.source else _NOBODY
    first_port = entry.original.source_port
    return [
        Entry(
            zone=entry.zone,
            protocol=entry.protocol,
            original=Ends(nobody, reply.source, port, reply.source_port),
            reply=Ends(reply.source, reply.destination, reply.source_port, port),
        )
        for port in range(first_port, first_port + entry.source_port_shift)
    ]


def _tracked(entry: Entry, ends: Ends, flags: int, actions: bytes) -> Message:
    """Return the message that passes an empty packet through an entry's zone, and then drops it."""
    fields = (_VENDOR_ACTION, 24 + len(actions), NICIRA, _ACTION_CT, flags, 0, entry.zone, _NO_TABLE, 0)
    body = _empty_segment(entry.protocol, ends) if entry.protocol in (TCP, UDP) else bytes(8)
    frame = ip_packet.frame(_MAC, _MAC, ends.source, ends.destination, entry.protocol, body)
    return PACKET_OUT, packet_out_with(CONTROLLER, frame, struct.pack("!HHIHHIHB3xH", *fields) + actions)


def _load(field: int, offset: int, bits: int, value: int) -> bytes:
    return struct.pack("!HHIHHIQ", _VENDOR_ACTION, 24, NICIRA, _ACTION_LOAD, offset << 6 | bits - 1, field, value)


def _nat(before: Ends, after: Ends) -> bytes:
    """Return the action that translates the side that differs. If none does, it applies an existing translation."""
    flags, present, bounds = 0, 0, b""
    if before != after:
        is_source = (before.destination, before.destination_port) == (after.destination, after.destination_port)
        address, port = (after.source, after.source_port) if is_source else (after.destination, after.destination_port)
        flags = _NAT_SOURCE if is_source else _NAT_DESTINATION
        present = _RANGE_PORT | (_RANGE_IPV6 if ":" in address else _RANGE_IPV4)
        bounds = ip_packet.packed(address) + port.to_bytes(2)
        bounds += bytes(-len(bounds) % 8)
    return struct.pack("!HHIH2xHH", _VENDOR_ACTION, 16 + len(bounds), NICIRA, _ACTION_NAT, flags, present) + bounds


def _empty_segment(protocol: int, ends: Ends) -> bytes:
    """Return a UDP datagram or a TCP acknowledgment without data."""
    ports = struct.pack("!HH", ends.source_port, ends.destination_port)
    if protocol == UDP:
        head, tail = ports + struct.pack("!H", 8), b""
    else:
        head, tail = ports + struct.pack("!IIBBH", 1, 1, 5 << 4, _TCP_ACK, 0xFFFF), bytes(2)
    lengths = struct.pack("!HH", protocol, len(head) + 2 + len(tail))
    pseudo_header = ip_packet.packed_addresses(ends.source, ends.destination) + lengths
    return head + (ip_packet.checksum(pseudo_header + head) or 0xFFFF).to_bytes(2) + tail


def _property(number: int, value: bytes) -> bytes:
    return struct.pack("!HH", number, 4 + len(value)) + value + bytes(-(4 + len(value)) % 8)


def _as_ipv6(address: str) -> bytes:
    return ip_packet.packed(address if ":" in address else f"::ffff:{address}")
