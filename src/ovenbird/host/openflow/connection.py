"""Access to a bridge's flows: a minimal OpenFlow client that reads them and sends packets, and batched changes.

It uses OpenFlow 1.0 with Open vSwitch's flow monitor extension (ovs-ofctl(8), `monitor`; nicira-ext.h) over a bridge's
management socket.
"""

import asyncio
import itertools
import logging
import struct
import time
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from enum import Enum
from ipaddress import IPv4Address
from pathlib import Path
from types import TracebackType
from typing import Self

from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.plan.gateway_host.announcing.schedule import Ingress
from ovenbird.process.command import run

_log = logging.getLogger(__name__)

VERSION = 1
_HELLO, ERROR, _ECHO_REQUEST, _ECHO_REPLY, VENDOR, PACKET_OUT = 0, 1, 2, 3, 4, 13
_STATS_REQUEST, _STATS_REPLY, _BARRIER_REQUEST, _BARRIER_REPLY = 16, 17, 18, 19
_HEADER = struct.Struct("!BBHI")
_VERSIONS, _VERSION_BITMAP = struct.Struct("!HHI"), 1
_VENDOR_STATS, NICIRA, _AGGREGATE, _FLOW_MONITOR = 0xFFFF, 0x2320, 1, 2
_STATS = struct.Struct("!HHII4x")
"""The body of a vendor statistics message: type, flags, vendor, subtype."""
_MONITOR = struct.Struct("!IHHHB5x")
"""nx_flow_monitor_request: id, flags, out_port, match_len, table_id."""
_INITIAL, _ADDED, _DELETED, _MODIFIED = 1, 2, 4, 8
_UPDATE = struct.Struct("!HHHHHHHBxQ")
"""nx_flow_update_full: length, event, reason, priority, idle and hard timeout, match_len, table_id, cookie."""
_FLOW_STATS = struct.Struct("!HHB3x")
"""nx_flow_stats_request: out_port, match_len, table_id. A padded match follows."""
_COOKIE, _ETHERTYPE, _IP_SOURCE = 0x00013C08, 0x00000602, 0x00000E04
"""NXM_NX_COOKIE, NXM_OF_ETH_TYPE and NXM_OF_IP_SRC without a mask."""
_COUNTED = struct.Struct("!QQI")
"""The first fields of the aggregate reply: packets, bytes, flows."""
_EVENT_DELETED, _EVENT_ABBREVIATED = 1, 3
_ALL_TABLES, _NO_PORT, _NO_BUFFER = 0xFF, 0xFFFF, 0xFFFFFFFF
NORMAL, THROUGH_TABLES = 0xFFFA, 0xFFF9
"""Output ports for a frame: normal L2 switching, or the bridge's flow tables."""
LOCAL = 0xFFFE
"""The bridge's internal port."""
CONTROLLER = 0xFFFD
"""The input port of a frame that does not come from a port of the bridge."""
_ETHERNET_DESTINATION = 0x00000206
"""NXM_OF_ETH_DST without a mask."""
_INPORT = 0x00011C04
"""NXM_NX_REG14 without a mask: the logical input port (ovn-architecture(7))."""
DATAPATH = 0x80000408
"""OXM_OF_METADATA without a mask: the logical datapath."""
REG0_MASKED, CT_MARK_MASKED = 0x00010108, 0x0001D708
"""NXM_NX_REG0 and NXM_NX_CT_MARK with a mask."""
HANDSHAKE_S = 2.0
Message = tuple[int, bytes]
"""A message's type and body."""


class Change(Enum):
    """The kind of a flow update."""

    PRESENT = "present"
    GONE = "gone"


@dataclass(frozen=True, slots=True)
class FlowChange:
    """A flow that was added or removed."""

    change: Change
    identity: bytes
    """Priority and match, which identify the flow."""
    ingress: Ingress | None
    """None unless it matches one datapath, one logical port and one destination MAC address."""
    cookie: int = 0

    @property
    def is_of_ovn(self) -> bool:
        """Whether ovn-controller installed the flow. Only Ovenbird's cookies are longer than 32 bits."""
        return not self.cookie >> 32


