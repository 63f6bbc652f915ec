"""Receives the replicas of other gateways, and makes this gateway's conntrack table equal to them.

It never removes an entry of a port that is active here. Replicas stay in the table when their sender fails.
"""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Protocol

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.kernel import enable_events
from ovenbird.host.conntrack.table import UNAVAILABLE, Table
from ovenbird.host.conntrack.userspace import UserspaceConntrack
from ovenbird.host.replication.table import PortTable
from ovenbird.host.wire.replication_protocol import (
    BROKEN,
    MAX_MESSAGE_BYTES,
    Channel,
    FlowRequest,
    Message,
    Result,
    Round,
    Update,
)
from ovenbird.model.cluster import REPLICATION_PORT, Cluster, Host, Role
from ovenbird.ovsdb import Tls
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.conntrack.entries import Entry, Phase
from ovenbird.plan.replication.entries import MIN_AUDIT_S, Selection, audit_interval_s, parse_line
from ovenbird.plan.replication.replicas import Audit, Replicas
from ovenbird.process.daemons import daemon
from ovenbird.process.tasks import batches, run_steps

_log = logging.getLogger(__name__)

RECENT_S = 10.0
"""For this long after a port has moved, it may still come back, and its former gateway may send late additions."""
UDP_MARGIN_S = 120
"""A UDP replica lasts this much longer than the interval of its renewals."""
MAX_LINES = 8_000_000
BATCH = 100
"""Between two batches, the agent and ovs-vswitchd do other work, and the port may become active."""


class Ports(Protocol):
    """What a gateway knows about gateway ports. The methods may raise Unavailable."""

    def is_active(self, name: str) -> bool:
        """Whether a port is active here."""

    def require_flows(self) -> None:
        """Raise if `is_active` cannot be trusted."""

    def select(self, names: Collection[str]) -> Selection:
        """Return the selection of the known ports among these."""


@dataclass(slots=True)
class History:
    """What the installers of all senders share."""

    writers: dict[str, str] = field(default_factory=dict)
    """Port -> the gateway whose replicas were installed last."""
    was_active_s: dict[str, float] = field(default_factory=dict)
    """The ports that were active here within `RECENT_S`."""


@dataclass(slots=True)
class _Port:
    replicas: Replicas = field(default_factory=Replicas)
    place: object = None
    """The zones and the datapath in which its replicas are known to be."""
    audit_due_s: float = -math.inf
    was_standby_s: float = -math.inf
    is_moving: bool = False
    rejection: str = ""


