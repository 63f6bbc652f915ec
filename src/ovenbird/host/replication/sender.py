"""Decides which of this gateway's ports are replicated to which gateways, reads their entries, and reports.

A port goes to the target of a planned move, and with continuous replication also to its first standby.
"""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import UNAVAILABLE
from ovenbird.host.conntrack.userspace import SMALL_TABLE
from ovenbird.host.replication.follower import TICK_S, Follower
from ovenbird.host.replication.peer import Peer, Snapshot
from ovenbird.host.replication.table import PortTable
from ovenbird.host.wire.replication_protocol import connect
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.records.marks import CONNECTION_COPY_MARK
from ovenbird.model.reports.replication import CopyRequest, PortReplication, ReplicationReport, read_requests
from ovenbird.ovsdb import Tls
from ovenbird.plan.replication.pacing import MOVING, STEADY
from ovenbird.process.waiting import wait_event

REQUEST_S = 120.0
"""A request ends after this time even if its controller has failed."""
LINGER_S = 8.0
"""The controller withdraws a request when the move begins. Replication continues while the move lasts."""
AFTER_LEAVING_S = 2.0
"""A port that has left is replicated a little longer, for the connections that were opened in its last moments."""
COUNTS_S = 5.0
"""Counts and lags enter the host report at most this often, because each change is a database write."""
INCOMPLETE_S = 600.0

Route = tuple[str, str]
"""A port, and the gateway that receives its entries."""
Marks = Callable[[], AsyncIterator[Mapping[str, str]]]
"""Yields this host's marks and requests by key, after each change."""