def flow_changes(body: bytes) -> Iterator[FlowChange]:
    """Yield the flow updates in a statistics reply, or nothing if it is not a flow monitor reply."""
    if len(body) < _STATS.size:
        return
    kind, _flags, vendor, subtype = _STATS.unpack_from(body)
    if (kind, vendor, subtype) != (_VENDOR_STATS, NICIRA, _FLOW_MONITOR):
        return
    at = _STATS.size
    while at + 4 <= len(body):
        length, event = struct.unpack_from("!HH", body, at)
        if length < 8 or at + length > len(body):
            return
        if event != _EVENT_ABBREVIATED and length >= _UPDATE.size:
            _, _, _, priority, _, _, match_length, _, cookie = _UPDATE.unpack_from(body, at)
            match = body[at + _UPDATE.size : at + _UPDATE.size + match_length]
            change = Change.GONE if event == _EVENT_DELETED else Change.PRESENT
            yield FlowChange(change, struct.pack("!H", priority) + match, _ingress(match), cookie)
        at += length


def match_fields(match: bytes) -> dict[int, bytes]:
    """Return the values of a match's NXM or OXM fields, by their headers."""
    at, fields = 0, {}
    while at + 4 <= len(match):
        (header,) = struct.unpack_from("!I", match, at)
        length = header & 0xFF
        fields[header] = match[at + 4 : at + 4 + length]
        at += 4 + length
    return fields


def _ingress(match: bytes) -> Ingress | None:
    fields = match_fields(match)
    if not fields.keys() >= {DATAPATH, _INPORT, _ETHERNET_DESTINATION}:
        return None
    mac = fields[_ETHERNET_DESTINATION].hex(":")
    return Ingress(int.from_bytes(fields[DATAPATH]), int.from_bytes(fields[_INPORT]), mac)


def match_cookie(cookie: int) -> bytes:
    """Build a match for `Connection.flow_count`. Matches can be concatenated."""
    return struct.pack("!IQ", _COOKIE, cookie)


def match_source(address: str) -> bytes:
    """Build a match of an IPv4 source address."""
    return struct.pack("!IHI", _ETHERTYPE, 0x0800, _IP_SOURCE) + IPv4Address(address).packed


def packet_out(in_port: int, frame: bytes, rule: int = NORMAL) -> bytes:
    """Build the body of a packet-out message that injects a frame as if it had arrived on a port.

    With NORMAL, the bridge learns the source MAC address as it would from a real packet.
    """
    return packet_out_with(in_port, frame, struct.pack("!HHHH", 0, 8, rule, 0))


def packet_out_with(in_port: int, frame: bytes, actions: bytes) -> bytes:
    """Build the body of a packet-out message that applies actions to a frame."""
    return struct.pack("!IHH", _NO_BUFFER, in_port, len(actions)) + actions + frame


