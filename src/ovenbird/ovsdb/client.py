"""A client for one database on one or more servers. It keeps one usable session, and reports why when it has none.

All remotes are tried with staggered starts. The first server that passes the checks (leader, cluster ID, log index) is
used until it fails them. A request in flight when the connection ends fails with ConnectionLost. It is never resent,
because only the caller knows whether that is safe.
"""

import asyncio
import json
import logging
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Self

from ovenbird.ovsdb.backoff import Backoff
from ovenbird.ovsdb.connection import Connection, RawJson
from ovenbird.ovsdb.errors import DeadlineExceeded, NotConnected, OvsdbError
from ovenbird.ovsdb.lock import LOCK_CALL_S, Lock
from ovenbird.ovsdb.remotes import Remote, Tls, describe, parse_remote
from ovenbird.ovsdb.schema import Schema
from ovenbird.ovsdb.server import ServerDatabase, ServerInfo, judge
from ovenbird.ovsdb.session import Session
from ovenbird.ovsdb.signal import Signal
from ovenbird.ovsdb.successor import ECHO_S, Stay, watch_for_move, watch_for_successor
from ovenbird.ovsdb.transaction import Result, Transaction, read_answers

log = logging.getLogger(__name__)

ENCODE_SLICE = 500
"""Operations encoded before yielding to the event loop: about 10 ms."""
BULK_BYTES = 128 * 1024
"""A transaction with this many characters or more is a bulk transaction, even if it has few operations."""
HANDSHAKE_S, MAX_HANDSHAKE_S = 5.0, 50.0
"""Time limit for each step of a handshake: the connection, and each request. It doubles whenever it was too short.

A server accepts one connection in each pass over all its connections. If those in its queue gave up before their turn,
it would serve none, however long they tried.
"""
LINGER_S = 2.0
"""How long to wait for outstanding replies when leaving a server. A deposed leader still forwards requests."""
RETIRED_S = 10.0
"""How long a server stays in use after its remote was removed. A leaving leader serves until it has a successor."""
STAGGER_S = 0.1
"""Head start of each remote over the next, unless it fails earlier. An unreachable remote costs this much."""


@dataclass(frozen=True, slots=True)
class ConnectionState:
    """Whether there is a usable connection, and if not, why."""

    connected: bool
    remote: str | None
    server: ServerInfo | None
    reason: str


