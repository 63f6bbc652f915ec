"""Reads a bridge's OpenFlow state. It is polled, and starting ovs-ofctl would cost ten times as much."""

import struct
from collections.abc import Iterable, Iterator

from ovenbird.host.openflow.connection import NICIRA, NORMAL, Connection

OPENFLOW15 = 6
"""The version that ovn-controller needs on br-int."""
_GET_CONFIG, _STATS, MULTIPART = 7, 16, 18
_TABLES, _GROUPS, _METERS, _PORTS = 3, 6, 9, 13
_TABLE = struct.Struct("!B3xI16x")
"""ofp13_table_stats: table, number of flows."""
_PORT = struct.Struct("!H6x16sI20x")
_PORT_FLAGS = {4: "receive", 16: "flood", 32: "forward", 64: "packet-in"}
"""The bits that switch something off, and the words of `ovs-ofctl mod-port` that clear them."""
_FLOW = struct.Struct("!HB9xH4xH4xQ16x")
"""nx_flow_stats: length, table, priority, match_len, cookie."""
_TO_NORMAL = struct.pack("!HHH", 0, 8, NORMAL)


async def disabled_functions(bridge: Connection) -> list[tuple[int, str, str]]:
    """Return what is switched off on the ports: number, name and function."""
    parts = await bridge.ask(_STATS, struct.pack("!HH", _PORTS, 0))
    return [
        (number, name.rstrip(b"\0").decode(errors="replace"), function)
        for part in parts
        for number, name, config in _PORT.iter_unpack(part[4:])
        for bit, function in _PORT_FLAGS.items()
        if config & bit
    ]


async def drops_fragments(bridge: Connection) -> bool:
    """Return whether the bridge is set to drop IP fragments."""
    (config,) = await bridge.ask(_GET_CONFIG, is_multipart=False)
    return config[1] & 3 == 1


async def other_flows(bridge: Connection) -> tuple[bool, frozenset[bytes]]:
    """Return whether a provider bridge has its default flow, and the identities of the flows that others have added."""
    has_default, found = False, set()
    request = struct.pack("!HHII4xHHB3x", 0xFFFF, 0, NICIRA, 0, 0xFFFF, 0, 0xFF)
    for flow in records(await bridge.ask(_STATS, request), start=16):
        length, table, priority, match_length, cookie = _FLOW.unpack_from(flow)
        rest = flow[_FLOW.size :]
        if (table, priority, match_length, length) == (0, 0, 0, _FLOW.size + 8) and rest.startswith(_TO_NORMAL):
            has_default = True
        elif not is_own_cookie(cookie):
            found.add(struct.pack("!BH", table, priority) + rest)
    return has_default, frozenset(found)


def is_own_cookie(cookie: int) -> bool:
    """Return whether a flow in a provider bridge is Ovenbird's."""
    return cookie >> 16 == int.from_bytes(b"ov")


async def flow_counts(bridge: Connection) -> dict[int, int]:
    """Return the number of flows in each table that has any. It reads no flow, and needs `OPENFLOW15`."""
    parts = await bridge.ask(MULTIPART, struct.pack("!HH4x", _TABLES, 0))
    return {table: flows for part in parts for table, flows in _TABLE.iter_unpack(part[8:]) if flows}


async def group_ids(bridge: Connection) -> set[int]:
    """Return the groups. This needs `OPENFLOW15`."""
    parts = await bridge.ask(MULTIPART, struct.pack("!HH4xI4x", _GROUPS, 0, 0xFFFFFFFC))
    return {int.from_bytes(group[4:8]) for group in records(parts, start=8)}


async def meter_drops(bridge: Connection) -> dict[int, int]:
    """Return how many packets the first band of each meter has dropped. This needs `OPENFLOW15`."""
    parts = await bridge.ask(MULTIPART, struct.pack("!HH4xI4x", _METERS, 0, 0xFFFFFFFF))
    return {int.from_bytes(one[:4]): int.from_bytes(one[40:48]) for one in records(parts, start=8, length_at=4)}


def records(parts: Iterable[bytes], *, start: int, length_at: int = 0) -> Iterator[bytes]:
    """Yield the records of a multipart reply, each of which has its own length."""
    for part in parts:
        at = start
        while length := int.from_bytes(part[at + length_at : at + length_at + 2]):
            yield part[at : at + length]
            at += length