class Connection:
    """One connection to a bridge: `async with Connection(path) as bridge`. Every call may raise OSError or EOFError."""

    def __init__(self, path: Path, version: int = VERSION) -> None:
        self._version = version
        self._path = path
        self._numbers = itertools.count(1)
        self._reader: asyncio.StreamReader
        self._writer: asyncio.StreamWriter

    async def __aenter__(self) -> Self:
        """Connect. Raises OSError if the socket is closed, or Unavailable if the peer does not support OpenFlow 1.0."""
        async with asyncio.timeout(HANDSHAKE_S):
            self._reader, self._writer = await asyncio.open_unix_connection(str(self._path))
            with ExitStack() as on_failure:  # callers retry for as long as ovs-vswitchd hangs
                on_failure.callback(self._writer.close)
                self._send(_HELLO)
                kind, _, body = await self._receive()
                if kind != _HELLO or not _offers_version(body, self._version):
                    name = f"OpenFlow1{self._version - 1}"
                    message = f"OpenFlow version negotiation with {self._path} failed: it does not allow {name}"
                    raise Unavailable(message, subject=str(self._path))
                on_failure.pop_all()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._writer.close()

    def monitor_table(self, table: int) -> None:
        """Subscribe to a table's existing flows and to later additions and deletions. Read them with `next_changes`."""
        monitor = _MONITOR.pack(1, _INITIAL | _ADDED | _DELETED, _NO_PORT, 0, table)
        self._send(_STATS_REQUEST, _STATS.pack(_VENDOR_STATS, 0, NICIRA, _FLOW_MONITOR) + monitor)

    def monitor_bits(self, bits: Sequence[tuple[int, int]]) -> None:
        """Subscribe to changes of the flows in any table that require one of these bits, each with its 32-bit field."""
        monitors = b"".join(
            _MONITOR.pack(number, _ADDED | _DELETED | _MODIFIED, _NO_PORT, 12, _ALL_TABLES)
            + struct.pack("!III4x", field, bit, bit)
            for number, (field, bit) in enumerate(bits, 1)
        )
        self._send(_STATS_REQUEST, _STATS.pack(_VENDOR_STATS, 0, NICIRA, _FLOW_MONITOR) + monitors)

    def send_barrier(self) -> int:
        """Send a barrier request, whose reply follows those to all earlier requests, and return its transaction ID."""
        return self._send(_BARRIER_REQUEST)

    async def send(self, frames: list[tuple[int, bytes]], rule: int = NORMAL) -> None:
        """Inject frames, each as if it had arrived on the given port number."""
        await self.execute([(PACKET_OUT, packet_out(in_port, frame, rule)) for in_port, frame in frames])

    async def execute(self, messages: Sequence[Message]) -> None:
        """Send messages that have no reply, and wait until the bridge has processed them."""
        self._writer.write(b"".join(framed(kind, next(self._numbers), body) for kind, body in messages))
        number = self.send_barrier()
        async with asyncio.timeout(HANDSHAKE_S):
            while True:
                kind, answered, body = await self._next()
                if kind == _BARRIER_REPLY and answered == number:
                    return
                if kind == ERROR:
                    raise Unavailable(f"{self._path} rejected an OpenFlow message", evidence=body[:4].hex())

    async def count(self, cookies: Sequence[int]) -> list[tuple[int, int]]:
        """Return the packet and byte counts of all flows with each cookie. Recreated flows start at 0."""
        return [(await self._aggregate(match_cookie(cookie), _ALL_TABLES, _NO_PORT))[:2] for cookie in cookies]

    async def flow_count(self, match: bytes = b"", *, table: int = _ALL_TABLES, out_port: int = _NO_PORT) -> int:
        """Return the number of flows that are at least as specific as a match."""
        return (await self._aggregate(match, table, out_port))[2]

    async def _aggregate(self, match: bytes, table: int, out_port: int) -> tuple[int, int, int]:
        head = _STATS.pack(_VENDOR_STATS, 0, NICIRA, _AGGREGATE) + _FLOW_STATS.pack(out_port, len(match), table)
        request = head + match + bytes(-len(match) % 8)
        reply = await self._call(_STATS_REQUEST, request, least_bytes=_STATS.size + _COUNTED.size)
        return _COUNTED.unpack_from(reply, _STATS.size)

    async def _call(self, kind: int, body: bytes, *, least_bytes: int) -> bytes:
        """Send a request and return its only reply."""
        number = self._send(kind, body)
        async with asyncio.timeout(HANDSHAKE_S):
            while True:
                got, answered, answer = await self._next()
                if answered != number:
                    self._on_unsolicited(got, answer)
                elif got == ERROR or len(answer) < least_bytes:
                    raise Unavailable(f"{self._path} rejected an OpenFlow request", evidence=answer[:4].hex())
                else:
                    return answer

    def _on_unsolicited(self, kind: int, body: bytes) -> None:
        """Handle a message that arrives while `_call` waits."""

    async def ask(self, kind: int, body: bytes = b"", *, is_multipart: bool = True) -> list[bytes]:
        """Send a request, and return the bodies of its replies."""
        number, parts = self._send(kind, body), list[bytes]()
        async with asyncio.timeout(HANDSHAKE_S):
            while not parts or (is_multipart and parts[-1][3] & 1):
                replied, answered, part = await self._next()
                if replied == ERROR:
                    raise Unavailable(f"{self._path} rejected an OpenFlow request", evidence=part[:4].hex())
                parts += [part] if answered == number else []
        return parts

    async def ask_all(self, kind: int, bodies: Sequence[bytes]) -> list[bytes]:
        """Send multipart requests without waiting in between, and return the bodies of all replies."""
        self._writer.write(b"".join(framed(kind, next(self._numbers), body, self._version) for body in bodies))
        parts, pending = list[bytes](), len(bodies)
        while pending:
            async with asyncio.timeout(HANDSHAKE_S):
                replied, _, part = await self._next()
            if replied == ERROR:
                raise Unavailable(f"{self._path} rejected an OpenFlow request", evidence=part[:4].hex())
            if replied == kind + 1:
                parts.append(part)
                pending -= not part[3] & 1
        return parts

    async def next_changes(self) -> tuple[list[FlowChange], int | None]:
        """Return the flow updates in the next message, and its transaction ID if it is a barrier reply."""
        kind, number, body = await self._next()
        if kind == ERROR:
            raise Unavailable(f"{self._path} rejected the flow monitor request", evidence=body[:4].hex())
        return (list(flow_changes(body)) if kind == _STATS_REPLY else []), (number if kind == _BARRIER_REPLY else None)

    async def _next(self) -> tuple[int, int, bytes]:
        """Return the next message, answering echo requests along the way."""
        while True:
            kind, number, body = await self._receive()
            if kind != _ECHO_REQUEST:
                return kind, number, body
            self._write(_ECHO_REPLY, number, body)

    async def _receive(self) -> tuple[int, int, bytes]:
        _, kind, length, number = _HEADER.unpack(await self._reader.readexactly(_HEADER.size))
        return kind, number, await self._reader.readexactly(max(0, length - _HEADER.size))

    def _send(self, kind: int, body: bytes = b"") -> int:
        number = next(self._numbers)
        self._write(kind, number, body)
        return number

    def _write(self, kind: int, number: int, body: bytes) -> None:
        self._writer.write(framed(kind, number, body, self._version))


