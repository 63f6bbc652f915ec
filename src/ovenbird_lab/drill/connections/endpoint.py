"""One end of many long-lived connections. It runs in a namespace, with the standard library only.

It reads one JSON command per line, and prints one JSON answer. The server always speaks first, because a gateway can
infer a translation from the client's packets, which would hide a missing conntrack entry. A client returns the first
bytes of each line, so a connection has survived if the server that had it gets its token back.
"""

import asyncio
import itertools
import json
import resource
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TOKEN_BYTES = 8
WINDOW, OPEN_S, RESEND_S = 25, 30.0, 0.5
PER_TICK, TICK_S = 25, 0.02
"""The pace of a check, which the userspace datapath forwards without loss."""
RECEIVING, RECEIVING_PER_TICK, RECEIVING_TICK_S = "receiving", 5, 0.05
"""Connections whose case ends with this word get data all the time."""
UDP_KEEPALIVE_S = 10.0
BULK_CONNECTIONS = 2
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_resets = Counter[str]()


@dataclass(slots=True)
class Session:
    """The server's end of a connection."""

    case: str
    send: Callable[[bytes], None]
    is_udp: bool
    is_rewritten: bool
    reset: Callable[[], None] | None = None
    token: bytes = b""
    """What the client has yet to return."""


class Server:
    """Accepts connections, whose first line has the case and the client's own port."""

    def __init__(self) -> None:
        self._sessions: list[Session] = []
        self._tokens = (b"%07d:" % number for number in itertools.count())
        self._tasks: list[asyncio.Task[None]] = []

    async def listen(self, port: int) -> None:
        """Listen on a TCP and UDP port, for IPv4 and IPv6."""
        listener = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
        await asyncio.start_server(self._serve_tcp, sock=listener, backlog=4096)
        datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        datagrams.bind(("::", port))
        datagrams.setblocking(False)
        self._tasks += map(asyncio.create_task, (self._serve_udp(datagrams), self._send_data(), self._keep_alive()))

    async def check(self, quiet_s: float, bulk_bytes: int, case: str = "") -> dict[str, dict[str, int]]:
        """Send a token on each connection, and count those that return it before `quiet_s` pass without any.

        A few connections of each case get `bulk_bytes` too, which moves their TCP windows.
        """
        sessions, bulky = [each for each in self._sessions if case in ("", each.case)], Counter[str]()
        for number, each in enumerate(sessions, 1):
            each.token = next(self._tokens)
            bulky[each.case] += 1
            each.send(
                each.token + bytes(0 if each.is_udp or bulky[each.case] > BULK_CONNECTIONS else bulk_bytes) + b"\n"
            )
            if number % PER_TICK == 0:
                await asyncio.sleep(TICK_S)
        waiting, progress_s, resent_s = sessions, time.monotonic(), time.monotonic()
        while waiting and time.monotonic() - progress_s < quiet_s:
            await asyncio.sleep(TICK_S)
            before, waiting = len(waiting), [each for each in waiting if each.token]
            progress_s = time.monotonic() if len(waiting) < before else progress_s
            if time.monotonic() - resent_s > RESEND_S:
                resent_s = time.monotonic()
                for each in (each for each in waiting if each.is_udp):
                    each.send(each.token + b"\n")
        found: dict[str, Counter[str]] = {}
        for each in sessions:
            counts = found.setdefault(each.case, Counter())
            counts.update(connections=1, survived=int(not each.token), rewritten=int(each.is_rewritten))
        return {name: dict(counts) for name, counts in found.items()}

    async def cpu_wait(self) -> float:
        """Return the seconds for which this process has waited for a CPU, or 0 without CONFIG_SCHED_INFO."""
        counters = Path("/proc/self/schedstat")
        return int(counters.read_text("ascii").split()[1]) / 1e9 if counters.exists() else 0.0

    async def reset(self) -> dict[str, int]:
        """Reset all TCP connections, and return their number by case."""
        sessions, self._sessions = self._sessions, []
        sent = Counter[str]()
        for each in sessions:
            if each.reset is not None:
                each.reset()
                sent[each.case] += 1
                if sent.total() % PER_TICK == 0:
                    await asyncio.sleep(TICK_S)
        return sent

    def _accept(self, hello: bytes, seen_port: int, send: Callable[[bytes], None], *, is_udp: bool) -> Session:
        case, port = hello.split()
        self._sessions.append(Session(case.decode(), send, is_udp, int(port) != seen_port))
        return self._sessions[-1]

    async def _serve_tcp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def send(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        try:
            session = self._accept(await reader.readline(), writer.get_extra_info("peername")[1], send, is_udp=False)
            session.reset = writer.transport.abort
            send(b"accepted\n")
            while True:
                if await reader.readexactly(TOKEN_BYTES) == session.token:
                    session.token = b""
        except OSError, EOFError, ValueError:
            writer.close()

    async def _serve_udp(self, listener: socket.socket) -> None:
        sessions: dict[Any, Session] = {}

        def sender(address: Any) -> Callable[[bytes], None]:
            return lambda data: _send_datagram(listener, data, address)

        while True:
            data, address = await asyncio.get_running_loop().sock_recvfrom(listener, 100)
            if data.endswith(b"\n"):
                sessions[address] = sessions.get(address) or self._accept(
                    data, address[1], sender(address), is_udp=True
                )
                sessions[address].send(b"accepted\n")
            elif address in sessions and data == sessions[address].token:
                sessions[address].token = b""

    async def _send_data(self) -> None:
        while True:
            await asyncio.sleep(RECEIVING_TICK_S)
            for number, each in enumerate([each for each in self._sessions if each.case.endswith(RECEIVING)], 1):
                each.send(b"download" + bytes(1000) + b"\n")
                if number % RECEIVING_PER_TICK == 0:
                    await asyncio.sleep(RECEIVING_TICK_S)

    async def _keep_alive(self) -> None:
        while True:
            await asyncio.sleep(UDP_KEEPALIVE_S)
            for number, each in enumerate([each for each in self._sessions if each.is_udp], 1):
                each.send(b"still on\n")
                if number % PER_TICK == 0:
                    await asyncio.sleep(TICK_S)


def _send_datagram(listener: socket.socket, data: bytes, address: Any) -> None:
    try:
        listener.sendto(data, address)
    except OSError:  # a lost datagram, which the check repeats
        return


class Client:
    """One connection's client, which returns the first bytes of each line when the line ends."""

    def __init__(self, connection: socket.socket, case: str) -> None:
        self._socket = connection
        self._case = case
        self._head = b""
        self.accepted = asyncio.Event()
        asyncio.get_running_loop().add_reader(connection, self._read)

    def _read(self) -> None:
        try:
            if not (data := self._socket.recv(256 * 1024)):
                asyncio.get_running_loop().remove_reader(self._socket)
            *lines, rest = data.split(b"\n")
            for line in lines:
                token, self._head = (self._head + line[:TOKEN_BYTES])[:TOKEN_BYTES], b""
                self._socket.send(token)
                self.accepted.set()
            self._head = (self._head + rest[:TOKEN_BYTES])[:TOKEN_BYTES]
        except ConnectionResetError, BrokenPipeError:
            asyncio.get_running_loop().remove_reader(self._socket)
            _resets[self._case] += 1
        except OSError:  # the server's check counts a broken connection
            return


async def received_resets() -> dict[str, int]:
    """Return the number of this endpoint's connections that their servers have reset, by case."""
    return _resets


async def open_connections(case: str, protocol: str, address: str, port: int, count: int, first_port: int) -> None:
    """Open connections from consecutive source ports, and wait until the server has accepted each."""
    loop, window = asyncio.get_running_loop(), asyncio.Semaphore(WINDOW)
    family = socket.AF_INET6 if ":" in address else socket.AF_INET

    async def open_one(own_port: int) -> None:
        async with window, asyncio.timeout(OPEN_S):
            connection = socket.socket(family, socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            connection.setblocking(False)
            connection.bind(("", own_port))
            await loop.sock_connect(connection, (address, port))
            client, hello = Client(connection, case), f"{case} {own_port}\n".encode()
            connection.send(hello)
            accepted = asyncio.create_task(client.accepted.wait())
            while not (await asyncio.wait((accepted,), timeout=RESEND_S))[0]:
                if protocol == "udp":
                    connection.send(hello)

    await asyncio.gather(*map(open_one, range(first_port, first_port + count)))


async def main() -> None:
    """Carry out commands until the input ends."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    server = Server()
    commands: dict[str, Callable[..., Any]] = {"listen": server.listen, "open": open_connections, "check": server.check}
    commands |= {"reset": server.reset, "resets": received_resets, "cpu_wait": server.cpu_wait}
    while line := await asyncio.to_thread(sys.stdin.readline):
        arguments = json.loads(line)
        try:
            answer = {"result": await commands[arguments.pop("do")](**arguments)}
        except OSError as error:
            answer = {"error": str(error) or "timed out"}
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(main())