class Client:
    """A supervised connection: `async with Client("OVN_Northbound", ["tcp:127.0.0.1:6641"]) as client`."""

    def __init__(  # noqa: PLR0913
        self,
        database: str,
        remotes: Sequence[str],
        *,
        leader_only: bool = True,
        cluster_id: str | None = None,
        tls: Tls | None = None,
        probe_interval_ms: int = 5000,
        backoff: Backoff = Backoff(),  # noqa: B008 - a frozen value
        bulk_operations: int | None = None,
        patience_s: float = 0.0,
    ) -> None:
        """Create the client without connecting.

        Transactions with at least `bulk_operations` operations, or `BULK_BYTES` characters, use a second connection
        without monitors. Their reply arrives before local replicas show the change; for other transactions it arrives
        after.

        A server that does not respond for twice `probe_interval_ms` is disconnected; 0 disables probing. A server is
        single-threaded, so that time must exceed its time for the largest transaction. An unresponsive server is left
        after about two seconds if another server passes the checks (`ovenbird.ovsdb.successor`).

        `patience_s` is for one of many clients: it asks for the server's log index that often instead of receiving
        it at every commit, waits a random part of that time before it reconnects, and gives a handshake the longest
        time at once.
        """
        self.database = database
        self._remotes = _parsed(remotes)
        self._remotes_changed = Signal()
        self._leader_only = leader_only
        self._cluster_id = cluster_id
        self.tls = tls
        """Credentials and trusted CA for `ssl:` remotes."""
        self._probe_interval_ms = probe_interval_ms
        self._backoff = backoff
        self._bulk_operations = bulk_operations
        self._patience_s = patience_s
        self._stay = None if leader_only else Stay()
        self._session: Session | None = None
        self._left: Remote | None = None
        """The remote of the current or most recent session."""
        self._min_index: dict[str | None, int] = {}
        self._locks: dict[str, Lock] = {}
        self._reasons: dict[str, str] = {}
        self._changed = Signal()
        self._lingering: set[asyncio.Task[None]] = set()
        self._connections: set[Connection] = set()
        """All connections that may still need closing when the client closes, wherever it was interrupted."""
        self._supervisor: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        self._supervisor = asyncio.get_running_loop().create_task(self._supervise(), name=f"ovsdb {self.database}")
        self._supervisor.add_done_callback(_report_crash)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        supervisor, self._supervisor = self._supervisor, None
        if supervisor is not None:
            supervisor.cancel()
            await asyncio.gather(supervisor, return_exceptions=True)
        for lingering in self._lingering:
            lingering.cancel()
        await asyncio.gather(*self._lingering, return_exceptions=True)
        await asyncio.gather(*(connection.close() for connection in self._connections))
        self._changed.fire()

    # --- current state ---

    @property
    def connected(self) -> bool:
        """Whether there is a usable connection."""
        return self._session is not None and not self._session.is_over

    @property
    def remote(self) -> str | None:
        """The remote in use."""
        return self._session.connection.remote.text if self._session else None

    @property
    def server(self) -> ServerInfo | None:
        """The `_Server` status of the server in use."""
        return self._session.server if self._session else None

    @property
    def schema(self) -> Schema:
        """The schema of the server in use. Raises NotConnected."""
        return self._require().schema

    @property
    def reasons(self) -> dict[str, str]:
        """For each remote, why it was last rejected or lost. The remote in use has no entry."""
        if self._session is not None and (why := self._session.why_over) is not None:
            return self._reasons | {self._session.connection.remote.text: why}
        return dict(self._reasons)

    @property
    def state(self) -> ConnectionState:
        """The current state."""
        if self.connected:
            return ConnectionState(True, self.remote, self.server, "")
        return ConnectionState(False, None, None, self._failure_reasons())

    async def state_changes(self) -> AsyncIterator[ConnectionState]:
        """Yield the current state, then each new one. A slow reader sees only the latest."""
        seen: ConnectionState | None = None
        while True:
            state = self.state
            if seen is None or (state.connected, state.remote) != (seen.connected, seen.remote):
                seen = state
                yield state
            else:
                await self._changed.wait()

    async def wait_connected(self, *, timeout_s: float) -> None:
        """Wait for a usable connection. Raises DeadlineExceeded with the reason for each remote."""
        try:
            async with asyncio.timeout(timeout_s):
                await self.session_after(None)
        except TimeoutError as error:
            message = f"no connection to {self.database} within {timeout_s:g} s: {self._failure_reasons()}"
            raise DeadlineExceeded(message) from error

    def expect_cluster(self, cluster_id: str | None) -> None:
        """Switch to another cluster ID, for example after a rebuild.

        Forgets the log indexes and reconnects if needed.
        """
        self._cluster_id = cluster_id
        self._min_index.clear()
        if self._session is not None:
            try:
                self._check_server(self._session.server)
            except OvsdbError as reason:
                self._session.end(reason.details)

    def set_remotes(self, remotes: Sequence[str]) -> None:
        """Replace the remotes. The session, its locks and its replicas are kept; see `RETIRED_S` for the exception."""
        if (parsed := _parsed(remotes)) != self._remotes:
            self._remotes = parsed
            self._remotes_changed.fire()

    # --- requests ---

    async def transact(
        self, txn: Transaction, *, timeout_s: float = 10.0, on_sent: Callable[[], None] | None = None
    ) -> Result:
        """Commit a transaction.

        `on_sent` is called once the whole request has been sent. Raises SchemaError or NotConnected (nothing was sent),
        TransactionError (nothing was changed), or ConnectionLost or DeadlineExceeded (outcome unknown).
        """
        session = self._require()
        operations = await _encoded(txn, session.schema)
        if self._session is not session:
            raise NotConnected(f"no connection to {self.database}: {self._failure_reasons()}")
        params = RawJson(f"[{','.join([json.dumps(self.database), *operations])}]")
        connection = session.connection
        if session.bulk and self._is_bulk(operations) and not txn.asserts_lock:
            connection = session.bulk  # locks belong to the main connection
        answers = await connection.call("transact", params, timeout_s=timeout_s, on_sent=on_sent)
        return Result(session.schema, operations, read_answers(operations, answers))

    def _is_bulk(self, operations: Sequence[str]) -> bool:
        least = self._bulk_operations
        return least is not None and (len(operations) >= least or sum(map(len, operations)) >= BULK_BYTES)

    async def call(self, method: str, params: list[Any], *, timeout_s: float) -> Any:
        """Send any request and return its result. Raises CallError, ConnectionLost, DeadlineExceeded, NotConnected."""
        return await self._require().connection.call(method, params, timeout_s=timeout_s)

    async def echo(self, *, timeout_s: float) -> None:
        """Do one round trip. This proves that the server's event loop responds, but not that a commit would succeed."""
        await self.call("echo", [], timeout_s=timeout_s)

    def hold_news(self, for_s: float) -> None:
        """Briefly stop reading the server's notifications, so that more urgent work can run.

        Replicas do not change meanwhile. This needs `bulk_operations`; replies to bulk transactions still arrive.
        """
        if self._session is not None and self._session.bulk is not None:
            self._session.connection.hold(for_s)

    def release_news(self) -> None:
        """End `hold_news` early."""
        if self._session is not None:
            self._session.connection.hold(0)

    def lock(self, name: str, *, timeout_s: float = LOCK_CALL_S) -> Lock:
        """Return the handle of a named lock (one per name), without requesting the lock.

        A request that has no reply within `timeout_s` ends the session, because its outcome is unknown.
        """
        if name not in self._locks:
            self._locks[name] = Lock(name, self, timeout_s)
        return self._locks[name]

    async def session_after(self, previous: Session | None) -> Session:
        """Wait for a session other than `previous`, and return it."""
        while self._session is None or self._session is previous or self._session.is_over:
            await self._changed.wait()
        return self._session

    @property
    def session(self) -> Session | None:
        """The current session, for replicas and locks."""
        return self._session

    # --- supervision ---

    def _require(self) -> Session:
        if self._session is None or self._session.is_over:
            raise NotConnected(f"no connection to {self.database}: {self._failure_reasons()}")
        return self._session

    def _failure_reasons(self) -> str:
        return "; ".join(f"{each.text}: {self.reasons.get(each.text, 'not tried yet')}" for each in self._remotes)

    def _check_server(self, server: ServerDatabase) -> None:
        judge(server, leader_only=self._leader_only, cluster_id=self._cluster_id, min_index=self._min_index)
        if server.index is not None:
            self._min_index[server.cid] = max(server.index, self._min_index.get(server.cid, 0))

    async def _supervise(self) -> None:
        """Connect and reconnect, with a backoff if sessions are short-lived."""
        loop = asyncio.get_running_loop()
        short_lived = 0
        while True:
            session = await self._race()
            if session is None:
                continue
            started_s = loop.time()
            await self._serve(session)
            short_lived = 0 if loop.time() - started_s > self._backoff.cap_ms / 1000 else short_lived + 1
            delay_s = self._backoff.delay_ms(short_lived - 1, random.random()) / 1000
            await asyncio.sleep(delay_s + random.random() * self._patience_s)

    async def _serve(self, session: Session) -> None:
        """Use a session until it ends."""
        remote = session.connection.remote.text
        self._left = session.connection.remote
        self._reasons.pop(remote, None)
        self._session = session
        log.info("%s: connected to %s", self.database, remote)
        watcher: asyncio.Task[None] | None = None
        try:
            self._changed.fire()
            for lock in self._locks.values():
                lock.reconnected(session)
            watcher = asyncio.create_task(self._watch(session), name=f"ovsdb successor {self.database}")
            reason = await asyncio.shield(session.ended)
            self._reasons[remote] = reason
            log.warning("%s: lost %s: %s", self.database, remote, reason)
        finally:
            self._session = None
            if watcher is not None:
                watcher.cancel()
            for lock in self._locks.values():
                lock.disconnected()
            self._changed.fire()
            self._leave(session)

    async def _watch(self, session: Session) -> None:
        """End the session when another server should be used."""
        while True:
            remotes, watching = self._remotes, asyncio.create_task(self._watch_for_successor(session))
            is_retired = session.connection.remote not in remotes
            try:
                async with asyncio.timeout(RETIRED_S if is_retired else None):
                    await self._remotes_other_than(remotes)
            except TimeoutError:
                session.end("it is no longer one of the remotes")
                return
            finally:
                watching.cancel()

    async def _remotes_other_than(self, remotes: tuple[Remote, ...]) -> None:
        while self._remotes == remotes:
            await self._remotes_changed.wait()

    async def _watch_for_successor(self, session: Session) -> None:
        remote = session.connection.remote
        others = [each for each in self._remotes if each != remote]
        if self._probe_interval_ms == 0 or (remote.kind == "unix" and not others):
            return
        known = self.tls, self._check_server
        if not others:
            await watch_for_move(session, *known)
            return
        await watch_for_successor(session, others, *known, max(ECHO_S, self._patience_s), stay=self._stay)

    def _leave(self, session: Session) -> None:
        """Close a session's connections in the background, so that late replies do not delay the next session."""
        session.end("the client is closing")
        for connection in session.connections:
            task = asyncio.get_running_loop().create_task(connection.linger(LINGER_S), name="ovsdb linger")
            self._lingering.add(task)
            task.add_done_callback(self._lingering.discard)

    async def _race(self) -> Session | None:
        """Try all remotes in random order with staggered starts, and keep the first usable session.

        The previous remote is tried last, because usually another server is now the leader. Returns None if the
        remotes change first.
        """
        order = random.sample(self._remotes, len(self._remotes))
        order.sort(key=lambda remote: remote == self._left)
        loop = asyncio.get_running_loop()
        stagger_s = STAGGER_S + self._patience_s
        turns = [asyncio.Event() for _ in range(len(order) + 1)]
        racers = [
            loop.create_task(self._try_remote(remote, place * stagger_s, turns[place], turns[place + 1]))
            for place, remote in enumerate(order)
        ]
        tasks = (*racers, loop.create_task(self._remotes_other_than(self._remotes)))
        winner: Session | None = None
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            winner = next(iter(done)).result()
        finally:
            await _retire(tasks, winner)
        return winner

    async def _try_remote(self, remote: Remote, after_s: float, turn: asyncio.Event, refused: asyncio.Event) -> Session:
        """Retry one remote until it is usable.

        Starts after `after_s` or when `turn` is set. Sets `refused` on a failure, which starts the next remote.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(after_s):
                await turn.wait()

        def not_yet(reason: str) -> None:
            self._reasons[remote.text] = reason
            refused.set()

        failures, timeout_s = 0, MAX_HANDSHAKE_S if self._patience_s else HANDSHAKE_S
        while True:
            try:
                return await self._open(remote, timeout_s, not_yet)
            except TimeoutError, DeadlineExceeded:
                not_yet(f"no response within {timeout_s:g} s")
                timeout_s = min(2 * timeout_s, MAX_HANDSHAKE_S)
            except (OSError, OvsdbError) as error:
                not_yet(error.details if isinstance(error, OvsdbError) else describe(error))
            failures += 1
            await asyncio.sleep(self._backoff.delay_ms(failures, random.random()) / 1000)

    async def _open(self, remote: Remote, timeout_s: float, on_wait: Callable[[str], None]) -> Session:
        session = await Session.open(
            remote,
            self.tls,
            self.database,
            self._check_server,
            probe_interval_ms=self._probe_interval_ms,
            timeout_s=timeout_s,
            with_bulk=self._bulk_operations is not None,
            polls_index=self._patience_s > 0,
            on_wait=on_wait,
        )
        self._connections = {connection for connection in self._connections if not connection.released}
        self._connections.update(session.connections)
        return session


def _parsed(remotes: Sequence[str]) -> tuple[Remote, ...]:
    if not remotes:
        raise ValueError("at least one remote is needed")
    return tuple(parse_remote(text) for text in remotes)


async def _encoded(txn: Transaction, schema: Schema) -> list[str]:
    """Encode a transaction in slices, so that many thousands of operations do not block the event loop."""
    texts: list[str] = []
    for number, part in enumerate(txn.parts(schema), start=1):
        texts += part
        if number % ENCODE_SLICE == 0:
            await asyncio.sleep(0)
    return texts


async def _retire(racers: Sequence[asyncio.Task[Session | None]], winner: Session | None) -> None:
    """Cancel the connection attempts and close every session except the winner."""
    for racer in racers:
        racer.cancel()
    for late in await asyncio.gather(*racers, return_exceptions=True):
        if isinstance(late, Session) and late is not winner:
            for connection in late.connections:
                await connection.close("another server was faster")


def _report_crash(supervisor: asyncio.Task[None]) -> None:
    if not supervisor.cancelled() and supervisor.exception() is not None:
        log.critical("%s: the supervisor crashed", supervisor.get_name(), exc_info=supervisor.exception())
