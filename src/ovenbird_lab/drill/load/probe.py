"""One endpoint of a drill's traffic: sends each stream at a fixed interval, records replies, and answers peers.

It runs as a standalone script in a network namespace (`python probe.py '{...}'`), so that outages are measured where a
workload would see them. One process serves all streams of the namespace, to keep the overhead low on a small machine.
Arrival times come from the kernel (SO_TIMESTAMPNS), not from a possibly busy interpreter. It must import only the
standard library, so that it starts in milliseconds with any Python installation.

The argument is a JSON object with "interval_ms", "duration_s", "first_sequence", "responds" (whether to answer UDP and
TCP), "is_first" (whether to use real-time priority) and "streams": [{"name", "kind", "target"}].

It writes one JSON object per line to stdout: {"flowing": name} on the first reply of a stream, and every second the new
data as {"name", "sent": [[seq, unix_ns], ...], "received": [...], "breaks": [[unix_ns, why], ...]}, so that the data of
a killed probe is kept. It exits when its stdin closes, which happens when its parent finishes or dies. A line on
stdin sets a new "interval_ms".
"""

import contextlib
import errno
import json
import os
import selectors
import socket
import struct
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

SO_TIMESTAMPNS = 35
SOL_RAW, ICMP_FILTER, ICMPV6_FILTER = 255, 1, 1
"""From linux/icmp.h and linux/icmpv6.h. The filter has one bit per message type to drop."""
ECHO_REQUEST, ECHO_REPLY = 8, 0
ECHO_REQUEST_6, ECHO_REPLY_6 = 128, 129
MAGIC = 0x6F76656E
UDP_PORT, TCP_PORT, PULL_PORT = 7007, 7007, 7008
FRAME = struct.Struct("!II")
TIMED = struct.Struct("!QI")  # frame of a pull stream: the send time in Unix nanoseconds
CONNECT_S, RETRY_S = 1.0, 0.2
STALL_S = 30.0
"""A connection that receives nothing for this long is closed. TCP itself would keep trying for 15 minutes."""
FLUSH_S, IDLE_S = 1.0, 0.2
IN_FLIGHT_NS = 150_000_000
NICENESS = -10
"""The nice(2) value, so that CPU load caused by the fault does not look like an outage."""
REALTIME_PRIORITY = 2
"""Real-time priority (sched(7)), above that of the hosts' switches.

The hosts of a lab share CPUs, and a probe that waits for one would measure itself instead of the network. The probe
sleeps most of the time.
"""
BUFFER_BYTES = 1 << 20


def checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of an even number of octets."""
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    total = (total & 0xFFFF) + (total >> 16)
    total += total >> 16
    return int(~total & 0xFFFF)


def echo_request(identifier: int, sequence: int) -> bytes:
    """Return an ICMP echo request (RFC 792) with the full sequence number in its payload."""
    body = FRAME.pack(sequence, MAGIC)
    header = struct.pack("!BBHHH", ECHO_REQUEST, 0, 0, identifier, sequence & 0xFFFF)
    return struct.pack("!BBHHH", ECHO_REQUEST, 0, checksum(header + body), identifier, sequence & 0xFFFF) + body


def echo_request_6(identifier: int, sequence: int) -> bytes:
    """Return an ICMPv6 echo request (RFC 4443). The kernel computes the checksum (RFC 3542 section 3.1)."""
    return struct.pack("!BBHHH", ECHO_REQUEST_6, 0, 0, identifier, sequence & 0xFFFF) + FRAME.pack(sequence, MAGIC)


def parse_reply(packet: bytes, identifier: int) -> int | None:
    """Return the sequence number of a reply to one of our requests, or None for any other packet."""
    return parse_icmp(packet[(packet[0] & 0x0F) * 4 :], ECHO_REPLY, identifier)


def parse_icmp(icmp: bytes, answer: int, identifier: int) -> int | None:
    """Like `parse_reply`, for a message without an IP header, which is how the kernel delivers ICMPv6."""
    if len(icmp) < 16:
        return None
    kind, _code, _sum, got_identifier, _short = struct.unpack("!BBHHH", icmp[:8])
    if kind != answer or got_identifier != identifier:
        return None
    sequence, magic = FRAME.unpack(icmp[8:16])
    return int(sequence) if magic == MAGIC else None


def kernel_time_ns(ancillary: list[tuple[int, int, bytes]]) -> int:
    """Return the kernel's receive timestamp from the ancillary data."""
    for level, kind, data in ancillary:
        if level == socket.SOL_SOCKET and kind == SO_TIMESTAMPNS:
            seconds, nanoseconds = struct.unpack("@qq", data[:16])
            return int(seconds) * 1_000_000_000 + int(nanoseconds)
    return time.time_ns()


