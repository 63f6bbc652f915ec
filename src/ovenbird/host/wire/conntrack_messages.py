"""Builds the OpenFlow 1.0 messages that flush or mark conntrack entries (Open vSwitch's nicira-ext.h)."""

from __future__ import annotations

import struct
from ipaddress import ip_address

from ovenbird.host.wire import ip_packet
from ovenbird.host.wire.openflow import NICIRA, PACKET_OUT, VENDOR, Message, packet_out_with
from ovenbird.plan.host.conntrack_entries import UDP, Ends, Entry

_FLUSH_ZONE, _FLUSH = 29, 32
_ORIGINAL_TUPLE, _ZONE = 0, 2
_ACTION_CT, _ACTION_LOAD = 35, 7
_VENDOR_ACTION, _COMMIT, _NO_TABLE, _CONTROLLER = 0xFFFF, 1, 0xFF, 0xFFFD
_CT_MARK = 0x0001D604
_MAC = "02:00:00:00:00:01"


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
    load = struct.pack("!HHIHHIQ", _VENDOR_ACTION, 24, NICIRA, _ACTION_LOAD, 0, _CT_MARK, is_blocked)
    fields = (_VENDOR_ACTION, 24 + len(load), NICIRA, _ACTION_CT, _COMMIT, 0, entry.zone, _NO_TABLE, 0)
    ends = entry.original
    body = _empty_datagram(ends) if entry.protocol == UDP else bytes(8)
    frame = ip_packet.frame(_MAC, _MAC, ends.source, ends.destination, entry.protocol, body)
    return PACKET_OUT, packet_out_with(_CONTROLLER, frame, struct.pack("!HHIHHIHB3xH", *fields) + load)


def _empty_datagram(ends: Ends) -> bytes:
    header = struct.pack("!HHH", ends.source_port, ends.destination_port, 8)
    pseudo_header = ip_packet.packed_addresses(ends.source, ends.destination) + struct.pack("!HH", UDP, 8)
    return header + (ip_packet.checksum(pseudo_header + header) or 0xFFFF).to_bytes(2)


def _property(number: int, value: bytes) -> bytes:
    return struct.pack("!HH", number, 4 + len(value)) + value + bytes(-(4 + len(value)) % 8)


def _as_ipv6(address: str) -> bytes:
    return ip_address(address if ":" in address else f"::ffff:{address}").packed
