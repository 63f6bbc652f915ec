"""Marks load balancer targets offline if no host can probe them because the port is unbound or its host is dead."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping

from ovenbird.controller.events import TARGETS_LOST, Events
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.ovsdb import OvsdbError, Transaction

CHECK_INTERVAL_S = 0.5
WRITE_S = 5.0


class DeadTargets:
    """Runs until cancelled, and acts only while this process is the active controller."""

    def __init__(
        self,
        sb: SbWatch,
        events: Events,
        *,
        is_leader: Callable[[], bool],
        dead: Callable[[], Mapping[str, str]],
        bound: Callable[[], Mapping[str, str] | None],
        is_declared: Callable[[str], bool],
    ) -> None:
        """Set up the task.

        `dead` returns the hosts that forward no packets, with the evidence. `bound` returns the host of each port, or
        None if that is unknown.
        """
        self._sb = sb
        self._events = events
        self._is_leader = is_leader
        self._dead = dead
        self._bound = bound
        self._is_declared = is_declared
        self._marked: dict[str, str] = {}
        """Row -> dead host for which it was set offline. Done only once, because a host that is up would revert it."""

    async def run(self) -> None:
        """Check periodically, and at once when a target is added."""
        rows = self._sb.replica.table
        while True:
            known = set(rows("Service_Monitor"))
            if known and self._is_leader() and (hosts := self._bound()) is not None:
                with contextlib.suppress(OvsdbError):  # the next round retries
                    await self._mark_offline(hosts, self._dead())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_INTERVAL_S):
                    while rows("Service_Monitor").keys() <= known:
                        await self._sb.changing.next_change()

    async def _mark_offline(self, hosts: Mapping[str, str], dead: Mapping[str, str]) -> None:
        self._marked = {uuid: host for uuid, host in self._marked.items() if host in dead}
        used = {uuid: one.port for uuid, one in self._sb.service_monitors().items() if one.is_online is not False}
        unbound = [uuid for uuid, port in used.items() if port not in hosts and self._is_declared(port)]
        lost = {
            uuid: hosts[port]
            for uuid, port in used.items()
            if hosts.get(port) in dead and self._marked.get(uuid) != hosts[port]
        }
        if not unbound and not lost:
            return
        txn = Transaction("load balancer targets that no host can probe")
        for uuid in (*unbound, *lost):
            txn.update("Service_Monitor", {"status": "offline"}, where=[("_uuid", "==", uuid)])
        await self._sb.client.transact(txn, timeout_s=WRITE_S)
        self._marked |= lost
        for host in sorted(set(lost.values())):
            ports = sorted({used[uuid] for uuid, there in lost.items() if there == host})
            self._events.emit(TARGETS_LOST, host=host, ports=ports, why=dead[host])