class Sender:
    """Replicates the ports that are active on this gateway."""

    def __init__(
        self, cluster: Cluster, host: Host, tls: Tls, chassis: Chassis, table: PortTable, marks: Marks
    ) -> None:
        self._name = host.name
        self._is_continuous = cluster.connection_replication == "continuous"
        self._chassis = chassis
        self._table = table
        self._follower = Follower(table.conntrack.table, table.is_active)
        self._marks = marks
        self._peers = {
            each.name: Peer(each.name, partial(connect, cluster, tls, host, each), table.is_active, self._answer)
            for each in cluster.hosts
            if Role.GATEWAY in each.roles and each != host
        }
        self._requested: frozenset[CopyRequest] = frozenset()
        self._requests: dict[CopyRequest, float] = {}
        """The requests in force, and when each ends."""
        self._routes: dict[Route, float] = {}
        """The routes in use, and when their port was last active here."""
        self._copied: frozenset[str] = frozenset()
        self._incomplete: dict[str, tuple[float, PortReplication]] = {}
        self._problem = ""
        self._woken = asyncio.Event()
        self._reported: tuple[float, Mapping[str, PortReplication]] = (-math.inf, {})

    def is_awaited(self) -> bool:
        """Whether a planned move is waiting for this gateway's copy."""
        return any(each.key not in self._copied for each in self._requested & self._requests.keys())

    def report(self) -> ReplicationReport:
        """Return this section of the host report."""
        now_s, (reported_s, ports) = time.monotonic(), self._reported
        states = ((port, peer.state(port)) for peer in self._peers.values() for port in peer.latest.ports)
        current = {port: state for port, state in states if state.connections and self._table.is_active(port)}
        if now_s - reported_s >= COUNTS_S:
            self._reported = (now_s, ports := current)
        self._incomplete = {port: each for port, each in self._incomplete.items() if now_s - each[0] < INCOMPLETE_S}
        return ReplicationReport(
            copied=tuple(sorted(self._copied)),
            ports=ports,
            incomplete_moves={
                port: state for port, (_, state) in self._incomplete.items() if port in self._table.ports
            },
            problem=self._problem,
        )

    async def run(self) -> None:
        """Replicate until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_requests())
            for peer in self._peers.values():
                group.create_task(peer.run())
            with closing(self._follower):
                while True:
                    self._woken.clear()
                    began_s = time.monotonic()
                    await self._replicate()
                    await self._rest(time.monotonic() - began_s)

    async def _rest(self, took_s: float) -> None:
        """Wait until the ports are due to be selected again. Meanwhile, pass on what the events show."""
        pace = MOVING if self._requests else STEADY
        if not self._follower.has_events or self._problem:
            is_idle = not (self._is_continuous or self._requests or self._routes)
            is_small = pace.is_slow(took_s) and await self._has_small_table()
            await self._is_woken(None if is_idle else pace.rest_s(took_s, is_small_table=is_small))
            return
        until_s = time.monotonic() + pace.interval_s
        with suppress(*UNAVAILABLE):  # the next refresh reports it
            while time.monotonic() < until_s and not await self._is_woken(TICK_S):
                taken_s = min(time.monotonic(), self._follower.lost_s)
                if await self._follower.follow():
                    for peer in self._peers.values():
                        peer.offer(replace(peer.latest, taken_s=taken_s))

    async def _has_small_table(self) -> bool:
        try:
            return await self._table.conntrack.table.count() <= SMALL_TABLE
        except UNAVAILABLE:
            return False

    async def _is_woken(self, timeout_s: float | None) -> bool:
        await wait_event(self._woken, timeout_s)
        return self._woken.is_set()

    async def _watch_requests(self) -> None:
        async for values in self._marks():
            found = read_requests(values.get(CONNECTION_COPY_MARK, ""))
            before, now_s = self._requested, time.monotonic()
            self._requested = frozenset(each for each in found if each.source == self._name)
            for each in (before - self._requested) & self._requests.keys():
                self._requests[each] = now_s + LINGER_S
            for each in self._requested - before:
                self._requests[each] = now_s + REQUEST_S
                self._woken.set()

    def _answer(self, keys: frozenset[str]) -> None:
        before = self._copied
        self._copied = (before | keys) & {each.key for each in self._requests}
        if self._copied - before:
            self._chassis.news.set()

    async def _replicate(self) -> None:
        """Select the ports, bring their connections up to date, and give each peer its part."""
        taken_s = time.monotonic()
        self._follow_routes(taken_s)
        requests = tuple(self._requests)
        self._answer(frozenset(each.key for each in requests if each.target not in self._peers))
        try:
            selection = self._table.select({port for port, _ in self._routes})
            await self._follower.refresh(selection, is_urgent=self.is_awaited())
        except UNAVAILABLE as error:
            self._problem = str(error) or "ovs-vswitchd does not respond"
            self._answer(frozenset(each.key for each in requests))
            return
        self._problem, taken_s = "", min(taken_s, self._follower.lost_s)
        for name, peer in self._peers.items():
            ports = {port: each for port, each in self._follower.ports.items() if (port, name) in self._routes}
            own = [each for each in requests if each.target == name]
            moving, keys = frozenset(each.port for each in own), frozenset(each.key for each in own)
            peer.offer(Snapshot(taken_s=taken_s, ports=ports, moving=moving, keys=keys))

    def _follow_routes(self, now_s: float) -> None:
        moving = {(each.port, each.target) for each in self._requests if each.target in self._peers}
        routes = dict.fromkeys((route for route in moving | self._standbys() if self._table.is_active(route[0])), now_s)
        for route, active_s in self._routes.items():
            if not self._table.is_active(route[0]):
                if now_s - active_s < AFTER_LEAVING_S + (0 if route in moving else STEADY.interval_s):
                    routes[route] = active_s
                elif route in moving:
                    self._note_move(*route)
        self._routes = routes
        self._requests = {each: until_s for each, until_s in self._requests.items() if now_s < until_s}

    def _standbys(self) -> set[Route]:
        if not self._is_continuous:
            return set()
        down = {each.chassis for each in self._chassis.bfd_sessions() if each.is_up is False}
        routes = ((name, port.first_standby(self._name, down)) for name, port in self._table.ports.items())
        return {route for route in routes if route[1] in self._peers}

    def _note_move(self, port: str, target: str) -> None:
        """Remember a planned move whose target did not get all connections."""
        self._incomplete.pop(port, None)
        peer = self._peers[target]
        state = peer.state(port) if port in peer.latest.ports else PortReplication(standby=target)
        if self._problem or state.replicated < state.connections:
            why = self._problem or state.problem or "the copy did not finish in time"
            self._incomplete[port] = (time.monotonic(), replace(state, lag_s=None, problem=why))
