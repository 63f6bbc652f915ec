"""Named server locks (RFC 7047 section 4.1.8). A lock is only a hint about which client should be active.

Locks are local to one ovsdb-server process and are lost with the connection, so two clients on two members can both
hold one. Anything that a lock guards must also be fenced with data (`Transaction.wait_exists`).
"""

import asyncio
import logging
from typing import TYPE_CHECKING, Any, Protocol

from ovenbird.ovsdb.errors import DeadlineExceeded, OvsdbError
from ovenbird.ovsdb.signal import Signal

if TYPE_CHECKING:
    from ovenbird.ovsdb.session import Session

log = logging.getLogger(__name__)
LOCK_CALL_S = 10.0


class _Client(Protocol):
    """The part of `Client` that a lock uses."""

    @property
    def session(self) -> Session | None: ...

    async def echo(self, *, timeout_s: float) -> None: ...


class Lock:
    """A named lock. A requested lock is requested again after each reconnect."""

    def __init__(self, name: str, client: _Client, timeout_s: float = LOCK_CALL_S) -> None:
        self.name = name
        self._timeout_s = timeout_s
        self._client = client
        self._held = False
        self._wanted = False
        self._asked: Session | None = None
        """The session on which the lock was requested. A second `lock` request on it would be an error."""
        self._changed = Signal()
        self._task: asyncio.Task[None] | None = None
        self._serial = asyncio.Lock()

    @property
    def held(self) -> bool:
        """Whether this connection owns the lock, according to the server's last message."""
        return self._held

    async def changed(self) -> bool:
        """Wait until `held` changes, and return the new value."""
        before = self._held
        while self._held == before:
            await self._changed.wait()
        return self._held

    async def request(self) -> bool:
        """Queue for the lock without waiting, and return whether it is already held."""
        self._wanted = True
        if self._client.session is not None:
            try:
                await self._ask(self._client.session, "lock")
            except asyncio.CancelledError:
                await self.release()
                raise
        return self._held

    async def acquire(self, *, timeout_s: float | None = None) -> None:
        """Queue for the lock and wait until it is held.

        Raises DeadlineExceeded. After a timeout or a cancellation, the request is withdrawn.
        """
        try:
            async with asyncio.timeout(timeout_s):
                await self.request()
                while not self._held:
                    await self._changed.wait()
        except TimeoutError as error:
            await self.release()
            raise DeadlineExceeded(f"lock {self.name} was not acquired within {timeout_s:g} s") from error
        except asyncio.CancelledError:
            await self.release()
            raise

    async def steal(self) -> None:
        """Take the lock immediately. The server notifies the previous holder. Raises NotConnected."""
        self._wanted = True
        session = self._client.session
        if session is None:
            await self._client.echo(timeout_s=self._timeout_s)  # raises NotConnected with the reasons
            return
        if self._asked is session:
            await self._drop(session)
        await self._ask(session, "steal")

    async def release(self) -> None:
        """Release the lock or leave the queue. Never fails, because without a connection the lock is already gone."""
        self._wanted = False
        session = self._client.session
        if session is not None and self._asked is session and not session.is_over:
            try:
                await self._drop(session)
            except OvsdbError as error:
                log.info("unlock %s: %s", self.name, error)
        self._set_held(False)

    # --- called by the client ---

    def reconnected(self, session: Session) -> None:
        """Request the lock on the new session if it is still wanted."""
        if self._wanted:
            self._task = asyncio.get_running_loop().create_task(self._ask_quietly(session), name=f"lock {self.name}")

    def disconnected(self) -> None:
        """Reset the state, because a lock does not outlive its connection."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        self._asked = None
        self._set_held(False)

    # --- protocol ---

    async def _ask_quietly(self, session: Session) -> None:
        try:
            await self._ask(session, "lock")
        except OvsdbError as error:
            log.info("lock %s: %s", self.name, error)
            session.end(f"cannot request lock {self.name}: {error}")

    async def _ask(self, session: Session, method: str) -> None:
        async with self._serial:
            if self._asked is session or session is not self._client.session:
                return
            self._asked = session
            session.connection.subscribe(self.name, self._on_notice)
            try:
                await session.connection.call(method, [self.name], timeout_s=self._timeout_s, on_reply=self._on_reply)
            except DeadlineExceeded:
                session.end(f"lock {self.name}: the outcome of the request is unknown")
                raise

    async def _drop(self, session: Session) -> None:
        async with self._serial:
            if self._asked is not session:
                return
            self._asked = None
            session.connection.unsubscribe(self.name)
            await session.connection.call("unlock", [self.name], timeout_s=self._timeout_s)
            self._set_held(False)

    async def _on_reply(self, result: Any) -> None:
        self._set_held(bool(result["locked"]))

    async def _on_notice(self, method: str, _params: list[Any]) -> None:
        self._set_held(method == "locked")

    def _set_held(self, held: bool) -> None:
        if held != self._held:
            self._held = held
            self._changed.fire()
