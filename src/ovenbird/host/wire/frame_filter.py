"""Classic BPF filters for packet sockets."""

from __future__ import annotations

import ctypes
import socket
import struct
from collections.abc import Sequence

Instruction = tuple[int, int, int, int]
"""Opcode, jump offset if true, jump offset if false, operand."""
WORD, HALF, BYTE, IF, IF_BIT, _RETURN = 0x20, 0x28, 0x30, 0x15, 0x45, 0x06
ACCEPT, DROP = (_RETURN, 0, 0, 2048), (_RETURN, 0, 0, 0)
_SO_ATTACH_FILTER = 26


def only_if(load: int, at: int, value: int) -> list[Instruction]:
    """Drop the frame unless it has this value at this offset."""
    return [(load, 0, 0, at), (IF, 1, 0, value), DROP]


def attach_filter(listening: socket.socket, instructions: Sequence[Instruction]) -> None:
    """Attach a filter to a socket, so that a flood neither wakes the agent nor displaces a reply."""
    buffer = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *one) for one in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(buffer))
    listening.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
