"""Enlarges the receive queues of a lab's switches to absorb bursts, as an operator of the userspace datapath would.

The kernel datapath has no such queues. A lab's switches read packets from sockets whose default queue
(net.core.rmem_default, 208 KiB) overflows while a switch waits for a CPU. That default cannot be set per network
namespace, and a drill must not change it for the whole machine. The sockets are therefore changed directly, through
duplicates of their descriptors (pidfd_getfd(2)). `drill.watch.machine` counts the remaining drops.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from ovenbird.model.errors import OvenbirdError
from ovenbird.process import syscalls
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.process import Process

QUEUE_BYTES = 512 << 10
"""Queue size as the kernel counts it (twice the setsockopt value): about 220 full packets, or 2.5 times the default.

Much larger queues are worse than drops, because they delay all packets of a busy switch, including BFD (4.6 s with 8
MiB).
"""
REPEAT_S = 1.0
_SO_RCVBUFFORCE = 33
"""socket(7): allows root to exceed net.core.rmem_max."""


@contextlib.asynccontextmanager
async def enlarged_queues(lab: Lab) -> AsyncIterator[None]:
    """Enlarge the queues now, and again about once per second to cover switches that restart."""
    await asyncio.to_thread(enlarge_queues, lab)
    task = asyncio.create_task(_enlarge_periodically(lab), name="drill switch queues")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def _enlarge_periodically(lab: Lab) -> None:
    while True:
        await asyncio.sleep(REPEAT_S)
        await asyncio.to_thread(enlarge_queues, lab)


def enlarge_queues(lab: Lab) -> dict[str, int]:
    """Set the queue of every switch's packet sockets to `QUEUE_BYTES`, and return the number of sockets per node.

    Sockets that the kernel does not allow us to change are skipped.
    """
    found = {}
    for name, node in lab.nodes.items():
        with contextlib.suppress(OSError, OvenbirdError):  # the node may be powering off
            switch = node.pids().get("ovs-vswitchd")
            if switch is not None:
                found[name] = _enlarge_switch_queues(switch)
    return found


def _enlarge_switch_queues(switch: Process) -> int:
    """Enlarge the queues of one switch and return their number. Raises `OSError` if not permitted or it has exited."""
    pidfd = syscalls.pidfd_open(switch.pid)
    try:
        if not switch.is_alive:
            return 0
        count = 0
        for descriptor in _packet_descriptors(switch.pid):
            with socket.socket(fileno=syscalls.pidfd_getfd(pidfd, descriptor)) as copied:
                copied.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, QUEUE_BYTES // 2)
                count += 1
        return count
    finally:
        os.close(pidfd)


def _packet_descriptors(pid: int) -> Iterator[int]:
    """Yield the descriptors of a process that are packet sockets (packet(7))."""
    lines = Path(f"/proc/{pid}/net/packet").read_text(encoding="ascii").splitlines()[1:]
    inodes = {f"socket:[{line.split()[-1]}]" for line in lines}
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if str(link.readlink()) in inodes:
                yield int(link.name)
