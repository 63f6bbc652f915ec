"""Loopback TCP ports for servers that are told their port, may be restarted, or are meant to be absent.

A port that the kernel chose for `bind(0)` is not safe for that. Once the socket is closed, the kernel can give the port
to the next caller, or to any outgoing connection. These ports lie below the ephemeral range instead, and each process
takes them from blocks of its own.
"""

import socket
from collections.abc import Iterator
from pathlib import Path

FIRST_PORT = 20000
BLOCK_SIZE = 100


def free_port() -> int:
    """Return a port on which nothing listens, and which no other call returns while this process runs."""
    return next(_PORTS)


def _reserve_ports() -> Iterator[int]:
    first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    for first in range(FIRST_PORT, first_ephemeral - BLOCK_SIZE, BLOCK_SIZE):
        # Like a port, an abstract name belongs to the network namespace, and is released when its process ends.
        lock = socket.socket(socket.AF_UNIX)
        if _binds(lock, f"\0ovenbird-test-ports-{first}"):
            lock.detach()  # stays open
            yield from filter(_is_unused, range(first, first + BLOCK_SIZE))
        lock.close()
    raise RuntimeError(f"no port is left from {FIRST_PORT} to {first_ephemeral}: see net.ipv4.ip_local_port_range")


def _is_unused(port: int) -> bool:
    with socket.socket() as probe:
        return _binds(probe, ("127.0.0.1", port))


def _binds(endpoint: socket.socket, address: str | tuple[str, int]) -> bool:
    try:
        endpoint.bind(address)
    except OSError:
        return False
    return True


_PORTS = _reserve_ports()