class Stream(ABC):
    """The sent and received packets of one stream."""

    def __init__(self, name: str, target: str, selector: selectors.BaseSelector) -> None:
        self.name = name
        self.target = target
        self.sent: list[tuple[int, int]] = []
        self.received: list[tuple[int, int]] = []
        self.breaks: list[tuple[int, str]] = []
        self.flows = False
        self._selector = selector

    @abstractmethod
    def tick(self, sequence: int) -> None:
        """Send one request."""

    def arrived(self, sequence: int, at_ns: int) -> None:
        """Record a reply."""
        self.received.append((sequence, at_ns))
        if not self.flows:
            self.flows = True
            emit({"flowing": self.name})

    def flush(self, *, in_flight_ns: int = 0) -> None:
        """Write the data recorded since the last flush, except the newest requests that still await their replies.

        If the probe is killed before the next flush, those would look lost.
        """
        answered, since_ns = dict(self.received), time.time_ns() - in_flight_ns
        end = len(self.sent)
        while end and self.sent[end - 1][0] not in answered and self.sent[end - 1][1] > since_ns:
            end -= 1
        if end or self.received or self.breaks:
            emit({"name": self.name, "sent": self.sent[:end], "received": self.received, "breaks": self.breaks})
            self.sent, self.received, self.breaks = self.sent[end:], [], []


class DatagramStream(Stream):
    """ICMP or UDP echo requests, each of which is answered or lost independently."""

    def __init__(self, name: str, target: str, selector: selectors.BaseSelector, *, identifier: int | None) -> None:
        super().__init__(name, target, selector)
        self._identifier = identifier
        self._socket = self._open()
        self._socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        self._socket.setblocking(False)
        self._connected = False
        selector.register(self._socket, selectors.EVENT_READ, self._receive)

    def _open(self) -> socket.socket:
        if self._identifier is None:
            return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        opened = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        opened.setsockopt(SOL_RAW, ICMP_FILTER, struct.pack("=I", ~(1 << ECHO_REPLY) & 0xFFFFFFFF))
        return opened

    def tick(self, sequence: int) -> None:
        """Send one request."""
        self.sent.append((sequence, time.time_ns()))
        identifier = self._identifier
        packet = FRAME.pack(sequence, MAGIC) if identifier is None else echo_request(identifier, sequence)
        with contextlib.suppress(OSError):  # no route or no buffer: recorded as a lost packet
            if not self._connected:
                self._socket.connect((self.target, UDP_PORT))
                self._connected = True
            self._socket.send(packet)

    def _receive(self, _events: int) -> None:
        while True:
            try:
                packet, ancillary, _flags, _address = self._socket.recvmsg(2048, 64)
            except BlockingIOError:
                return
            except OSError:
                continue  # an ICMP error for an earlier packet
            sequence = self._parse(packet)
            if sequence is not None:
                self.arrived(sequence, kernel_time_ns(ancillary))

    def _parse(self, packet: bytes) -> int | None:
        if self._identifier is not None:
            return parse_reply(packet, self._identifier)
        if len(packet) != FRAME.size:
            return None
        sequence, magic = FRAME.unpack(packet)
        return int(sequence) if magic == MAGIC else None


