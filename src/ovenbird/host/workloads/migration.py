"""Live migration (ADR 0042): copies a port's conntrack entries, and restores what OVN leaves out at the destination.

Without them, security groups drop the packets of connections that the guest has opened, and load balancers choose new
targets. The destination asks the source for the port's zone repeatedly, and for a last time when the guest has arrived.
"""

import asyncio
import logging
import math
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing, closing, suppress
from dataclasses import dataclass, field

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import BATCH, UNAVAILABLE, Conntrack
from ovenbird.host.openflow.connection import CONTROLLER, PACKET_OUT, packet_out
from ovenbird.host.switch.megaflows import purge_stale_megaflows
from ovenbird.host.wire.arp_probe import Target, request
from ovenbird.host.wire.replication_protocol import BROKEN, MAX_MESSAGE_BYTES, Channel, Result, Round, Update, connect
from ovenbird.model.cluster import MIGRATION_PORT, Host, Role
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.objects.kinds import Key
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.ovsdb.remotes import describe
from ovenbird.ovsdb.schema import ZERO_UUID
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.conntrack.entries import UDP, Entry
from ovenbird.plan.conntrack.migration import (
    ZONE,
    Migration,
    is_copied,
    migration_of,
    released_virtual_ips,
    requested_chassis,
)
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.plan.replication.entries import line_of, parse_line
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.system.keys import tls_of
from ovenbird.process.tasks import batches
from ovenbird.process.waiting import async_attempts

_log = logging.getLogger(__name__)

CLAIM_S = 60.0
DELAYS_S = (0.05, 2.0)
"""The second is for an ovn-controller whose SB member is behind the agent's."""
_PROBER = bytes.fromhex("026f76656e07")


async def complete_arrival(port: str, chassis: Chassis, conntrack: Conntrack, southbound: Client) -> None:
    """Wait until the port has only a main chassis, then restore its flows and its virtual IPs."""
    tables, where = {"Port_Binding": ("chassis", "additional_chassis")}, [("logical_port", "==", port)]
    with suppress(*UNAVAILABLE):
        async with Replica(southbound, tables, where={"Port_Binding": where}) as own:
            await own.wait_until(_is_claimed, timeout_s=CLAIM_S)
        for delay_s in DELAYS_S:
            # OVN 23.03.1 omits the flows that need a resident port if it claims the port during another transaction.
            await repairs.recompute(chassis.controller_spec, delay_s)
            await _probe_virtual_ips(port, chassis, conntrack, southbound)
            await purge_stale_megaflows(chassis.vswitchd_spec, chassis.datapath)


def _is_claimed(replica: Replica) -> bool:
    return any(row["chassis"] and not row["additional_chassis"] for row in replica.table("Port_Binding").values())


async def _probe_virtual_ips(port: str, chassis: Chassis, conntrack: Conntrack, southbound: Client) -> None:
    """Ask the guest for the virtual IPs that its old host has released. OVN binds those that it answers for."""
    txn = Transaction()
    txn.select("Port_Binding", where=[("type", "==", "virtual")], columns=["options", "virtual_parent"])
    addresses = released_virtual_ips((await southbound.transact(txn)).rows(0), port)
    if number := chassis.ports.number(chassis.ports.workloads().get(port, "")):
        frames = (request(Target(address), _PROBER) for address in addresses)
        await conntrack.send([(PACKET_OUT, packet_out(CONTROLLER, frame, number)) for frame in frames])


COPIED, NOT_COPIED = "migration.connections_copied", "migration.connections_not_copied"
INTERVAL_S, REST_FACTOR = 0.5, 4
"""After a copy, rest this many times as long as it took."""
POLL_S = 0.05
COPY_S = 60.0
LOOKUP_S = 0.5
LINGER_S = 10.0
"""The source still answers for this long after a migration, for the last copy."""
UDP_TIMEOUT_S, RENEWAL_S = 120, 10.0
REPORT_AFTER_S, REPORT_S = 2.0, 600.0
"""A failure is reported once it has lasted, or the guest has arrived, and then for this long."""
MAX_PROBLEM = 200
_TABLES = {
    "Chassis": ("name",),
    "Port_Binding": (
        "logical_port",
        "options",
        "additional_chassis",
        "requested_chassis",
        "requested_additional_chassis",
    ),
}


