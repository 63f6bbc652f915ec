"""Accepts the connections of other gateways, and has their replicas installed."""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.kernel import enable_events
from ovenbird.host.conntrack.table import UNAVAILABLE
from ovenbird.host.replication.installer import RECENT_S, History, Installer
from ovenbird.host.replication.table import PortTable
from ovenbird.host.wire.replication_protocol import BROKEN, MAX_MESSAGE_BYTES, Channel, Round, Update
from ovenbird.model.cluster import REPLICATION_PORT, Cluster, Host, Role
from ovenbird.ovsdb import Tls
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.daemons import daemon

STREAM_ENDED = "replication.stream_ended"
IDLE_S = 120.0

_log = logging.getLogger(__name__)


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
        self._history = History()
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Listen until cancelled."""
        await self._chassis.settled.wait()
        if self._chassis.datapath is Datapath.SYSTEM:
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
        installer = Installer(self._table.conntrack.table, self._table, self._history, own=self._host.name, peer=peer)
        is_kernel = self._chassis.datapath is Datapath.SYSTEM
        while True:
            async with asyncio.timeout(IDLE_S):
                message = await channel.receive()
            if isinstance(message, Update):
                installer.update(message)
                await asyncio.sleep(0)  # reading buffered messages does not yield
            elif isinstance(message, Round):
                async with self._lock:
                    self._note_active_ports()
                    # The kernel's table outlives ovs-vswitchd.
                    result = await installer.apply(message, is_kernel or daemon.find(self._chassis.vswitchd_spec))
                await channel.send(result)