class Icmpv6Stream(DatagramStream):
    """ICMPv6 echo requests.

    The socket is not connected. A connected socket would keep the source address of its first packet, and a workload
    that has just started has only a link-local address.
    """

    def _open(self) -> socket.socket:
        opened = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        dropped = bytearray(b"\xff" * 32)
        struct.pack_into("=I", dropped, ECHO_REPLY_6 // 32 * 4, ~(1 << ECHO_REPLY_6 % 32) & 0xFFFFFFFF)
        opened.setsockopt(socket.IPPROTO_ICMPV6, ICMPV6_FILTER, bytes(dropped))
        return opened

    def tick(self, sequence: int) -> None:
        """Send one request."""
        self.sent.append((sequence, time.time_ns()))
        with contextlib.suppress(OSError):
            self._socket.sendto(echo_request_6(self._identifier or 0, sequence), (self.target, 0))

    def _parse(self, packet: bytes) -> int | None:
        return parse_icmp(packet, ECHO_REPLY_6, self._identifier or 0)


class TcpStream(Stream):
    """Small segments on one long-lived connection, echoed by the peer. It reconnects only after a break."""

    port, frame, _next = TCP_PORT, FRAME, 0

    def __init__(self, name: str, target: str, selector: selectors.BaseSelector) -> None:
        super().__init__(name, target, selector)
        self._socket: socket.socket | None = None
        self._open = self._was_open = False
        self._deadline_s = self._retry_s = 0.0
        """Deadline for the connection attempt or, once connected, for receiving data; and the time to reconnect."""
        self._unsent = self._partial = b""

    def tick(self, sequence: int) -> None:
        """Maintain the connection and send one segment if it is open."""
        if self._was_open:
            self.sent.append((sequence, time.time_ns()))
        if self._maintain_connection(time.monotonic()):
            self._send(b"" if self._unsent else FRAME.pack(sequence, MAGIC))

    def _maintain_connection(self, now_s: float) -> bool:
        """Reconnect or time out the connection when due, and return whether it is open."""
        if self._socket is None and now_s >= self._retry_s:
            self._connect(now_s)
        elif self._socket is not None and now_s >= self._deadline_s:
            self._end(f"no data received for {STALL_S:g} s" if self._open else "")
        return self._open

    def _connect(self, now_s: float) -> None:
        fresh = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        fresh.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        fresh.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        fresh.setblocking(False)
        self._socket, self._open, self._deadline_s = fresh, False, now_s + CONNECT_S
        self._unsent = self._partial = b""
        if fresh.connect_ex((self.target, self.port)) not in (0, errno.EINPROGRESS):
            self._end("")
            return
        self._selector.register(fresh, selectors.EVENT_WRITE, self._ready)

    def _ready(self, events: int) -> None:
        assert self._socket is not None
        if self._open:
            if events & selectors.EVENT_READ:
                self._receive(self._socket)
            return
        if self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._end("")
            return
        self._open = self._was_open = True
        self._deadline_s = time.monotonic() + STALL_S
        self._selector.modify(self._socket, selectors.EVENT_READ, self._ready)

    def _send(self, frame: bytes) -> None:
        assert self._socket is not None
        data = self._unsent + frame
        try:
            self._unsent = data[self._socket.send(data) :]
        except BlockingIOError:
            self._unsent = data
        except OSError as error:
            self._end(error.strerror or str(error))

    def _receive(self, connection: socket.socket) -> None:
        try:
            data, ancillary, _flags, _address = connection.recvmsg(65536, 64)
        except BlockingIOError:
            return
        except OSError as error:
            self._end(error.strerror or str(error))
            return
        if not data:
            self._end("closed by the peer")
            return
        self._deadline_s = time.monotonic() + STALL_S
        at_ns, data = kernel_time_ns(ancillary), self._partial + data
        whole = len(data) - len(data) % self.frame.size
        self._partial = data[whole:]
        for number, magic in self.frame.iter_unpack(data[:whole]):
            if magic == MAGIC:
                self._took(number, at_ns)

    _took = Stream.arrived

    def _end(self, why: str) -> None:
        """Close the connection. `why` is empty if it was never established."""
        if self._socket is not None:
            with contextlib.suppress(KeyError):
                self._selector.unregister(self._socket)
            self._socket.close()
        if why:
            self.breaks.append((time.time_ns(), why))
        self._socket, self._open, self._retry_s = None, False, time.monotonic() + RETRY_S


class PullStream(TcpStream):
    """A download: the peer sends data, and this end sends only TCP acknowledgements."""

    port, frame = PULL_PORT, TIMED

    def tick(self, sequence: int) -> None:
        """Maintain the connection."""
        self._next = self._next or sequence
        self._maintain_connection(time.monotonic())

    def _took(self, sent_ns: int, at_ns: int) -> None:
        self.sent.append((self._next, sent_ns))
        self.arrived(self._next, at_ns)
        self._next += 1


class Responder:
    """Echoes UDP and TCP data, and sends frames to download clients."""

    def __init__(self, selector: selectors.BaseSelector) -> None:
        self._selector = selector
        self._udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        self._udp.bind(("0.0.0.0", UDP_PORT))
        self._tcp = socket.create_server(("0.0.0.0", TCP_PORT), backlog=64)
        self._pulled = socket.create_server(("0.0.0.0", PULL_PORT), backlog=64)
        self.feeds: dict[socket.socket, bytes] = {}
        """Download connections, each with the unsent remainder of its last frame."""
        for one in (self._udp, self._tcp, self._pulled):
            one.setblocking(False)
        selector.register(self._udp, selectors.EVENT_READ, self._datagrams)
        selector.register(self._tcp, selectors.EVENT_READ, self._accept)
        selector.register(self._pulled, selectors.EVENT_READ, self._accept_pull)

    def feed(self) -> None:
        """Send one frame to each download client, or the remainder of the previous frame if there is one."""
        for connection, unsent in list(self.feeds.items()):
            data = unsent or TIMED.pack(time.time_ns(), MAGIC)
            try:
                with contextlib.suppress(BlockingIOError):
                    self.feeds[connection] = data[connection.send(data) :]
            except OSError:
                del self.feeds[connection]
                connection.close()

    def _datagrams(self, _events: int) -> None:
        while True:
            try:
                packet, sender = self._udp.recvfrom(2048)
                self._udp.sendto(packet, sender)
            except BlockingIOError:
                return
            except OSError:
                continue

    def _accept(self, _events: int) -> None:
        if connection := accept_connection(self._tcp):
            self._selector.register(connection, selectors.EVENT_READ, lambda _events: self._echo(connection))

    def _accept_pull(self, _events: int) -> None:
        if connection := accept_connection(self._pulled):
            self.feeds[connection] = b""

    def _echo(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):
            data = connection.recv(65536)
            if data and connection.send(data) == len(data):
                return
        # The connection is closed or its send buffer is full. The peer sees this as a broken connection.
        self._selector.unregister(connection)
        connection.close()


def accept_connection(listener: socket.socket) -> socket.socket | None:
    """Accept and return a pending connection, or return None."""
    try:
        connection, _address = listener.accept()
    except OSError:
        return None
    connection.setblocking(False)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def emit(line: dict[str, Any]) -> None:
    """Write one JSON line to stdout."""
    sys.stdout.write(json.dumps(line, separators=(",", ":")) + "\n")
    sys.stdout.flush()


def make_streams(streams: list[dict[str, str]], selector: selectors.BaseSelector) -> list[Stream]:
    """Create the streams that the script's argument describes."""
    made: list[Stream] = []
    # Do not use the pid: lab hosts have separate PID namespaces with similar pids. Userspace conntrack does not
    # translate ICMP identifiers, so of two senders with the same identifier and SNAT address, the second gets no
    # replies.
    first = int.from_bytes(os.urandom(2), "big")
    for at, one in enumerate(streams):
        if kind := {"tcp": TcpStream, "pull": PullStream}.get(one["kind"]):
            made.append(kind(one["name"], one["target"], selector))
        else:
            identifier = (first + at) & 0xFFFF if one["kind"] == "icmp" else None
            stream_class = Icmpv6Stream if ":" in one["target"] else DatagramStream
            made.append(stream_class(one["name"], one["target"], selector, identifier=identifier))
    return made


def raise_priority(*, is_first: bool) -> None:
    """Raise the scheduling priority of this process as far as permitted."""
    if is_first:
        with contextlib.suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(REALTIME_PRIORITY))
            return
    with contextlib.suppress(OSError):
        os.nice(NICENESS)


