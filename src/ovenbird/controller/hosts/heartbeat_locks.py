"""Learns from OVSDB locks which compute hosts are alive, on every central host (ADR 0038).

It queues for the lock that each such agent holds on the leader. As long as it has to wait, the agent is connected. When
it gets a lock, it passes it on at once, so that the other central hosts learn the same.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from ovenbird.controller.store.marks import drop_mark, put_mark
from ovenbird.controller.store.store import Store
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.records.marks import HEARTBEAT_LOCKS_MARK
from ovenbird.model.reports.heartbeat import HELD, LARGE_CLUSTER, REPLY_S, WATCHED, is_silent, lock_name
from ovenbird.ovsdb import OvsdbError

CHECK_INTERVAL_S = 1.0
QUEUED_S = 0.9
"""A shorter wait may be one behind another central host."""
SILENT_SERVER_S = 3.0
"""A server that is silent for longer could not have reported a released lock."""
AT_ONCE = 4
"""Requests of one kind under way. The server takes one per pass, and the controller's writes wait behind them."""


class HeartbeatLocks:
    """Keeps `NodeRecord.locked_s` current."""

    def __init__(self, store: Store, is_leader: Callable[[], bool]) -> None:
        self._store = store
        self._is_leader = is_leader
        self._waits: dict[str, tuple[object, asyncio.Task[None]]] = {}
        """Host -> the session and the heartbeat after which it was last queued for."""
        self._queued_s: dict[str, float] = {}
        self._requesting, self._releasing = asyncio.Semaphore(AT_ONCE), asyncio.Semaphore(AT_ONCE)

    async def run(self) -> None:
        """Watch until cancelled."""
        self._waits.clear()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_mark())
            while True:
                self._check(group)
                await asyncio.sleep(CHECK_INTERVAL_S)

    def _check(self, group: asyncio.TaskGroup) -> None:
        session, nodes, now_s = self._store.client.session, self._store.state.nodes, time.monotonic()
        if session is None or not self._store.synced:
            return
        holders = {name: node for name, node in nodes.items() if node.facts.heartbeat_locks == HELD}
        for name in self._waits.keys() - holders.keys():
            self._waits.pop(name)[1].cancel()
        held, unchecked, reception = set[str](), set[str](), self._store.reception
        for name, node in holders.items():
            after, task = self._waits.get(name, (None, None))
            if task is None or (task.done() and after != (session, node.heartbeat_s)):
                self._waits[name] = ((session, node.heartbeat_s), group.create_task(self._queue(name)))
            elif now_s - self._queued_s.get(name, now_s) >= QUEUED_S and session.connection.silent_s < SILENT_SERVER_S:
                nodes[name] = replace(node, locked_s=now_s)
                held.add(name)
                continue
            if not self._waits[name][1].done() and not is_silent(reception.age_s(node.age_s(time.time()), now_s, name)):
                unchecked.add(name)
        self._store.reception = reception.checked_locks(now_s, held=frozenset(held), unchecked=frozenset(unchecked))

    async def _queue(self, name: str) -> None:
        """Wait until a host's lock is free or the connection ends."""
        lock, session = self._store.client.lock(lock_name(name), timeout_s=REPLY_S), self._store.client.session
        granted = None
        try:
            with suppress(OvsdbError):  # the session has ended
                async with self._requesting:
                    is_free = session is None or session.is_over or await lock.request()
                if session is not None and not is_free:
                    self._queued_s[name] = time.monotonic()
                    granted = asyncio.create_task(lock.acquire())
                    await asyncio.wait((granted, session.ended), return_when=asyncio.FIRST_COMPLETED)
                    del self._queued_s[name]
                async with self._releasing:
                    await lock.release()
        finally:
            self._queued_s.pop(name, None)
            if granted is not None:
                granted.cancel()
                await asyncio.gather(granted, return_exceptions=True)
            await lock.release()

    async def _keep_mark(self) -> None:
        store = self._store
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if not (self._is_leader() and store.synced):
                continue
            centrals = filter(None, (store.state.nodes.get(host.name) for host in store.cluster.centrals))
            watching = {node.facts.heartbeat_locks for node in centrals}
            is_allowed = len(store.cluster.hosts) >= LARGE_CLUSTER and watching == {WATCHED}
            with suppress(OvenbirdError):  # the next check retries
                if is_allowed and HEARTBEAT_LOCKS_MARK not in store.state.marks:
                    await store.write(lambda: put_mark(store.state, HEARTBEAT_LOCKS_MARK, "on", "heartbeat locks"))
                elif not is_allowed and HEARTBEAT_LOCKS_MARK in store.state.marks:
                    await store.write(lambda: drop_mark(store.state, HEARTBEAT_LOCKS_MARK, "heartbeat locks"))
