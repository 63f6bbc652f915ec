"""Sends probes through br-int's tunnel ports, which the peer's Open vSwitch reflects (ADR 0029).

Probes use VNI 0, which OVN never assigns. A peer without the two probe flows drops them, and no guest can send or
receive one. Sizes refer to the outer IP packet.
"""

import asyncio
import os
import struct
from collections.abc import Collection, Mapping

from ovenbird.host.openflow.connection import CONTROLLER, Connection, match_cookie
from ovenbird.host.wire.vlan_beacon import ALL_GROUPS

COOKIE = 0x6F76656E70726F62
"""OVN's own cookies have 32 bits."""
FLOWS = 3
CONTROLLER_ID = 0x6F76
"""Keeps replies away from ovn-controller, which listens as controller 0."""
_REQUEST, _REPLY, _SOURCE = (bytes.fromhex(f"026f76656e0{last}") for last in "123")
_ETHERTYPE = 0x88B5
"""IEEE 802 local experimental."""
_OUTER_BYTES = 20 + 8 + 8
"""IPv4, UDP and Geneve headers. Probes have no OVN option, so their payload is that much longer."""
_FRAME = struct.Struct("!6s6sH8s")
"""Destination, source, ethertype, token; zeros follow."""

_VENDOR, _GET_CONFIG, _SET_CONFIG, _PACKET_IN, _PACKET_OUT = 4, 7, 9, 10, 13
_NICIRA, _SET_CONTROLLER_ID = 0x2320, 20
_NO_BUFFER, _WHOLE_PACKET = 0xFFFFFFFF, 0xFFFF
_OUT = struct.Struct("!IHHHHHH")
"""ofp_packet_out: buffer, in_port, length of the actions; then one output action: type, length, port, max_len."""
_IN = struct.Struct("!6xH2x")
"""ofp_packet_in: in_port."""
_MAX_QUEUED_BYTES = 1 << 20


def flows(address: str) -> list[str]:
    """Return the `ovs-ofctl add-flows` lines that install the probe flows on the host with this tunnel endpoint."""
    ours = f"cookie={COOKIE:#x},table=0,priority=65000,dl_type={_ETHERTYPE:#x}"
    match = f"{ours},tun_id=0,tun_dst={address}"
    return [
        f"delete table=0,cookie={COOKIE:#x}/-1",
        f"add {match},dl_dst={_REQUEST.hex(':')},actions=mod_dl_dst:{_REPLY.hex(':')},in_port",
        f"add {match},dl_dst={_REPLY.hex(':')},actions=controller(id={CONTROLLER_ID})",
        # OVN would flood the uplinks' beacons to every router and workload, which can exceed the resubmit limit.
        f"add {ours},dl_dst={ALL_GROUPS},actions=drop",
    ]


def request(token: bytes, size: int) -> bytes:
    """Build the frame of a probe."""
    return _FRAME.pack(_REQUEST, _SOURCE, _ETHERTYPE, token).ljust(size - _OUTER_BYTES, b"\0")


def reply_in(packet_in: bytes, token: bytes) -> tuple[int, int] | None:
    """Return the port and the size of the reply in a packet-in's body; None for anything else."""
    frame = packet_in[_IN.size :]
    if not frame.startswith(_FRAME.pack(_REPLY, _SOURCE, _ETHERTYPE, token)):
        return None
    return _IN.unpack_from(packet_in)[0], len(frame) + _OUTER_BYTES


class ProbeConnection(Connection):
    """A connection to br-int for probes. Call `listen` first."""

    _token = b""
    _returned: dict[int, set[int]]

    async def listen(self) -> None:
        """Have probe replies sent to this connection."""
        self._returned = {}
        self._send(_VENDOR, struct.pack("!II6xH", _NICIRA, _SET_CONTROLLER_ID, CONTROLLER_ID))
        # The flags control fragment handling for the whole bridge, so they must be preserved.
        flags = (await self._call(_GET_CONFIG, b"", least_bytes=2))[:2]
        self._send(_SET_CONFIG, flags + struct.pack("!H", _WHOLE_PACKET))

    async def probe(self, sizes: Mapping[int, Collection[int]], wait_s: float) -> dict[int, set[int]] | None:
        """Send probes by port number; return the sizes that came back, or None if this host's flows are gone."""
        self._token, self._returned = os.urandom(8), {port: set() for port in sizes}
        for port, each in sizes.items():
            for size in each:
                self.send_request(port, self._token, size)
        await asyncio.sleep(wait_s)
        # Replies are queued before this response, so none is missed even if this process is delayed.
        return self._returned if await self.has_flows() else None

    def send_request(self, port: int, token: bytes, size: int) -> None:
        """Send one probe, whose reply `receive` returns."""
        self._output(port, request(token, size))

    def send_message(self, port: int, token: bytes, payload: bytes) -> None:
        """Send something to the peer's agent. It travels like a reply."""
        self._output(port, _FRAME.pack(_REPLY, _SOURCE, _ETHERTYPE, token) + payload)

    async def receive(self) -> tuple[int, bytes, bytes]:
        """Return the port, token and payload of the next reply. Use either this or the other calls."""
        while True:
            kind, _, body = await self._next()
            if kind == _PACKET_IN and len(body) >= _IN.size + _FRAME.size:
                return _IN.unpack_from(body)[0], _FRAME.unpack_from(body, _IN.size)[3], body[_IN.size + _FRAME.size :]

    def _output(self, port: int, frame: bytes) -> None:
        if self._writer.transport.get_write_buffer_size() < _MAX_QUEUED_BYTES:  # ovs-vswitchd may hang
            self._send(_PACKET_OUT, _OUT.pack(_NO_BUFFER, CONTROLLER, 8, 0, 8, port, 0) + frame)

    async def has_flows(self) -> bool:
        """Return whether the probe flows are installed. ovn-controller removes them when it connects."""
        return await self.flow_count(match_cookie(COOKIE), table=0) == FLOWS

    async def outputs_to(self, port: int) -> bool:
        """Return whether any flow outputs to a port. Open vSwitch scans every flow for this."""
        return await self.flow_count(out_port=port) > 0

    def _on_unsolicited(self, kind: int, body: bytes) -> None:
        if kind == _PACKET_IN and (reply := reply_in(body, self._token)) and reply[0] in self._returned:
            self._returned[reply[0]].add(reply[1])
