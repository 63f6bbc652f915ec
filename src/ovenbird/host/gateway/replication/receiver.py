"""Keeps the connections of other gateways' ports in this gateway's conntrack table.

It never removes an entry of a port that is active here. Replicas stay in the table when their sender fails.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import islice

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.conntrack import UNAVAILABLE
from ovenbird.host.gateway.replication.protocol import BROKEN, MAX_MESSAGE_BYTES, Channel, Result, Round, Update
from ovenbird.host.gateway.replication.table import MAX_ENTRIES, PortTable
from ovenbird.host.wire.conntrack_messages import commit, establish, flush
from ovenbird.host.wire.openflow import Message
from ovenbird.model.cluster import REPLICATION_PORT, Cluster, Host, Role
from ovenbird.ovsdb import Tls
from ovenbird.plan.host.conntrack_entries import Entry
from ovenbird.plan.host.replicated_entries import Changes, PortEntries, audited_changes, parse_line
from ovenbird.process import daemon

STREAM_ENDED = "replication.stream_ended"
AUDIT_S = 60.0
"""Interval between comparisons with the table, which find replicas that have expired or were flushed."""
UDP_REFRESH_S = 10.0
"""Both datapaths expire a UDP entry after 30 s."""
RECENT_S = 10.0
"""For this long after a port has moved, it may still come back, and its former gateway may send late additions."""
IDLE_S = 120.0
ENTRIES_PER_BATCH = 50
"""Between two batches, ovs-vswitchd forwards packets and installs the flows of a failover."""
MAX_LINES = max(MAX_ENTRIES.values())

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Replicas:
    """One port on one connection."""

    wanted: set[str] = field(default_factory=set)
    installed: set[str] = field(default_factory=set)
    place: object = None
    """The ovs-vswitchd process and the zones in which `installed` is known to be."""
    audit_due_s: float = -math.inf
    refreshed_s: float = field(default_factory=time.monotonic)
    was_standby_s: float = -math.inf
    is_moving: bool = False


class Receiver:
    """Serves the other gateways."""

    def __init__(self, cluster: Cluster, host: Host, tls: Tls, chassis: Chassis, table: PortTable) -> None:
        self._cluster = cluster
        self._host = host
        self._tls = tls
        self._chassis = chassis
        self._table = table
        self._peers = {each.address: each for each in cluster.hosts if Role.GATEWAY in each.roles and each != host}
        self._channels: dict[str, Channel] = {}
        self._writers: dict[str, str] = {}
        """Port -> the gateway whose replicas were installed last."""
        self._was_active_s: dict[str, float] = {}
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Listen until cancelled."""
        await self._chassis.settled.wait()
        async with asyncio.TaskGroup() as group:

            def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                group.create_task(self._serve(Channel(reader, writer)))

            server = await asyncio.start_server(serve, self._host.address, REPLICATION_PORT, limit=MAX_MESSAGE_BYTES)
            try:
                while True:
                    self._note_active_ports()
                    await asyncio.sleep(RECENT_S / 4)
            finally:
                server.close()

    def _note_active_ports(self) -> None:
        now_s = time.monotonic()
        recent = {name: at_s for name, at_s in self._was_active_s.items() if now_s - at_s < RECENT_S}
        self._was_active_s = recent | dict.fromkeys(filter(self._table.is_active, self._table.ports), now_s)
        self._writers = {name: peer for name, peer in self._writers.items() if name in self._table.ports}

    async def _serve(self, channel: Channel) -> None:
        peer = self._peers.get((channel.writer.get_extra_info("peername") or ("",))[0])
        try:
            if peer is not None:
                await channel.accept(self._cluster, self._tls, peer)
                if earlier := self._channels.get(peer.name):
                    earlier.close()
                self._channels[peer.name] = channel
                await self._receive(channel, peer.name)
        except BROKEN as error:
            level = logging.DEBUG if isinstance(error, EOFError | ConnectionError) else logging.INFO
            _log.log(level, STREAM_ENDED, extra={"peer": peer and peer.name, "error": str(error) or repr(error)})
        finally:
            channel.close()

    async def _receive(self, channel: Channel, peer: str) -> None:
        ports: dict[str, _Replicas] = {}
        while True:
            async with asyncio.timeout(IDLE_S):
                message = await channel.receive()
            if isinstance(message, Update):
                wanted = ports.setdefault(message.port, _Replicas()).wanted
                wanted.difference_update(message.remove)
                wanted.update(message.add)
                if sum(1 + len(each.wanted) for each in ports.values()) > 2 * MAX_LINES:
                    raise ValueError("too many entries")
            elif isinstance(message, Round):
                ports = {name: ports.get(name) or _Replicas() for name in message.ports}
                async with self._lock:
                    result = await self._apply(peer, ports, frozenset(message.moving))
                await channel.send(result)

    async def _apply(self, peer: str, ports: Mapping[str, _Replicas], moving: frozenset[str]) -> Result:
        problems: dict[str, str] = {}
        try:
            self._table.require_flows()
            self._note_active_ports()
            by_name = self._table.conntrack.zones()
            zones = {name: port.zones(by_name) for name in ports if (port := self._table.ports.get(name))}
            for name, each in ports.items():
                if name in moving and not each.is_moving:
                    each.audit_due_s = -math.inf
                each.is_moving = name in moving
            process = daemon.find(self._chassis.vswitchd_spec)
            due = [name for name, each in ports.items() if self._prepare(name, each, peer, (process, zones.get(name)))]
            dumped = await self._table.entries(due) if due else {}
            for name, each in ports.items():
                if zones.get(name):
                    await self._update(name, each, zones[name], dumped.get(name))
                else:
                    problems[name] = f"{self._host.name} is not in the router's HA chassis group"
        except UNAVAILABLE as error:
            problems = dict.fromkeys(ports, f"on {self._host.name}, {error or 'ovs-vswitchd does not respond'}")
            for each in ports.values():
                each.audit_due_s = -math.inf
        counts = {name: len(each.wanted & each.installed) for name, each in ports.items()}
        return Result(replicated=counts, problems=problems)

    def _prepare(self, name: str, replicas: _Replicas, peer: str, place: object) -> bool:
        """Forget what is no longer known about a port's replicas, and return whether its table must be read."""
        if place != replicas.place:
            replicas.installed, replicas.place, replicas.audit_due_s = set(), place, -math.inf
        if self._table.is_active(name):
            return False
        now_s = time.monotonic()
        # Real packets may have reached the entries, or another gateway has written its own.
        if self._was_active_s.get(name, -math.inf) > replicas.was_standby_s or self._writers.get(name) != peer:
            replicas.installed, replicas.audit_due_s = set(), -math.inf
        self._writers[name], replicas.was_standby_s = peer, now_s
        return now_s >= replicas.audit_due_s

    async def _update(
        self, name: str, replicas: _Replicas, zones: Mapping[int, int], table: PortEntries | None
    ) -> None:
        now_s, wanted = time.monotonic(), replicas.wanted
        if now_s - replicas.was_standby_s > RECENT_S and self._table.is_active(name):
            return  # both gateways are active
        if table is None:
            changes = Changes(remove=replicas.installed - wanted, add=wanted - replicas.installed)
        else:
            keeps_own = name in self._was_active_s and not replicas.is_moving
            changes = await asyncio.to_thread(audited_changes, wanted, replicas.installed, table, keeps_own=keeps_own)
            replicas.audit_due_s = now_s + (RECENT_S if keeps_own else AUDIT_S)

        def flushed(entry: Entry) -> list[Message]:
            return [] if self._table.is_active(name) else [flush(entry)]

        if changes.add or changes.replace:
            await self._table.conntrack.accept_any_sequence()
        await self._execute(changes.remove, zones, flushed)
        await self._execute(changes.replace, zones, lambda entry: flushed(entry) + establish(entry))
        await self._execute(changes.add, zones, establish)
        replicas.installed = set(wanted)
        if now_s - replicas.refreshed_s >= UDP_REFRESH_S:
            replicas.refreshed_s = now_s
            await self._execute([line for line in wanted if line[0] == "u"], zones, lambda entry: [commit(entry)])

    async def _execute(
        self, lines: Iterable[str], zones: Mapping[int, int], build: Callable[[Entry], list[Message]]
    ) -> None:
        """Send the messages of each line. They are built just before, because the port may have become active."""
        if not lines:
            return
        entries = (replace(each, zone=zones[each.zone]) for each in map(parse_line, lines) if each.zone in zones)
        async with self._table.conntrack.bridge() as bridge:
            while batch := list(islice(entries, ENTRIES_PER_BATCH)):
                self._table.require_flows()
                await bridge.execute([message for entry in batch for message in build(entry)])
