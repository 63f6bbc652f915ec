"""Notices that a member's leader has died, and starts an election before the timer expires (ADR 0068).

`plan.raft.running` decides whether this member stands.
"""

import asyncio
import json
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import dataclass, replace

from ovenbird.central.raft.leader_probe import PROBE_S, SILENT_PROBES, accepts_connections, examine_leader
from ovenbird.central.raft.watchers import Report
from ovenbird.install.programs import version_in
from ovenbird.model.cluster import JOIN_PORT, Cluster, Database
from ovenbird.model.lenient_json import from_json
from ovenbird.model.reports.raft_status import LeaderOpinion, RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.ovsdb.connection import Connection, connections_to
from ovenbird.ovsdb.remotes import open_streams, parse_remote
from ovenbird.pki.api_request import request_json
from ovenbird.plan.raft.election_timer import is_waiting_for_leader
from ovenbird.plan.raft.quorum import majority
from ovenbird.plan.raft.running import LeaderInDoubt, SilentLeaderReplaced
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.system.keys import tls_of
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import async_attempts

ANSWER_S = SILENT_PROBES * PROBE_S + 1.0
GRACE_S = 0.05
"""How long further answers are awaited after those of a majority. They may show a member with a longer log."""
CONNECT_S, CONNECT_TIMEOUT_S = 1.0, 30.0
MAX_PAUSE_S = 5.0
"""Inquiries slow down to this interval. A firewall may drop the probes of a leader that works."""
ELECTION_S, ELECTION_POLL_S = 0.5, 0.025


