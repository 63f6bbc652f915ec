"""Reads flows from one br-int, and turns them into messages that add them to another, in OpenFlow 1.5.

A copy never replaces a flow of ovn-controller, and is never replaced by one: it also matches `conj_id=0`, which is true
for every packet (ovs-fields(7)). Both can therefore be added and deleted in any order.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from ovenbird.host.openflow.bridge_state import MULTIPART, records
from ovenbird.host.openflow.connection import DATAPATH, NICIRA, Connection, Message, match_fields

FLOW_MOD, GROUP_MOD = 14, 15
UNUSED_TABLE = 253
_FLOWS, _GROUPS = 1, 7
_ADD, _DELETE_GROUP, _DELETE = 0, 2, 3
_ANY, _ALL_TABLES, _WHOLE_COOKIE = 0xFFFFFFFF, 0xFF, (1 << 64) - 1
_DESCRIPTION = struct.Struct("!4xBxH8xQ2xH")
"""ofp_flow_desc: table, priority, cookie, and the length of the match that follows."""
_FLOW_MOD = struct.Struct("!QQBBHHHIII4x")
"""Cookie, its mask, table, command, idle and hard timeout, priority, buffer, output port and group."""
_LEARN, _LEARN_SUBTYPE, _DELETE_LEARNED = struct.Struct("!HHIH6xQHB5x"), 16, 2
"""nx_action_learn without fields: its header, cookie, flags and table."""
_NO_CONJUNCTION = struct.pack("!II", 0x00014A04, 0)
_APPLY_ACTIONS, _GROUP, _SET_FIELD, _EXPERIMENTER = 4, 22, 25, 0xFFFF
_RESUBMIT, _CONTROLLER, _CLONE, _METER_PROPERTY = 14, 37, 42, 5
_NESTED_AT = 16
_PORTABLE = {17, 18, 23, 24, _SET_FIELD, 28}
"""The standard actions that name nothing of a host: VLAN tags, the TTL, and setting or copying a field."""
_PORTABLE_EXTENSIONS = {1, 6, 7, 8, _RESUBMIT, 16, 18, 21, 27, 28, 33, 35, 43, 49}
"""Likewise: resubmit, move, load, note, learn, dec_ttl, push, pop, ct, ct_clear and check_pkt_larger."""
_ZONE_REGISTERS = tuple(struct.pack("!I", 0x00010004 | number << 9) for number in (11, 12, 13))
"""They hold the conntrack zones, which each host numbers itself (ovn-architecture(7))."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Flow:
    """A flow of a bridge."""

    table: int
    priority: int
    cookie: int
    match: bytes
    """Its OXM fields."""
    actions: bytes

    def is_in(self, datapath: int) -> bool:
        """Return whether it applies only to one logical datapath."""
        return match_fields(self.match).get(DATAPATH) == datapath.to_bytes(8)


async def describe_flows(bridge: Connection, wanted: Iterable[tuple[int, int]]) -> list[bytes]:
    """Return the flows with these cookies and datapaths. Open vSwitch has an index of cookies."""
    head = struct.pack("!HH4xB3xII4x", _FLOWS, 0, _ALL_TABLES, _ANY, _ANY)
    requests = [
        head + struct.pack("!QQ", cookie, _WHOLE_COOKIE) + _match(struct.pack("!IQ", DATAPATH, datapath))
        for cookie, datapath in wanted
    ]
    return list(records(await bridge.ask_all(MULTIPART, requests), start=8))


async def describe_groups(bridge: Connection, groups: Iterable[int]) -> list[bytes]:
    """Return those of these groups that exist."""
    requests = [struct.pack("!HH4xI4x", _GROUPS, 0, group) for group in groups]
    return list(records(await bridge.ask_all(MULTIPART, requests), start=8))


def parse_flow(description: bytes) -> Flow:
    """Parse a result of `describe_flows`. Raises ValueError."""
    try:
        table, priority, cookie, match_length = _DESCRIPTION.unpack_from(description)
    except struct.error as error:
        raise ValueError("a flow is truncated") from error
    match_at = _DESCRIPTION.size - 4
    statistics_at = match_at + _padded(match_length)
    rest = description[statistics_at + _padded(int.from_bytes(description[statistics_at + 2 : statistics_at + 4])) :]
    if rest and rest[:4] != struct.pack("!HH", _APPLY_ACTIONS, len(rest)):
        raise ValueError("a flow has an instruction that cannot be copied")
    match = description[_DESCRIPTION.size : match_at + match_length]
    return Flow(table=table, priority=priority, cookie=cookie, match=match, actions=rest[8:])