class Installer:
    """Lasts as long as the connection to the sender."""

    def __init__(self, table: Table, ports: Ports, history: History, *, own: str, peer: str) -> None:
        self._table = table
        self._known = ports
        self._history = history
        self._own = own
        self._peer = peer
        self._ports: dict[str, _Port] = {}
        self._lines = 0
        self._audited_s, self._audit_due_s = -math.inf, time.monotonic() + MIN_AUDIT_S
        self._renewal_s = table.renewal_s(MIN_AUDIT_S)
        self._renewed_s = time.monotonic()

    def update(self, message: Update) -> None:
        """Note changes for the next round. Raises ValueError if there are too many lines."""
        self._lines += 1 + len(message.add)
        if self._lines > MAX_LINES:
            raise ValueError("too many entries")
        self._ports.setdefault(message.port, _Port()).replicas.update(message.add, message.remove)

    async def apply(self, message: Round, datapath: object) -> Result:
        """Change the table. A different `datapath` has lost its entries. Raises ValueError for an invalid line."""
        self._ports = ports = {name: self._ports.get(name) or _Port() for name in message.ports}
        self._lines = sum(1 + len(each.replicas.wanted) for each in ports.values())
        try:
            self._known.require_flows()
            zones = {name: own for name, own in self._known.select(ports).zones_of.items() if own}
            for name, own in zones.items():
                self._prepare(name, (datapath, own), is_moving=name in message.moving)
            problems = await self._synchronize(zones)
            problems |= dict.fromkeys(ports.keys() - zones, f"{self._own} is not in the router's HA chassis group")
        except UNAVAILABLE as error:
            problems = dict.fromkeys(ports, self._problem(error))
            for each in ports.values():
                each.audit_due_s = -math.inf
        return Result(replicated={name: each.replicas.installed for name, each in ports.items()}, problems=problems)

    def _prepare(self, name: str, place: object, *, is_moving: bool) -> None:
        """Forget what is no longer known about a port's replicas."""
        port, is_trusted = self._ports[name], self._ports[name].place in (None, place)
        if is_moving and not port.is_moving:
            port.audit_due_s = -math.inf
        port.place, port.is_moving = place, is_moving
        if not self._known.is_active(name):
            # Real packets may have reached the entries, or another gateway has written its own.
            is_trusted &= self._history.was_active_s.get(name, -math.inf) <= port.was_standby_s
            is_trusted &= self._history.writers.get(name) == self._peer
            self._history.writers[name], port.was_standby_s = self._peer, time.monotonic()
        if not is_trusted:
            port.replicas.distrust()
            port.audit_due_s = -math.inf

    async def _synchronize(self, zones: Mapping[str, Mapping[int, int]]) -> dict[str, str]:
        """Return the problem of each port that has one. Removals go ahead even if the table is too large to be read."""
        for name, own in zones.items():
            await self._remove(name, own)
        count, now_s = await self._table.count(), time.monotonic()
        standby = [name for name in zones if not self._known.is_active(name)]
        was_flushed = count < sum(self._ports[name].replicas.installed for name in standby)
        if now_s >= self._audit_due_s or (was_flushed and now_s - self._audited_s >= RECENT_S):
            self._audited_s, self._audit_due_s = now_s, now_s + audit_interval_s(count)
            await self._audit(standby)
        else:
            await self._audit([name for name in standby if now_s >= self._ports[name].audit_due_s])
        if now_s - self._renewed_s >= self._renewal_s:
            self._renewed_s, self._renewal_s = now_s, self._table.renewal_s(audit_interval_s(count))
            for name in standby:
                await self._renew(name, zones[name])
        return await self._install(zones)

    async def _install(self, zones: Mapping[str, Mapping[int, int]]) -> dict[str, str]:
        problems, created = {}, {}
        for name, own in zones.items():
            await self._remove(name, own)
            if self._ports[name].is_moving and self._ports[name].replicas.missing:
                created[name] = own
            if problem := await self._add(name, own):
                problems[name] = self._problem(problem)
        if isinstance(self._table, UserspaceConntrack):
            await self._remove_altered({name: own for name, own in created.items() if self._is_standby(name)})
        return problems

    async def _remove_altered(self, zones: Mapping[str, Mapping[int, int]]) -> None:
        """Give up the new replicas that have got another source port, which is worse than having none.

        Open vSwitch 3.1.0 does that while it has not swept an expired entry with the same ports.
        """
        await self._audit(zones)
        for name, own in zones.items():
            port = self._ports[name]
            has_altered = bool(port.replicas.obsolete)
            await self._remove(name, own)
            for line in port.replicas.missing if has_altered else ():
                port.replicas.missing.pop(line)
                port.replicas.failed[line], port.rejection = True, "an expired entry has the same ports"

    async def _audit(self, names: Collection[str]) -> None:
        """Find the replicas that have expired or were flushed, and the entries that should not exist."""
        if not names:
            return
        await self._table.require_replicable()
        selection, audits = self._known.select(names), {}
        keeping = {name for name in names if name in self._history.was_active_s and not self._ports[name].is_moving}
        for name in selection.zones_of:
            audits[name] = Audit(self._ports[name].replicas, keeps_own=name in keeping)
            await run_steps(audits[name].prepare())
        async with aclosing(self._table.entries(selection.zones)) as parts:
            async for part in parts:
                for entry in part:
                    if placed := selection.place(entry):
                        audits[placed[0]].see(placed[1], is_established=entry.phase is Phase.ESTABLISHED)
        for name, audit in audits.items():
            await run_steps(audit.conclude())
            self._ports[name].audit_due_s = time.monotonic() + RECENT_S if name in keeping else math.inf

    async def _remove(self, name: str, zones: Mapping[int, int]) -> None:
        obsolete = self._ports[name].replicas.obsolete
        async for lines in batches(obsolete, BATCH):
            if self._is_standby(name):
                await self._table.delete(_entries(lines, zones))
            for line in lines:
                obsolete.pop(line)

    async def _add(self, name: str, zones: Mapping[int, int]) -> str:
        """Create a port's missing replicas as far as the table has room, and return why some are left."""
        port, replicas = self._ports[name], self._ports[name].replicas
        if replicas.missing and (self._is_standby(name) or time.monotonic() - port.was_standby_s <= RECENT_S):
            room, why = await self._table.room()
            async for batch in batches(replicas.missing.items(), BATCH):
                lines = [line for line, exists in batch if exists or (room := room - 1) >= 0]
                await self._create(name, lines, zones)
                if len(lines) < len(batch):
                    return why
        return port.rejection if replicas.failed else ""

    async def _create(self, name: str, lines: list[str], zones: Mapping[int, int]) -> None:
        port, entries, is_standby = self._ports[name], _entries(lines, zones), self._is_standby(name)
        if not entries:
            return
        if is_standby:
            await self._table.delete(
                [one for one, line in zip(entries, lines, strict=True) if port.replicas.missing.get(line)]
            )
        errors = await self._table.create(entries, udp_timeout_s=self._udp_timeout_s(), evicts=is_standby)
        for line in lines:
            port.replicas.missing.pop(line)
        for at, why in errors.items():
            port.replicas.failed[lines[at]], port.rejection = True, why

    async def _renew(self, name: str, zones: Mapping[int, int]) -> None:
        replicas, udp = self._ports[name].replicas, list[str]()
        async for lines in batches(replicas.wanted, BATCH):
            udp += (
                line
                for line in lines
                if line[0] == "u" and line not in replicas.missing and line not in replicas.failed
            )
            if len(udp) >= BATCH:
                await self._table.renew(_entries(udp, zones), self._udp_timeout_s())
                udp = []
        await self._table.renew(_entries(udp, zones), self._udp_timeout_s())

    def _udp_timeout_s(self) -> int:
        return round(self._renewal_s) + UDP_MARGIN_S

    def _is_standby(self, name: str) -> bool:
        self._known.require_flows()
        return not self._known.is_active(name)

    def _problem(self, error: object) -> str:
        return f"on {self._own}, {str(error) or 'ovs-vswitchd does not respond'}"


