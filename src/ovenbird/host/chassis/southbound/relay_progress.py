"""Tells whether a gateway's SB relay has what its ovn-controller may have received from the members (ADR 0052).

The two have separate connections, often to different members, and the relay can stall or reconnect late.
"""

import asyncio
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ovenbird.ovsdb import Client, OvsdbError, Transaction

POLL_S = 0.25
REPLY_S = 1.0
SAMPLE_S, SAMPLES = 5.0, 6
"""A late relay is asked for several transactions, because it lacks the IDs of those that it got in a larger update."""
NO_TRANSACTION = str(uuid.UUID(int=0))


class RelayProgress:
    """Compares one relay with the members."""

    def __init__(self, marker: Path) -> None:
        """`marker` exists while the relay is behind, so that a restart of the agent does not make it trusted."""
        self._marker = marker
        self._behind_since_s = time.monotonic() if marker.exists() else None
        self._awaited: str | None = None
        """The last transaction that was seen on a member, until the relay has it too."""
        self._missed: list[tuple[str, float]] = []
        """Samples of the transactions that the relay lacks, newest first, and when it was first asked for each."""
        self._position: tuple[str | None, int | None] | None = None
        """The cluster ID and log index at which a member was last asked."""

    @property
    def is_behind(self) -> bool:
        """Whether the relay may lack a change that ovn-controller has applied."""
        return self._behind_since_s is not None

    @property
    def behind_s(self) -> float:
        """The age of the oldest change that it may lack."""
        return 0.0 if self._behind_since_s is None else time.monotonic() - self._behind_since_s

    async def run(self, members: Client, relay: Client, are_members_usable: Callable[[], bool]) -> None:
        """Compare until cancelled. Without members, the relay can still finish loading what it has received."""
        checking: asyncio.Task[None] | None = None
        async with asyncio.TaskGroup() as group:
            while True:
                if are_members_usable():
                    with suppress(OvsdbError):
                        await self._follow_members(members, relay)
                # A stalled relay takes seconds to time out, during which the members must still be followed.
                if checking is None or checking.done():
                    checking = group.create_task(self.check_relay(relay))
                await asyncio.sleep(POLL_S)

    async def _follow_members(self, members: Client, relay: Client) -> None:
        if (server := members.server) is None:
            return
        if server.cid is None:
            await self._compare_with_active_server(members, relay)
        elif (server.cid, server.index) != self._position:
            self._awaited, _ = await _ask_history(members, NO_TRANSACTION)
            self._position = server.cid, server.index

    async def check_relay(self, relay: Client) -> None:
        """Ask the relay for the last transaction of the Raft members. It keeps their transaction IDs."""
        if (awaited := self._awaited) is None:
            return
        self._note(is_behind=True)
        now_s = time.monotonic()
        # While SB is busy, a relay behind a slow link never has the newest transaction.
        with suppress(OvsdbError):
            for transaction, asked_s in dict([(awaited, now_s), *self._missed]).items():
                _, is_found = await _ask_history(relay, transaction)
                if is_found:
                    self._note_found(transaction, asked_s)
                    return
            if not self._missed or now_s - self._missed[0][1] >= SAMPLE_S:
                self._missed = [(awaited, now_s), *self._missed][:SAMPLES]

    def _note_found(self, transaction: str, asked_s: float) -> None:
        self._missed = [(later, at_s) for later, at_s in self._missed if at_s > asked_s and later != transaction]
        if transaction == self._awaited:
            self._awaited = None
            self._note(is_behind=False)
        elif self.is_behind:  # it lacks at most what has changed since then
            self._behind_since_s = asked_s

    async def _compare_with_active_server(self, server: Client, relay: Client) -> None:
        """Active-backup databases have no transaction IDs, but only one server.

        The relay forwards a write to it, and gets the reply only after all earlier changes.
        """
        self._awaited = self._position = None
        no_change = Transaction()
        no_change.delete("MAC_Binding", uuid=NO_TRANSACTION)
        try:
            await relay.transact(no_change, timeout_s=REPLY_S)
        except OvsdbError:
            # If the server does not respond either, it has failed, and ovn-controller receives nothing more.
            await server.echo(timeout_s=REPLY_S)
            self._note(is_behind=True)
        else:
            self._note(is_behind=False)

    def _note(self, *, is_behind: bool) -> None:
        if is_behind == self.is_behind:
            return
        self._behind_since_s = time.monotonic() if is_behind else None
        with suppress(OSError):  # this agent still knows
            if is_behind:
                self._marker.touch()
            else:
                self._marker.unlink(missing_ok=True)


async def _ask_history(client: Client, transaction: str) -> tuple[str, bool]:
    """Return a server's last transaction ID, and whether its history has `transaction` (ovsdb-server(7), 4.1.15)."""
    monitor = str(uuid.uuid4())
    no_rows = {"SB_Global": [{"columns": ["nb_cfg"], "where": [False]}]}
    request = [client.database, monitor, no_rows, transaction]
    try:
        is_found, last, _ = await client.call("monitor_cond_since", request, timeout_s=REPLY_S)
    finally:
        with suppress(OvsdbError):  # a server that is only slow still creates the monitor
            await client.call("monitor_cancel", [monitor], timeout_s=REPLY_S)
    return str(last), bool(is_found)