def renumbered(actions: bytes, group_of: Callable[[int], int], meter_of: Callable[[int], int]) -> bytes:
    """Replace the numbers of groups and meters. Raises ValueError if anything else may differ between hosts."""
    result = b""
    for kind, action in _items(actions):
        is_extension = kind == _EXPERIMENTER and int.from_bytes(action[4:8]) == NICIRA
        extension = int.from_bytes(action[8:10]) if is_extension else None
        if kind == _GROUP:
            result += action[:4] + group_of(int.from_bytes(action[4:8])).to_bytes(4)
        elif extension == _CLONE:
            result += action[:_NESTED_AT] + renumbered(action[_NESTED_AT:], group_of, meter_of)
        elif extension == _CONTROLLER:
            result += action[:_NESTED_AT] + b"".join(
                item[:4] + meter_of(int.from_bytes(item[4:8])).to_bytes(4) if name == _METER_PROPERTY else item
                for name, item in _items(action[_NESTED_AT:])
            )
        elif kind in _PORTABLE or extension in _PORTABLE_EXTENSIONS:
            result += action
        else:
            raise ValueError(f"a flow has the OpenFlow action {kind if extension is None else f'NX {extension}'}")
    return result


def with_zones_of(flow: Flow, local: Flow) -> Flow:
    """Return another host's physical flow with the conntrack zones that a flow of this host loads."""
    zones, result = b"".join(action for _, action in _items(local.actions) if _loads_zone(action)), b""
    for _, action in _items(flow.actions):
        if _loads_zone(action):
            result, zones = result + zones, b""
        else:
            result += action
    if zones:
        raise ValueError("the active gateway loads no conntrack zones")
    return replace(flow, actions=result)


def bypassing(flow: Flow, table: int) -> Flow:
    """Return a flow that hides this one, and continues in another table."""
    resubmit = struct.pack("!HHIHHB3x", _EXPERIMENTER, 16, NICIRA, _RESUBMIT, 0xFFF8, table)
    return replace(flow, priority=flow.priority + 1, actions=resubmit)


def expiry(cookie: int, tables: Iterable[int]) -> Flow:
    """Return a flow that no packet reaches. When it is removed, the switch deletes those with a cookie in these tables.

    That is the effect of `learn(delete_learned)` (ovs-actions(7)). The flows of a bundle cannot have their own hard
    timeout, because it would count from when they were put into the bundle.
    """
    learning = (
        _LEARN.pack(_EXPERIMENTER, _LEARN.size, NICIRA, _LEARN_SUBTYPE, cookie, _DELETE_LEARNED, table)
        for table in tables
    )
    match = struct.pack("!IQ", DATAPATH, cookie)
    return Flow(table=UNUSED_TABLE, priority=0, cookie=cookie, match=match, actions=b"".join(learning))


def add_flow(flow: Flow, cookie: int, lifetime_s: int = 0) -> Message:
    """Return the message that adds a copy of a flow."""
    head = _FLOW_MOD.pack(cookie, 0, flow.table, _ADD, 0, lifetime_s, flow.priority, _ANY, _ANY, _ANY)
    instruction = struct.pack("!HH4x", _APPLY_ACTIONS, 8 + len(flow.actions)) + flow.actions
    return FLOW_MOD, head + _match(flow.match + _NO_CONJUNCTION) + instruction


def delete_flows(cookie: int, mask: int = _WHOLE_COOKIE) -> Message:
    """Return the message that deletes the flows with a cookie."""
    return FLOW_MOD, _FLOW_MOD.pack(cookie, mask, _ALL_TABLES, _DELETE, 0, 0, 0, _ANY, _ANY, _ANY) + _match(b"")


def group_number(description: bytes) -> int:
    """Return the number of a result of `describe_groups`."""
    return int.from_bytes(description[4:8])


def add_group(description: bytes, numbers: Mapping[int, int]) -> Message:
    """Return the message that adds a copy of a group under a new number. Raises ValueError as `renumbered` does."""

    def refuse(_number: int) -> int:
        raise ValueError("a group refers to another group or to a meter")

    buckets = description[16 : 16 + int.from_bytes(description[8:10])]
    for bucket in records([buckets], start=0):
        renumbered(bucket[8 : 8 + int.from_bytes(bucket[2:4])], refuse, refuse)
    head = struct.pack("!HcxIH2xI", _ADD, description[2:3], numbers[group_number(description)], len(buckets), _ANY)
    return GROUP_MOD, head + description[16:]


def delete_group(number: int) -> Message:
    """Return the message that deletes a group."""
    return GROUP_MOD, struct.pack("!H2xI4xI", _DELETE_GROUP, number, _ANY)


def _loads_zone(action: bytes) -> bool:
    return int.from_bytes(action[:2]) == _SET_FIELD and action[4:8] in _ZONE_REGISTERS


def _items(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the bytes of each action or property."""
    at = 0
    while at < len(data):
        length = _padded(int.from_bytes(data[at + 2 : at + 4]))
        if not 0 < length <= len(data) - at:
            raise ValueError("an action is truncated")
        yield int.from_bytes(data[at : at + 2]), data[at : at + length]
        at += length


def _match(fields: bytes) -> bytes:
    length = 4 + len(fields)
    return struct.pack("!HH", 1, length) + fields + bytes(-length % 8)


def _padded(length: int) -> int:
    return length + -length % 8
