"""A filtered packet socket (packet(7)) that also returns each frame's VLAN and age."""

import asyncio
import ctypes
import errno
import socket
import struct
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from ovenbird.process.waiting import wait_event

Instruction = tuple[int, int, int, int]
"""Opcode, jump offset if true, jump offset if false, operand."""
WORD, HALF, BYTE, IF, IF_BIT, _RETURN = 0x20, 0x28, 0x30, 0x15, 0x45, 0x06
ACCEPT, DROP = (_RETURN, 0, 0, 2048), (_RETURN, 0, 0, 0)
_SO_ATTACH_FILTER = 26
_AND, _VLAN_TAG, _VLAN_PRESENT = 0x54, 0xFFFFF000 + 44, 0xFFFFF000 + 48
"""An opcode, and the offsets of two extensions (linux/filter.h)."""


def only_if(load: int, at: int, value: int) -> list[Instruction]:
    """Drop the frame unless it has this value at this offset."""
    return [(load, 0, 0, at), (IF, 1, 0, value), DROP]


def only_vlan(vlan: int) -> list[Instruction]:
    """Drop the frame unless the kernel has stripped this VLAN ID from it; 0 stands for an untagged one."""
    tag = [(WORD, 0, 0, _VLAN_PRESENT), (IF, 2, 0, 0), (WORD, 0, 0, _VLAN_TAG), (_AND, 0, 0, 0xFFF)]
    return [*tag, (IF, 1, 0, vlan), DROP]


def attach_filter(listening: socket.socket, instructions: Sequence[Instruction]) -> None:
    """Attach a filter to a socket, so that a flood neither wakes the agent nor displaces a reply."""
    buffer = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *one) for one in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(buffer))
    listening.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)


ETH_P_ALL = 0x0003
ETH_P_8021Q = 0x8100
MIN_FRAME_BYTES = 60
MAX_FRAMES = 512
"""Frames read per call. More than a socket buffers, so no queued reply is missed, but bounded in case of a flood."""
_SOL_PACKET = 263
_PACKET_AUXDATA = 8
_PACKET_IGNORE_OUTGOING = 23
_SO_TIMESTAMPNS = 35
_TIMESTAMP = struct.Struct("@qq")
_TP_STATUS_VLAN_VALID = 0x10
_AUXDATA = struct.Struct("=IIIHHHH")
_MAX_FRAME_BYTES = 2048
_ANCILLARY = socket.CMSG_SPACE(_AUXDATA.size) + socket.CMSG_SPACE(_TIMESTAMP.size)


@dataclass(frozen=True, slots=True)
class BondLink:
    """An Open vSwitch bond, which has no Linux interface of its own."""

    mac: bytes
    members: Callable[[], Sequence[str]]
    """Returns the members that are up, the one that sends first."""


Link = str | BondLink


class PacketSocket:
    """Sends and receives frames on one interface or bond. Raises `OSError` if the interface is missing or down."""

    def __init__(
        self, link: Link, filter_for: Callable[[bytes], Sequence[Instruction]], *, sees_outgoing: bool = False
    ) -> None:
        """Open the socket. `filter_for` takes the interface's MAC address.

        The socket is bound to all protocols. A single-protocol socket sees frames only after Open vSwitch has consumed
        those of its ports, and after the kernel has cleared the tag of a VLAN that has no interface.
        """
        self._members: Callable[[], Sequence[str]] = link.members if isinstance(link, BondLink) else lambda: (link,)
        self._sockets: dict[str, socket.socket] = {}
        try:
            for name in self._members():
                self._sockets[name] = one = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
                one.bind((name, 0))  # receives nothing yet
                self.own: bytes = link.mac if isinstance(link, BondLink) else one.getsockname()[4]
                attach_filter(one, filter_for(self.own))
                one.setsockopt(_SOL_PACKET, _PACKET_AUXDATA, 1)
                one.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
                one.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, not sees_outgoing)
                one.bind((name, ETH_P_ALL))
            self._current()
        except OSError:
            self.close()
            raise

    def _current(self) -> list[socket.socket]:
        members = self._members()
        if not members or not self._sockets.keys() >= set(members):
            raise OSError(errno.ENETDOWN, "the members of the bond have changed" if members else "no member is up")
        return [self._sockets[name] for name in members]

    @property
    def _socket(self) -> socket.socket:
        return self._current()[0]

    def filenos(self) -> list[int]:
        """Return the file descriptors, to wait for frames."""
        return [one.fileno() for one in self._sockets.values()]

    async def wait(self, timeout_s: float) -> None:
        """Wait until there is a frame or an error to read, or until the timeout."""
        loop, readable, descriptors = asyncio.get_running_loop(), asyncio.Event(), self.filenos()
        for descriptor in descriptors:
            loop.add_reader(descriptor, readable.set)
        try:
            await wait_event(readable, timeout_s)
        finally:
            for descriptor in descriptors:
                loop.remove_reader(descriptor)

    def close(self) -> None:
        """Close the socket."""
        for one in self._sockets.values():
            one.close()

    def send_frame(self, frame: bytes) -> None:
        """Send a probe. One that exceeds the interface's MTU, or that its queue drops, is lost like any other."""
        try:
            self._socket.send(frame)
        except OSError as error:
            if error.errno not in (errno.EMSGSIZE, errno.ENOBUFS):
                raise

    def frames(self) -> Iterator[tuple[bytes, int, float]]:
        """Yield up to `MAX_FRAMES` untagged frames, each with its VLAN and the seconds since it was received."""
        self._current()
        for one in self._sockets.values():
            with suppress(BlockingIOError):
                for _ in range(MAX_FRAMES):
                    frame, ancillary, _, _ = one.recvmsg(_MAX_FRAME_BYTES, _ANCILLARY)
                    yield frame, _vlan(ancillary), _ago_s(ancillary)


def _vlan(ancillary: list[tuple[int, int, bytes]]) -> int:
    """Return the VLAN ID that the kernel stripped from the frame (packet(7), PACKET_AUXDATA)."""
    for level, kind, data in ancillary:
        if (level, kind) == (_SOL_PACKET, _PACKET_AUXDATA) and len(data) >= _AUXDATA.size:
            status, _, _, _, _, tci, _ = _AUXDATA.unpack(data[: _AUXDATA.size])
            return int(tci & 0xFFF) if status & _TP_STATUS_VLAN_VALID else 0
    return 0


def _ago_s(ancillary: list[tuple[int, int, bytes]]) -> float:
    """Return how long ago the kernel received the frame (socket(7), SO_TIMESTAMPNS), or 0 if unknown."""
    for level, kind, data in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, _SO_TIMESTAMPNS) and len(data) >= _TIMESTAMP.size:
            seconds, nanoseconds = _TIMESTAMP.unpack(data[: _TIMESTAMP.size])
            return max(0.0, time.time() - float(seconds) - float(nanoseconds) / 1e9)
    return 0.0