def run(config: dict[str, Any]) -> None:
    """Send, receive and reply until the duration is over or stdin closes."""
    raise_priority(is_first=bool(config.get("is_first")))
    selector = selectors.DefaultSelector()

    def read_stdin(_events: int) -> None:
        lines = os.read(sys.stdin.fileno(), 4096).split()
        config.update({"interval_ms": float(lines[-1])} if lines else {"duration_s": 0})

    selector.register(sys.stdin, selectors.EVENT_READ, read_stdin)
    responder = Responder(selector) if config.get("responds", True) else None
    streams = make_streams(config["streams"], selector)
    start_s = due_s = flush_s = time.monotonic()
    sequence = int(config["first_sequence"])
    while due_s - start_s < float(config["duration_s"]):
        now_s = time.monotonic()
        if now_s >= due_s:
            for stream in streams:
                stream.tick(sequence)
            if responder:
                responder.feed()
            sequence += 1
            interval_s = float(config["interval_ms"]) / 1000 if streams or (responder and responder.feeds) else IDLE_S
            # Skip ticks that were missed while waiting for a CPU, instead of sending a burst.
            due_s = max(due_s + interval_s, now_s)
        if now_s - flush_s >= FLUSH_S:
            flush_s = now_s
            for stream in streams:
                stream.flush(in_flight_ns=IN_FLIGHT_NS)
        for key, events in selector.select(max(0.0, due_s - time.monotonic())):
            handler: Callable[[int], None] = key.data
            handler(events)
    for stream in streams:
        stream.flush()


if __name__ == "__main__":
    run(json.loads(sys.argv[1]))
