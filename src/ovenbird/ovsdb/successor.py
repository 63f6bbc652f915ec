"""Distinguishes an unreachable leader from a busy one by querying the other members.

A server is single-threaded, including Raft, and a large transaction makes it unresponsive for seconds. Disconnecting
then would lose the locks for no reason. So after a short time without data, the other members are queried, and the
client switches immediately if one of them is now the leader. A client that does not need the leader switches to any
member that responds. Otherwise only the long probe timeout of `Connection` applies. This module must never keep a
connection open for more than one query.

An address can also move to another host without notice to existing connections. The kernel retransmits with exponential
backoff, and would detect the move up to twice as late as necessary.
"""

import asyncio
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from ovenbird.ovsdb.errors import OvsdbError
from ovenbird.ovsdb.remotes import Remote, Tls
from ovenbird.ovsdb.server import ServerDatabase, probe_server
from ovenbird.ovsdb.session import Session

ECHO_S = 1.0
"""After this long without data an echo is sent. After as long again, the server counts as unresponsive."""
ASK_S = 1.0
"""Timeout for querying another member."""
ASK_AGAIN_S = 0.25
LOOK_S = 0.2
LATE_S = 0.5
"""If a request has no reply for this long, check whether the address has moved."""
TURN_S = 0.2
"""Interval of that check, and the last chance of a server that shares its address with others behind a proxy."""
EARLY_S, MAX_GRACE_S = 5.0, 30.0
"""A member that falls silent this early in a session is probably busy with this client's download."""
STAY_S = 15.0
"""For one of many clients. All members work through a large transaction in turn, and each move makes the next one scan
its tables for the client's monitors.
"""


class Stay:
    """How long a client that can use any member stays with a silent one."""

    def __init__(self) -> None:
        self._grace_until_s = 0.0

    def duration_s(self, session: Session) -> float:
        """Return the time to wait before the other members are queried."""
        return max(STAY_S if session.polls_index else 0.0, self._grace_until_s - time.monotonic())

    def note_move(self, lasted_s: float, silent_s: float) -> None:
        """Give the next member more time after a short session, or a download would stall one after the other."""
        if lasted_s - silent_s < EARLY_S:
            self._grace_until_s = time.monotonic() + min(2 * silent_s, MAX_GRACE_S)


async def watch_for_successor(
    session: Session,
    others: Sequence[Remote],
    tls: Tls | None,
    judge: Callable[[ServerDatabase], None],
    echo_s: float = ECHO_S,
    *,
    stay: Stay | None = None,
) -> None:
    """Abort the session if its server is unresponsive and another server is usable. Runs until then or cancelled."""
    began_s = time.monotonic()
    while not session.ended.done():
        await (
            _in_step(echo_s)
            if session.polls_index
            else asyncio.sleep(max(echo_s - session.connection.silent_s, ECHO_S))
        )
        is_due = session.polls_index or session.connection.silent_s >= echo_s
        if not is_due or await _is_alive(session, echo_s):
            continue
        # An election may be in progress, so keep querying for as long as this server stays unresponsive.
        silent_since_s = time.monotonic()
        # The queries of many clients at once would stall the election.
        wait_s = (stay.duration_s(session) if stay else 0) + (random.uniform(0, echo_s) if session.polls_index else 0)
        if wait_s and await _is_alive(session, wait_s):
            continue
        while session.connection.silent_s >= time.monotonic() - silent_since_s and not session.ended.done():
            queries = (_usable(remote, session.database, tls, judge, ASK_S * echo_s / ECHO_S) for remote in others)
            leaders = await asyncio.gather(*queries)
            if successor := next((remote for remote, leads in zip(others, leaders, strict=True) if leads), None):
                if stay:
                    stay.note_move(time.monotonic() - began_s, session.connection.silent_s)
                # Do not wait for late replies. Outstanding requests fail now with an unknown outcome.
                reason = f"no response for {session.connection.silent_s:.1f} s"
                session.abort(f"{reason}, and {successor.text} is available")
                return
            await asyncio.sleep(echo_s if session.polls_index else ASK_AGAIN_S)


async def _in_step(period_s: float) -> None:
    """Wait for the next multiple of a period on the wall clock, which all hosts share. The timer must be exact.

    A server polls all its connections whenever it wakes up, so requests that arrive together cost it far less.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(period_s - time.time() % period_s):
            await asyncio.Event().wait()


async def watch_for_move(session: Session, tls: Tls | None, judge: Callable[[ServerDatabase], None]) -> None:
    """Abort the session if its server is unresponsive and another server responds at the same address."""
    connection = session.connection
    while not session.ended.done():
        await asyncio.sleep(LOOK_S)
        if not connection.awaits_reply or await _is_alive(session, LATE_S):
            continue
        while connection.silent_s >= LATE_S and not session.ended.done():
            found = await _usable(connection.remote, session.database, tls, judge)
            # The same server answers a new connection while it still reads a large request on this one.
            if found is None or found.row_uuid == session.server.row_uuid:
                await asyncio.sleep(TURN_S)
            elif not await _is_alive(session, TURN_S):
                session.abort(
                    f"no response for {connection.silent_s:.1f} s, and the address has moved to another server"
                )


async def _is_alive(session: Session, within_s: float = ECHO_S) -> bool:
    try:
        await session.ping(within_s)
    except OvsdbError:
        return session.connection.silent_s < within_s
    return True


async def _usable(
    remote: Remote, database: str, tls: Tls | None, judge: Callable[[ServerDatabase], None], timeout_s: float = ASK_S
) -> ServerDatabase | None:
    with suppress(OvsdbError):
        for row in await probe_server(remote.text, tls=tls, timeout_s=timeout_s):
            if row.name == database:
                judge(row)
                return row
    return None