def _offers_version(hello: bytes, version: int) -> bool:
    """Return whether a hello allows a version. One without a version bitmap allows every version up to its own."""
    if len(hello) < _VERSIONS.size:
        return True
    kind, _length, bitmap = _VERSIONS.unpack_from(hello)
    return kind != _VERSION_BITMAP or bool(bitmap >> version & 1)


def framed(kind: int, number: int, body: bytes, version: int = VERSION) -> bytes:
    """Return a message with its header."""
    return _HEADER.pack(version, kind, _HEADER.size + len(body), number) + body


TRY_TIMEOUT_S, TRY_PER_FLOW_S = 0.5, 0.002
"""A bundle that times out is lost as a whole, so a large one gets more time. A flow takes about 0.1 ms."""
BUNDLE_FLOWS = 10
"""Outside a bundle, each change waits for a pass of ovs-vswitchd's main loop, which takes long at a large site."""
ANY_OPENFLOW = "--protocols=" + ",".join(f"OpenFlow1{minor}" for minor in range(6))
"""The option of ovs-ofctl for a bridge whose `protocols` the agent does not manage."""


own_changes_s: deque[float] = deque(maxlen=100)
"""When the agent itself has changed flows in br-int (monotonic)."""


async def change_flows(layout: Layout, bridge: str, lines: Iterable[str], *, timeout_s: float) -> None:
    """Apply flow changes in order, in the format of `ovs-ofctl add-flows`. Raises `OvenbirdError`.

    Each caller has its own cookie and manages the lifetime of its flows. OVN's flows must never be touched. Ovenbird
    adds only two kinds of flows to br-int: those of `tunnel_probe` and of `neighbor_flows`.
    """
    target = f"unix:{layout.openflow_socket(bridge)}"
    text = "".join(f"{line}\n" for line in lines)
    if bridge == INTEGRATION_BRIDGE:
        own_changes_s.append(time.monotonic())
    is_bundle = bridge != INTEGRATION_BRIDGE and text.count("\n") >= BUNDLE_FLOWS
    options = ("--bundle", ANY_OPENFLOW) if is_bundle else ()
    await run("ovs-ofctl", *options, "add-flows", target, "-", stdin=text, timeout_s=timeout_s)


async def try_flows(layout: Layout, by_bridge: Mapping[str, Iterable[str]], failed: str) -> None:
    """Change flows on several bridges for a planned move. Errors are logged as `failed` and do not stop the move."""
    for bridge, lines in by_bridge.items():
        changes = sorted(lines)
        try:
            await change_flows(layout, bridge, changes, timeout_s=TRY_TIMEOUT_S + TRY_PER_FLOW_S * len(changes))
        except OvenbirdError as error:
            _log.warning(failed, extra={"bridge": bridge, "error": str(error)})
