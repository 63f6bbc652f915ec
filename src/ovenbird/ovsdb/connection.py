"""One JSON-RPC connection to one server (RFC 7047 section 4; JSON-RPC 1.0).

Messages are handled strictly in order, because OVSDB guarantees that the update caused by a transaction arrives before
its reply. A handler may await. Input is decoded in slices with the event loop running in between, and probes are still
sent, so neither side considers the other dead. A failed connection is closed, and the client opens a new one.
"""

import asyncio
import contextlib
import json
import math
import socket
import struct
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakSet

from ovenbird.ovsdb.errors import (
    MALFORMED,
    ConnectionLost,
    DeadlineExceeded,
    NotConnected,
    OvsdbError,
    transaction_error,
)
from ovenbird.ovsdb.framing import Converter, JsonStream
from ovenbird.ovsdb.remotes import READ_BYTES, Remote, Tls, describe, open_streams

Notify = Callable[[str, list[Any]], Awaitable[None]]
OnReply = Callable[[Any], Awaitable[None]]
ConverterForTable = Callable[[str], Converter | None]
PATIENT_S = 30.0
"""A client that waits this long for a connection does not hurry its first attempts, which a full queue would drop."""
_LAST_ACK_RECV = struct.Struct("56xI")
"""`tcpi_last_ack_recv` of `struct tcp_info` (linux/tcp.h), in milliseconds."""

_connections: WeakSet[Connection] = WeakSet()


def connections_to(address: str) -> list[Connection]:
    """Return the running event loop's open connections to the servers of a host."""
    loop = asyncio.get_running_loop()
    own = (each for each in _connections if each.closed.get_loop() is loop and not each.closed.done())
    return [each for each in own if each.remote.kind != "unix" and each.remote.host == address]


@dataclass(frozen=True, slots=True)
class RawJson:
    """Parameters that the caller has already encoded. Large transactions are encoded in slices."""

    text: str


class CallError(OvsdbError):
    """The server replied to a request with a JSON-RPC error."""

    def __init__(self, method: str, error: Any) -> None:
        parts = error if isinstance(error, dict) else {"error": error}
        self.error = error
        self.tag = str(parts.get("error", "unknown error"))
        super().__init__(f"{method}: {self.tag}: {parts.get('details', '')}".rstrip(": "))


@dataclass(slots=True)
class _Pending:
    """A request that is waiting for its reply."""

    method: str
    future: asyncio.Future[Any]
    on_reply: OnReply | None = None
    converter_for: ConverterForTable | None = None


@dataclass(slots=True)
class _Subscription:
    """The handler for the notifications of one monitor or lock."""

    notify: Notify
    converter_for: ConverterForTable | None = None


@dataclass(slots=True)
class _Activity:
    """When data last arrived and was last sent, and whether we are waiting for the peer rather than decoding."""

    received_s: float = field(default_factory=time.monotonic)
    reading: bool = False
    sent_s: float = 0.0