def _entries(lines: Iterable[str], zones: Mapping[int, int]) -> list[Entry]:
    return [parse_line(line, zones) for line in lines]


STREAM_ENDED = "replication.stream_ended"
IDLE_S = 120.0


class Receiver:
    """Serves the other gateways."""

    def __init__(self, cluster: Cluster, host: Host, tls: Tls, chassis: Chassis, table: PortTable) -> None:
        self.give_flows: Callable[[Channel, FlowRequest], Awaitable[None]] | None = None
        """Answers a standby that prepares a takeover."""
        self._cluster = cluster
        self._host = host
        self._tls = tls
        self._chassis = chassis
        self._table = table
        self._peers = {each.address: each for each in cluster.hosts if Role.GATEWAY in each.roles and each != host}
        self._channels: dict[str, Channel] = {}
        self._history = History()
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Listen until cancelled."""
        await self._chassis.settled.wait()
        if self._chassis.datapath is Datapath.SYSTEM and self._cluster.replicates_connections:
            with suppress(*UNAVAILABLE):  # the sender reports it, once a port is active here
                enable_events()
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
        now_s, history = time.monotonic(), self._history
        recent = {name: at_s for name, at_s in history.was_active_s.items() if now_s - at_s < RECENT_S}
        history.was_active_s = recent | dict.fromkeys(filter(self._table.is_active, self._table.ports), now_s)
        history.writers = {name: peer for name, peer in history.writers.items() if name in self._table.ports}

    async def _serve(self, channel: Channel) -> None:
        peer = self._peers.get((channel.writer.get_extra_info("peername") or ("",))[0])
        try:
            if peer is not None:
                await channel.accept(self._cluster, self._tls, peer)
                async with asyncio.timeout(IDLE_S):
                    first = await channel.receive()
                if not isinstance(first, FlowRequest):
                    if self._cluster.replicates_connections:
                        await self._receive(channel, peer.name, first)
                elif self.give_flows is not None:
                    with suppress(*UNAVAILABLE):  # the standby asks again
                        await self.give_flows(channel, first)
        except BROKEN as error:
            level = logging.DEBUG if isinstance(error, EOFError | ConnectionError) else logging.INFO
            _log.log(level, STREAM_ENDED, extra={"peer": peer and peer.name, "error": str(error) or repr(error)})
        finally:
            channel.close()

    async def _receive(self, channel: Channel, peer: str, message: Message) -> None:
        if earlier := self._channels.get(peer):
            earlier.close()
        self._channels[peer] = channel
        installer = Installer(self._table.conntrack.table, self._table, self._history, own=self._host.name, peer=peer)
        is_kernel = self._chassis.datapath is Datapath.SYSTEM
        while True:
            if isinstance(message, Update):
                installer.update(message)
                await asyncio.sleep(0)  # reading buffered messages does not yield
            elif isinstance(message, Round):
                async with self._lock:
                    self._note_active_ports()
                    # The kernel's table outlives ovs-vswitchd.
                    result = await installer.apply(message, is_kernel or daemon.find(self._chassis.vswitchd_spec))
                await channel.send(result)
            async with asyncio.timeout(IDLE_S):
                message = await channel.receive()
