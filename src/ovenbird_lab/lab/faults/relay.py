"""Delays the frames of one link by relaying them between two fabric interfaces, for kernels without netem.

Frames keep their order in each direction and must not be modified.
"""

import errno
import fcntl
import random
import select
import socket
import struct
import threading
import time
from collections import deque

from ovenbird_lab.lab.partition import socket_of
from ovenbird_lab.lab.process import Process

_ETH_P_ALL = 0x0003
_SOL_PACKET = 263
_SIOCGIFINDEX = 0x8933
_PACKET_ADD_MEMBERSHIP = 1
_PACKET_MR_PROMISC = 1
_PACKET_IGNORE_OUTGOING = 23
_LARGEST_FRAME = 65_536
_BUFFER_BYTES = 4_000_000
_SO_RCVBUFFORCE = 33
_BATCH_SIZE = 64
"""Maximum number of frames read from one side before the other side is served."""


class DelayLine:
    """One direction of the relay: received frames are queued and sent after the delay."""

    def __init__(self, source: socket.socket, sink: socket.socket, delay_s: float, jitter_s: float) -> None:
        self.source = source
        self.sink = sink
        self._delay_s = delay_s
        self._jitter_s = jitter_s
        self._held: deque[tuple[float, bytes]] = deque()

    @property
    def due(self) -> float | None:
        """When the oldest frame is due (monotonic seconds), or None if the queue is empty."""
        return self._held[0][0] if self._held else None

    def receive(self) -> None:
        """Read the frames that have arrived."""
        for _ in range(_BATCH_SIZE):
            try:
                frame = self.source.recv(_LARGEST_FRAME)
            except BlockingIOError:
                return
            at = time.monotonic() + self._delay_s + random.uniform(0, self._jitter_s)
            # A frame is never due before its predecessor, so jitter does not reorder frames.
            self._held.append((max(at, self._held[-1][0]) if self._held else at, frame))

    def send_due(self, now: float) -> None:
        """Send the frames that are due. A frame that the sink rejects is dropped, as on a real link."""
        while self._held and self._held[0][0] <= now:
            try:
                self.sink.send(self._held.popleft()[1])
            except OSError as error:
                if error.errno not in (errno.EAGAIN, errno.ENOBUFS, errno.EMSGSIZE):
                    raise


def relay(one: socket.socket, other: socket.socket, over: threading.Event, *, delay_s: float, jitter_s: float) -> None:
    """Relay packets between two sockets with `delay_s` plus up to `jitter_s` until `over` is set. Raises `OSError`."""
    for end in (one, other):
        end.setblocking(False)
    lines = [DelayLine(one, other, delay_s, jitter_s), DelayLine(other, one, delay_s, jitter_s)]
    while not over.is_set():
        now = time.monotonic()
        due = min((line.due for line in lines if line.due is not None), default=now + 0.1)
        ready, _, _ = select.select([one, other], [], [], min(0.1, max(0.0, due - now)))
        for line in lines:
            if line.source in ready:
                line.receive()
            line.send_due(time.monotonic())


def packet_socket(namespace: Process, interface: str) -> socket.socket:
    """Return a packet(7) socket that receives all frames on an interface in the network namespace of a process."""
    endpoint = socket_of(namespace, socket.SOCK_RAW, socket.htons(_ETH_P_ALL), family=socket.AF_PACKET)
    try:
        endpoint.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
        endpoint.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        endpoint.bind((interface, _ETH_P_ALL))
        # Use ioctl(2), which resolves the name in the socket's namespace; if_nametoindex(3) uses this thread's.
        request = fcntl.ioctl(endpoint, _SIOCGIFINDEX, struct.pack("16sI20x", interface.encode(), 0))
        index = struct.unpack_from("I", request, 16)[0]
        membership = struct.pack("iHH8s", index, _PACKET_MR_PROMISC, 0, b"")
        endpoint.setsockopt(_SOL_PACKET, _PACKET_ADD_MEMBERSHIP, membership)
    except OSError:
        endpoint.close()
        raise
    return endpoint