def _where(chassis: str, uuid: str = ZERO_UUID, peers: Collection[str] = ()) -> dict[str, list[Condition]]:
    """Return the monitor conditions for a chassis, the ports requested on it, and their other chassis."""
    return {
        "Chassis": [("name", "==", chassis), *(("_uuid", "==", each) for each in sorted(peers))],
        "Port_Binding": [("requested_chassis", "==", uuid), ("requested_additional_chassis", "includes", {uuid})],
    }


@dataclass(slots=True)
class _Copy:
    """What the destination has received for one port."""

    installed: set[str] = field(default_factory=set)
    closed: set[str] = field(default_factory=set)
    """Missing from the previous copy. One copy is no evidence: the source flushes the zone when the guest leaves."""
    renewed_s: float = field(default_factory=time.monotonic)
    has_any: bool = False


class MigrationCopier:
    """One host's part in all migrations, as their source or their destination."""

    def __init__(self, host: str, chassis: Chassis, layout: Layout, southbound: Client, client: Client) -> None:
        self._host = host
        self._client = client
        self._chassis = chassis
        self._conntrack = Conntrack(chassis, layout)
        self._southbound = southbound
        self._migrations: Mapping[str, Migration] = {}
        self._readers: dict[tuple[str, str], float] = {}
        """(port, destination) -> until when this host answers."""
        self._problems: dict[str, tuple[float, str]] = {}

    def problems(self) -> dict[str, str]:
        """Return why the connections of ports that migrate here, or recently did, were not copied."""
        self._problems = {port: one for port, one in self._problems.items() if time.monotonic() - one[0] < REPORT_S}
        return {port: why for port, (_, why) in self._problems.items()}

    async def run(self) -> None:
        """Follow this host's migrations in SB until cancelled."""
        await self._chassis.settled.wait()
        serving: asyncio.Task[None] | None = None
        copying: dict[str, asyncio.Task[None]] = {}
        name = self._chassis.name
        async with Replica(self._southbound, _TABLES, where=_where(name)) as replica, asyncio.TaskGroup() as group:
            async for _ in replica.changes():
                own = next((uuid for uuid, row in replica.table("Chassis").items() if row["name"] == name), ZERO_UUID)
                peers = {uuid for row in replica.table("Port_Binding").values() for uuid in requested_chassis(row)}
                replica.set_where(_where(name, own, peers))
                incoming = {port for port, each in self._migrations.items() if each.destination == self._host}
                self._follow(replica)
                for port in (incoming - self._migrations.keys()) & self._chassis.ports.workloads().keys():
                    group.create_task(complete_arrival(port, self._chassis, self._conntrack, self._southbound))
                if self._readers and (serving is None or serving.done()):
                    serving = group.create_task(self._listen())
                for port in [port for port, task in copying.items() if task.done() and not self._has_arrived(port)]:
                    del copying[port]
                for port, each in self._migrations.items():
                    if each.destination == self._host and each.has_begun and port not in copying:
                        copying[port] = group.create_task(self._copy_until_arrival(port, each.source))

    def _follow(self, replica: Replica) -> None:
        names, now_s = self._chassis.cluster.chassis_names, time.monotonic()
        chassis = {uuid: row["name"] for uuid, row in replica.table("Chassis").items()}
        self._migrations = {
            row["logical_port"]: found
            for row in replica.table("Port_Binding").values()
            if (found := migration_of(row, chassis, names))
        }
        self._readers = {key: min(end_s, now_s + LINGER_S) for key, end_s in self._readers.items() if end_s > now_s}
        self._readers |= {
            (port, each.destination): math.inf for port, each in self._migrations.items() if each.source == self._host
        }

    def _has_arrived(self, port: str) -> bool:
        return port in self._migrations and self._migrations[port].has_arrived

    def _is_awaited(self, port: str) -> bool:
        found = self._migrations.get(port)
        return found is not None and found.destination == self._host and found.has_begun and not found.has_arrived

    def _zone(self, port: str) -> int:
        """Return the zone of a port that is plugged in, or 0."""
        return self._conntrack.zones().get(port, 0) if port in self._chassis.ports.workloads() else 0

    async def _hosts(self, names: Collection[str]) -> list[Host]:
        """Return those of some hosts that exist. A compute host's configuration may lack other compute hosts."""
        cluster, txn = self._chassis.cluster, Transaction()
        found = {name: host for name in names if (host := cluster.host(name)) is not None}
        for name in names:
            txn.select("Object", where=[("_uuid", "==", row_uuid("Object", str(Key("Host", name))))], columns=["spec"])
        if cluster.declared and self._client.connected:
            with suppress(OvsdbError):  # the configuration is the best that is known then
                result = await self._client.transact(txn, timeout_s=LOOKUP_S)
                specs = {name: read_object(row["spec"]) for at, name in enumerate(names) for row in result.rows(at)}
                found = {
                    name: Host(name=name, address=str(spec.get("address")), roles=frozenset[Role]())
                    for name, spec in specs.items()
                }
        return list(found.values())

    # The source.

    async def _listen(self) -> None:
        cluster = self._chassis.cluster
        if tls_of(cluster) is None or (own := cluster.host(self._host)) is None:
            return
        async with asyncio.TaskGroup() as group:

            def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                group.create_task(self._serve(Channel(reader, writer)))

            with closing(await asyncio.start_server(serve, own.address, MIGRATION_PORT, limit=MAX_MESSAGE_BYTES)):
                while any(end_s > time.monotonic() for end_s in self._readers.values()):
                    await asyncio.sleep(1.0)

    async def _serve(self, channel: Channel) -> None:
        cluster, address = self._chassis.cluster, (channel.writer.get_extra_info("peername") or ("",))[0]
        with closing(channel), suppress(*BROKEN):  # the destination reports it
            destinations = await self._hosts({destination for _, destination in self._readers})
            peer, tls = next((each for each in destinations if each.address == address), None), tls_of(cluster)
            if peer is not None and tls is not None:
                await channel.accept(cluster, tls, peer)
                while True:
                    async with asyncio.timeout(COPY_S):
                        if not isinstance(request := await channel.receive(), Round) or len(request.ports) != 1:
                            return
                        await channel.send(await self._send_zone(channel, request.ports[0], peer.name))

    async def _send_zone(self, channel: Channel, port: str, peer: str) -> Result:
        if self._readers.get((port, peer), 0.0) < time.monotonic():
            return Result(replicated={}, problems={port: f"it knows of no migration to {peer}"})
        try:
            count, zone = 0, self._zone(port)
            async with aclosing(self._conntrack.table.entries({zone} - {0})) as parts:
                async for part in parts:
                    if lines := tuple(line_of(entry, ZONE) for entry in part if is_copied(entry)):
                        await channel.send(Update(port=port, add=lines))
                        count += len(lines)
            if not zone or self._zone(port) != zone:
                raise Unavailable("the guest has already left")
        except UNAVAILABLE as error:
            return Result(replicated={}, problems={port: str(error) or "ovs-vswitchd does not respond"})
        return Result(replicated={port: count})

    # The destination.

    async def _copy_until_arrival(self, port: str, source: str) -> None:
        copy, channel, began_s = _Copy(), None, time.monotonic()
        self._problems.pop(port, None)
        try:
            while True:
                is_last, asked_s = not self._is_awaited(port), time.monotonic()
                try:
                    async with asyncio.timeout(COPY_S):
                        channel = channel or await self._connect(source)
                        await self._install(port, await _fetch(channel, port), copy)
                    if not copy.has_any:
                        _log.info(COPIED, extra={"port": port, "source": source, "connections": len(copy.installed)})
                    copy.has_any, began_s = True, time.monotonic()
                    self._problems.pop(port, None)
                except (*BROKEN, *UNAVAILABLE) as error:
                    if channel is not None:
                        channel.close()
                    channel = None
                    if (is_last and not copy.has_any) or (not is_last and asked_s - began_s > REPORT_AFTER_S):
                        self._report(port, source, error)
                if is_last:
                    break
                rest_s = max(INTERVAL_S if copy.has_any else 2 * POLL_S, REST_FACTOR * (time.monotonic() - asked_s))
                async for _ in async_attempts(rest_s, POLL_S, strict=True):
                    if not self._is_awaited(port):
                        break
        finally:
            if channel is not None:
                channel.close()

    async def _connect(self, source: str) -> Channel:
        cluster = self._chassis.cluster
        own, peer, tls = cluster.host(self._host), next(iter(await self._hosts([source])), None), tls_of(cluster)
        if tls is None:
            raise Unavailable("the cluster does not use TLS")
        if own is None or peer is None:
            raise Unavailable("it is not a host of this cluster")
        try:
            return await connect(cluster, tls, own, peer, MIGRATION_PORT)
        except OSError as error:
            why = describe(error) if error.errno else "no response"
            raise Unavailable(f"cannot connect to its TCP port {MIGRATION_PORT}: {why}") from error

    async def _install(self, port: str, lines: set[str], copy: _Copy) -> None:
        """Change the zone. Once the guest is here, its own packets are more recent, so entries are only added."""
        if not (zone := self._zone(port)):
            raise Unavailable("the port has no conntrack zone here")
        table, missing = self._conntrack.table, copy.installed - lines
        closed, copy.closed = list(copy.closed & missing), missing
        async for batch in batches(closed, BATCH):
            if self._is_awaited(port):
                await table.delete(_entries(batch, zone))
                copy.installed.difference_update(batch)
        new, errors = list(lines - copy.installed), dict[int, str]()
        async for batch in batches(new, BATCH):
            entries = _entries(batch, zone)
            failed = await table.create(entries, udp_timeout_s=UDP_TIMEOUT_S, evicts=self._is_awaited(port))
            copy.installed.update(line for number, line in enumerate(batch) if number not in failed)
            errors |= failed
        if self._is_awaited(port) and time.monotonic() - copy.renewed_s >= RENEWAL_S:
            copy.renewed_s, kept = time.monotonic(), list(copy.installed)
            async for batch in batches(kept, BATCH):
                udp = [each for each in _entries(batch, zone) if each.protocol == UDP]
                await table.renew(udp, UDP_TIMEOUT_S)
        if errors:
            raise Unavailable(min(errors.values()))

    def _report(self, port: str, source: str, error: BaseException) -> None:
        why = f"from {source}: {str(error) or 'no response'}"[:MAX_PROBLEM]
        if self.problems().get(port) != why:
            _log.warning(NOT_COPIED, extra={"port": port, "error": why})
            self._chassis.news.set()
        self._problems[port] = time.monotonic(), why


async def _fetch(channel: Channel, port: str) -> set[str]:
    """Return the lines of a port's zone on the source. Raises Unavailable, or one of `BROKEN`."""
    await channel.send(Round(ports=(port,)))
    lines = set[str]()
    while isinstance(message := await channel.receive(), Update):
        lines.update(message.add)
        await asyncio.sleep(0)  # reading buffered messages does not yield
    if not isinstance(message, Result) or port not in message.replicated:
        raise Unavailable(message.problems.get(port, "") if isinstance(message, Result) else "invalid message")
    return lines


def _entries(lines: Sequence[str], zone: int) -> list[Entry]:
    return [parse_line(line, {ZONE: zone}) for line in lines]
