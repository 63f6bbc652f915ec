"""Asks the kernel of another host about a TCP port, and ends connections to a host that is gone."""

import asyncio
import socket
import struct
from collections.abc import Iterable
from contextlib import suppress

from ovenbird.process.command import run

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


async def host_answers(address: str, port: int, *, timeout_s: float) -> bool:
    """Return whether a host's kernel accepts or refuses a connection in time, whatever runs on that host."""
    with suppress(OSError):  # includes TimeoutError
        async with asyncio.timeout(timeout_s):
            await is_listening(address, port)
            return True
    return False


async def is_listening(address: str, port: int) -> bool:
    """Return whether a port accepts connections. Raises `OSError` if the host is unreachable, or waits for it.

    The kernel answers, even for a busy server. Unless this process stalls for 0.2 s, the handshake is not completed, so
    the server has nothing to accept or to log.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)  # delays the last segment of the handshake
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        try:
            await asyncio.get_running_loop().sock_connect(probe, (address, port))
        except ConnectionRefusedError:
            return False
    return True


async def abort_connections(address: str, ports: Iterable[int]) -> None:
    """End the connections of all local programs to these ports. Raises `OvenbirdError`."""
    to_ports = " or ".join(f"dport = {port}" for port in ports)
    await run("ss", "--kill", "--tcp", "--numeric", f"dst [{address}] and ( {to_ports} )")