def opinion_path(database: str) -> str:
    """Return the path at which a central host gives its opinion."""
    return f"/v1/databases/{database}/leader"


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlyElection:
    """One member's part."""

    cluster: Callable[[], Cluster]
    database: Database
    server: DaemonSupervisor
    status: Callable[[], Awaitable[RaftStatus]]
    latest: Callable[[], RaftStatus]
    """The last result of `status`, whoever has called it."""
    is_inconsistent: Callable[[RaftStatus], bool]

    async def watch_leader(self, report: Report) -> None:
        """Probe the leader until cancelled, and ask the other members when it does not accept a connection."""
        await first_of(self._probe_leader(report), self._stay_connected())

    async def _stay_connected(self) -> None:
        """Keep a connection to the leader's host for `examine_leader`. Usually, the agent has one anyway."""
        async with AsyncExitStack() as own:
            while True:
                await asyncio.sleep(CONNECT_S)
                status = self.latest()
                if status.is_leader or not status.is_serving:
                    continue
                host = parse_remote(status.leader_address).host
                remotes = map(parse_remote, self.cluster().central_remotes(self.database))
                if not connections_to(host) and (remote := next((one for one in remotes if one.host == host), None)):
                    await own.aclose()
                    with suppress(OvsdbError, OSError):
                        tls = tls_of(self.cluster())
                        opened = await Connection.open(remote, tls, probe_interval_ms=0, timeout_s=CONNECT_TIMEOUT_S)
                        own.push_async_callback(opened.close)

    async def _probe_leader(self, report: Report) -> None:
        answered_in, pause_s, next_s = 0, 0.0, 0.0
        while self.cluster().tls:  # the other hosts have no API without it
            await asyncio.sleep(PROBE_S)
            status = self.latest()
            if status.is_leader or not status.is_serving:
                continue
            if await accepts_connections(status.leader_address):
                answered_in, pause_s, next_s = status.term, 0.0, 0.0
            # If a firewall rejects all probes, one leader after the other would be deposed.
            elif answered_in == status.term and time.monotonic() >= next_s:
                with suppress(OvsdbError, OSError):
                    await self._inquire(status, report)
                next_s, pause_s = time.monotonic() + pause_s, min(2 * pause_s + PROBE_S, MAX_PAUSE_S)

    async def watch_restarts(self, report: Report) -> None:
        """Ask the other members after each start. They cannot tell that a leader has restarted as a follower."""
        while self.cluster().tls:
            await self.server.up.wait()
            if (running := self.server.running) is not None:
                await first_of(daemon.wait_for_exit(running), self._after_start(report))
                await daemon.wait_for_exit(running)
            await asyncio.sleep(ELECTION_POLL_S)  # the supervisor may not have noticed the exit yet

    async def _after_start(self, report: Report) -> None:
        pause_s = ELECTION_POLL_S
        while True:  # until the member has a leader, or its timer has expired
            with suppress(OvsdbError, OSError):  # it is still reading its file
                if not is_waiting_for_leader(status := await self.status()):
                    return
                if 1 + len(_connected(status)) >= majority(len(status.members)):
                    await self._inquire(status, report)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, MAX_PAUSE_S)

    async def _inquire(self, status: RaftStatus, report: Report) -> None:
        peers = {one.address for one in status.members} - {status.address, status.leader_address}
        questions = {asyncio.create_task(self._ask(peer)) for peer in peers}
        try:
            own = await examine_leader(self.status, self.is_inconsistent)
            if own.leader and not own.is_leader_dead:
                return
            version = version_in(await daemon.appctl(self.server.spec, "version"))
            connected = _connected(self.latest())
            seen = LeaderInDoubt(own=own, members=len(status.members), connected=connected, version=version)
            seen = seen if own.is_outdated else await _with_answers(seen, questions)
        finally:
            for question in questions:
                question.cancel()
        await report(replace(seen, is_paused=repair_pause.is_active))
        # Also after a refusal, the wait brings `latest` up to date, so that the new leader is probed at once.
        if own.is_leader_dead and await self._finds_successor(own) and own.is_silent:
            await report(SilentLeaderReplaced(address=parse_remote(own.leader).host, is_paused=repair_pause.is_active))

    async def _ask(self, raft_address: str) -> LeaderOpinion | None:
        """Return the opinion of another member. An error, as from version 0.2.0, is one about no cluster."""
        api = replace(parse_remote(raft_address), port=JOIN_PORT)
        with suppress(OvsdbError, OSError, ValueError):
            async with asyncio.timeout(ANSWER_S):
                streams = await open_streams(api, tls_of(self.cluster()))
                return from_json(LeaderOpinion, await request_json(streams, "GET", opinion_path(self.database.short)))
        return None

    async def _finds_successor(self, own: LeaderOpinion) -> bool:
        async for _ in async_attempts(ELECTION_S, ELECTION_POLL_S):
            if (status := await self.status()).is_serving and status.leader_address != own.leader:
                return True
        return False

    async def stand(self, own: LeaderOpinion) -> None:
        """Send the server the message with which a leader hands over. It is ignored if the term has changed.

        Raises `OvsdbError` or `OSError`.
        """
        request = {"cluster": own.cid, "to": self.latest().sid, "from": str(uuid.uuid4()), "term": own.term}
        async with asyncio.timeout(ANSWER_S):
            _, writer = await open_streams(parse_remote(own.address), tls_of(self.cluster()))
            with closing(writer):
                writer.write(json.dumps({"id": None, "method": "become_leader", "params": [request]}).encode())
                while (await self.status()).term == own.term:  # closing it earlier could discard the message
                    await asyncio.sleep(ELECTION_POLL_S)


def _connected(status: RaftStatus) -> frozenset[str]:
    return frozenset(one.address for one in status.members if one.is_connected and not one.is_self)


async def _with_answers(seen: LeaderInDoubt, questions: set[asyncio.Task[LeaderOpinion | None]]) -> LeaderInDoubt:
    """Add the answers as they arrive, without waiting for another host that is down."""
    while questions:
        timeout_s = GRACE_S if seen.has_majority else None
        answered, questions = await asyncio.wait(questions, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        if not answered:
            break
        seen = replace(seen, others=(*seen.others, *filter(None, (each.result() for each in answered))))
    return seen
