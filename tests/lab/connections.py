"""Real connections between network namespaces, on which only one end sends data unless it is asked to."""

import contextlib
import itertools
import select
import socket
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.lab.differential.wire import entered

ROUND_S = 0.3
MAX_SEGMENT = 1380
"""It fits through a tunnel, but not through `guest_events.narrow_path`."""
_tokens = itertools.count()


@dataclass(slots=True)
class Stream:
    """One connection. The receiver sends at most acknowledgments, so it cannot restore lost conntrack entries."""

    name: str
    client: socket.socket
    is_download: bool
    token: bytes
    server: socket.socket | None = None
    reply_to: tuple[Any, ...] = ()
    """For UDP, the last arguments of `sendmsg`."""

    @property
    def receiver(self) -> socket.socket | None:
        return self.client if self.is_download else self.server

    def send(self, data: bytes) -> None:
        with contextlib.suppress(OSError):
            if not self.is_download:
                self.client.send(data)
            elif self.server is not None:
                self.server.sendmsg([data], *self.reply_to)


class Streams(contextlib.ExitStack):
    """Opens streams to the servers that it has started or was given. Closing it closes them."""

    def __init__(self, servers: Iterable[socket.socket] = ()) -> None:
        super().__init__()
        self._servers = list(servers)
        self._accepted: list[socket.socket] = []
        self.opened: list[Stream] = []

    def _socket(self, namespace: Path, family: int, protocol: str) -> socket.socket:
        with entered(namespace):
            kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
            return self.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK))

    def serve(self, namespace: Path, port: int) -> None:
        """Accept TCP and UDP over both IP versions."""
        listener, server = (self._socket(namespace, socket.AF_INET6, each) for each in ("tcp", "udp"))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        for each in (listener, server):
            each.bind(("::", port))
        listener.listen(128)
        self._servers += (listener, server)

    def open(
        self, name: str, namespace: Path, protocol: str, to: tuple[str, int], *, is_download: bool, source: str = ""
    ) -> None:
        client = self._socket(namespace, socket.AF_INET6 if ":" in to[0] else socket.AF_INET, protocol)
        if protocol == "tcp":
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, MAX_SEGMENT)
        client.bind((source, 0))
        client.connect_ex(to)
        self.opened.append(Stream(name, client, is_download, b"<%06d>" % next(_tokens)))

    def unanswered(self, *, within_s: float) -> list[str]:
        """Let each client name itself to its server and get a reply, and return the streams for which that fails."""
        deadline_s, waiting = time.monotonic() + within_s, {each.token: each for each in self.opened}
        while waiting and time.monotonic() < deadline_s:
            for each in waiting.values():
                with contextlib.suppress(OSError):
                    each.client.send(each.token)
            until_s = time.monotonic() + ROUND_S
            while waiting and (left_s := until_s - time.monotonic()) > 0:
                clients = {each.client: each for each in waiting.values() if each.server is not None}
                for ready in select.select([*self._servers, *self._accepted, *clients], [], [], left_s)[0]:
                    with contextlib.suppress(OSError):
                        if ready not in clients:
                            self._greet(ready, waiting)
                        elif clients[ready].token in ready.recv(4096):
                            del waiting[clients[ready].token]
        self.opened = [each for each in self.opened if each.token not in waiting]
        return [each.name for each in waiting.values()]

    def _greet(self, server: socket.socket, waiting: dict[bytes, Stream]) -> None:
        if server.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            self._accepted.append(self.enter_context(server.accept()[0]))
            self._accepted[-1].setblocking(False)
            return
        data, addressed_to, _, client = server.recvmsg(4096, 128)
        if not data and server in self._accepted:
            self._accepted.remove(server)
        if (stream := waiting.get(data[:8])) is not None:
            control = [(level, kind, value[:16] + bytes(4)) for level, kind, value in addressed_to]
            stream.server, stream.reply_to = server, (control, 0, client) if server.type == socket.SOCK_DGRAM else ()
            server.sendmsg([stream.token], *stream.reply_to)

    def silent(self, *, within_s: float, padding: int = 0) -> list[str]:
        """Send on each stream in its one direction, and return those on which nothing new arrives."""
        waiting = {b"[%06d]" % next(_tokens): each for each in self.opened}
        deadline_s, received = time.monotonic() + within_s, dict[socket.socket, bytes]()
        while waiting and time.monotonic() < deadline_s:
            for mark, each in waiting.items():
                each.send(bytes(padding) + mark)
            until_s = time.monotonic() + ROUND_S
            while waiting and (left_s := until_s - time.monotonic()) > 0:
                for ready in _readable([each.receiver for each in waiting.values()], left_s):
                    with contextlib.suppress(OSError):
                        received[ready] = received.get(ready, b"")[-8:] + ready.recv(1 << 16)
                        waiting = {mark: each for mark, each in waiting.items() if mark not in received[ready]}
        return [each.name for each in waiting.values()]


def _readable(sockets: Sequence[Any], timeout_s: float) -> list[socket.socket]:
    return select.select(list(set(sockets)), [], [], timeout_s)[0]