class Connection:
    """An open connection. Create one with `Connection.open`. The future `closed` resolves to the reason it ended."""

    def __init__(
        self, remote: Remote, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, probe_interval_ms: int
    ) -> None:
        self.remote = remote
        self._reader, self._writer = reader, writer
        self._probe_interval_s = probe_interval_ms / 1000
        self._activity = _Activity()
        self._pending: dict[int, _Pending] = {}
        self._subscriptions: dict[str, _Subscription] = {}
        self._last_id = 0
        self._hold_until_s = 0.0
        self._hold_changed = asyncio.Event()
        self.released = False
        """Whether `close` has finished."""
        loop = asyncio.get_running_loop()
        self.closed: asyncio.Future[str] = loop.create_future()
        self._tasks = [loop.create_task(self._read_all(), name=f"ovsdb read {remote.text}")]
        if probe_interval_ms > 0:
            self._tasks.append(loop.create_task(self._probe(), name=f"ovsdb probe {remote.text}"))
        _connections.add(self)

    @classmethod
    async def open(cls, remote: Remote, tls: Tls | None, *, probe_interval_ms: int, timeout_s: float) -> Connection:
        """Connect within the deadline. Raises OSError, RemoteError or DeadlineExceeded."""
        try:
            async with asyncio.timeout(timeout_s):
                reader, writer = await open_streams(remote, tls, is_urgent=timeout_s < PATIENT_S)
        except TimeoutError as error:
            raise DeadlineExceeded(f"no connection within {timeout_s:g} s") from error
        return cls(remote, reader, writer, probe_interval_ms)

    async def close(self, reason: str = "closed by the client") -> None:
        """Close the connection.

        Pending calls get ConnectionLost, and all tasks and the socket are released on return.
        """
        self.drop(reason)
        current = asyncio.current_task()
        await asyncio.gather(*(task for task in self._tasks if task is not current), return_exceptions=True)
        try:
            async with asyncio.timeout(1.0):
                await self._writer.wait_closed()
        except OSError, TimeoutError:
            pass
        except asyncio.CancelledError:
            # All waiters share one future. If another waiter cancelled it, this task itself was not cancelled.
            if current is None or current.cancelling():
                raise
        self.released = True

    async def linger(self, timeout_s: float) -> None:
        """Close once all outstanding requests have their replies, or after the timeout."""
        try:
            under_way = [pending.future for pending in self._pending.values() if not pending.future.done()]
            if under_way:
                await asyncio.wait(under_way, timeout=timeout_s)
        finally:
            await self.close()

    def abort(self, reason: str) -> None:
        """End the connection immediately. Its owner must still call `close`."""
        self._end(reason)
        self._writer.transport.abort()

    def drop(self, reason: str) -> None:
        """Start closing immediately. `close` then only has to wait, and nothing leaks if that wait is interrupted."""
        if not self._writer.is_closing():
            self._writer.close()  # sends TLS's close_notify, without which the server logs warnings
        self.abort(reason)
        current = asyncio.current_task()
        for task in self._tasks:
            if task is not current:
                task.cancel()

    @property
    def silent_s(self) -> float:
        """Seconds since data was last read from the peer."""
        return time.monotonic() - self._activity.received_s

    @property
    def unacknowledged_s(self) -> float:
        """Seconds since the last TCP acknowledgment, which a busy server's kernel sends too."""
        if self._writer.is_closing() or (stream := self._writer.get_extra_info("socket")) is None:
            return math.inf
        info = stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_ACK_RECV.size)
        return float(_LAST_ACK_RECV.unpack(info)[0] / 1000)

    def send_echo(self) -> None:
        """Send an echo request whose reply nobody waits for."""
        self._last_id += 1
        self._send({"id": self._last_id, "method": "echo", "params": []})

    @property
    def awaits_reply(self) -> bool:
        """Whether a request is waiting for its reply."""
        return bool(self._pending)

    def subscribe(self, key: Any, notify: Notify, converter_for: ConverterForTable | None = None) -> None:
        """Call `notify` for notifications whose first parameter is `key`, a monitor ID or a lock name."""
        self._subscriptions[json.dumps(key)] = _Subscription(notify, converter_for)

    def hold(self, for_s: float) -> None:
        """Stop processing incoming data for at most `for_s`, which must be short. 0 resumes at once."""
        self._hold_until_s = time.monotonic() + for_s if for_s > 0 else 0.0
        self._hold_changed.set()

    def unsubscribe(self, key: Any) -> None:
        """Undo `subscribe`."""
        self._subscriptions.pop(json.dumps(key), None)

    async def call(
        self,
        method: str,
        params: list[Any] | RawJson,
        *,
        timeout_s: float,
        on_reply: OnReply | None = None,
        converter_for: ConverterForTable | None = None,
        on_sent: Callable[[], None] | None = None,
    ) -> Any:
        """Send a request and return its result. `on_sent` is called once the request has been handed to the kernel.

        `on_reply` runs before any later message is processed, and the call then returns None. Raises NotConnected
        (nothing was sent), CallError, ConnectionLost or DeadlineExceeded. An abandoned `transact` is canceled at the
        server, which stops a transaction that is still waiting but cannot undo one that has been executed.
        """
        if self.closed.done():
            raise NotConnected(f"{self.remote.text}: {self.closed.result()}")
        self._last_id += 1
        request, future = self._last_id, asyncio.get_running_loop().create_future()
        self._pending[request] = _Pending(method, future, on_reply, converter_for)
        try:
            async with asyncio.timeout(timeout_s):
                self._request(request, method, params)
                await self._writer.drain()
                if on_sent is not None:
                    on_sent()
                return await future
        except TimeoutError as error:
            self._give_up(request, method)
            raise DeadlineExceeded(f"{method} to {self.remote.text}: no reply within {timeout_s:g} s") from error
        except asyncio.CancelledError:
            self._give_up(request, method)
            raise
        except OSError as error:
            self._end(f"cannot write: {error}")
            raise ConnectionLost(f"{method} to {self.remote.text}: {describe(error)}") from error
        finally:
            self._pending.pop(request, None)
            if future.done() and not future.cancelled():
                future.exception()

    def _give_up(self, request: int, method: str) -> None:
        if method == "transact" and request in self._pending and not self.closed.done():
            self._send({"id": None, "method": "cancel", "params": [request]})

    def _request(self, request: int, method: str, params: list[Any] | RawJson) -> None:
        if isinstance(params, RawJson):
            self._activity.sent_s = time.monotonic()
            head = json.dumps({"id": request, "method": method})[:-1]
            self._writer.write(f'{head},"params":{params.text}}}'.encode())
        else:
            self._send({"id": request, "method": method, "params": params})

    def _send(self, message: dict[str, Any]) -> None:
        self._activity.sent_s = time.monotonic()
        self._writer.write(json.dumps(message, separators=(",", ":"), ensure_ascii=False).encode())

    def _end(self, reason: str) -> None:
        if self.closed.done():
            return
        self.closed.set_result(reason)
        for pending in self._pending.values():
            if not pending.future.done():
                pending.future.set_exception(ConnectionLost(f"{pending.method} to {self.remote.text}: {reason}"))

    async def _read_all(self) -> None:
        stream = JsonStream(self._converter_for)
        try:
            while not self.closed.done():
                self._activity.reading = True
                data = await self._reader.read(READ_BYTES)
                self._activity.reading, self._activity.received_s = False, time.monotonic()
                await self._while_held()
                if not data:
                    self._end("closed by the server")
                    break
                for message in stream.feed(data):
                    await self._handle(message)
                await asyncio.sleep(0)
        except (OvsdbError, *MALFORMED) as error:
            self._end(f"invalid message: {error!r}")
        except OSError as error:
            self._end(describe(error))
        finally:
            self._end("reader stopped")
            self._writer.transport.abort()

    async def _while_held(self) -> None:
        while (left_s := self._hold_until_s - time.monotonic()) > 0:
            self._hold_changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await self._hold_changed.wait()

    def _converter_for(self, message: dict[str, Any], table: str) -> Converter | None:
        if message.get("method") in {"update2", "update3"}:
            params = message.get("params")
            subscription = self._subscriptions.get(json.dumps(params[0])) if params else None
            chooser = subscription.converter_for if subscription else None
        else:
            request = message.get("id")
            pending = self._pending.get(request) if isinstance(request, int) else None
            chooser = pending.converter_for if pending else None
        return chooser(table) if chooser else None

    async def _handle(self, message: dict[str, Any]) -> None:
        if "method" not in message:
            await self._handle_reply(message)
        elif message["method"] == "echo":
            if message.get("id") is not None:
                self._send({"id": message["id"], "result": message["params"], "error": None})
        elif message.get("id") is not None:
            self._send({"id": message["id"], "result": None, "error": "unknown method"})
        else:
            subscription = self._subscriptions.get(json.dumps(message["params"][0]))
            if subscription is not None:
                await subscription.notify(message["method"], message["params"])

    async def _handle_reply(self, message: dict[str, Any]) -> None:
        pending = self._pending.get(message.get("id"))  # type: ignore[arg-type]
        if pending is None or pending.future.done():
            return
        error = message.get("error")
        if error is not None:
            failure = transaction_error(error) if pending.method == "transact" else CallError(pending.method, error)
            pending.future.set_exception(failure)
        elif pending.on_reply is not None:
            await pending.on_reply(message["result"])
            if not pending.future.done():
                pending.future.set_result(None)
        else:
            pending.future.set_result(message["result"])

    async def _probe(self) -> None:
        """Send an echo after an interval without a request, and abort if nothing arrives for two while we are reading.

        The echo also shows the server that this client is alive while it processes a long dump.
        """
        half_s, silent_checks = self._probe_interval_s / 2, 0
        while not self.closed.done():
            received_s = self._activity.received_s
            await asyncio.sleep(half_s)
            # Checks are counted instead of seconds, because the server is not at fault while this process is frozen.
            is_silent = self._activity.reading and self._activity.received_s == received_s
            silent_checks = silent_checks + 1 if is_silent else 0
            now_s = time.monotonic()
            if silent_checks == 4:
                self.abort(f"no response to probes for {now_s - received_s:.1f} s")
                return
            if now_s - self._activity.sent_s > 1.5 * half_s:  # two checks, whatever the timer's jitter
                self.send_echo()
