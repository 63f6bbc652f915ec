"""One database server in active-backup mode.

It always starts as a read-only standby. If it dies on the active host, this module makes it active again, which is
faster than a failover, unless its file has lost records.
"""

import asyncio
import logging
import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace

from ovenbird.central.active_backup import replica_file
from ovenbird.central.active_backup.copies import LocalCopies
from ovenbird.central.active_backup.listeners import listeners_of, store_rows
from ovenbird.central.databases.frames import is_clustered
from ovenbird.central.databases.server import DATABASE_CREATED, DATABASE_FILE_DAMAGED, rewrite_missing_file, server_spec
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import MEMBER, MemberReport
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.pacemaker.record import Term, read_term
from ovenbird.plan.repairs import policy
from ovenbird.process.atomic_file import read_or_empty, sync, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.database_files import make_file
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.system.keys import tls_options
from ovenbird.process.tasks import first_of

_log = logging.getLogger(__name__)

NOT_IN_SYNC = "not in sync"
SCHEMA_TAKEN = "database.schema_taken"
QUERY_S = 2.0
LOAD_S = 10.0
FILE_POLL_S = 1.0
PROBE_MS = 5000
"""Probe interval of a standby. It is long enough that Corosync detects the loss of the active host first."""


def placeholder_remote(layout: Layout) -> str:
    """Return the remote that a server replicates from until it is given a real one. Nothing listens there."""
    return f"unix:{layout.api_socket.with_name('nobody.sock')}"


def is_replica(status: RaftStatus) -> bool:
    """Return whether a server is in sync with the active database of another host."""
    return status.is_serving and not status.is_leader


def standby_spec(cluster: Cluster, host: Host, database: Database, layout: Layout) -> DaemonSpec:
    """Return the server of one database. It starts as a read-only standby without a replication source.

    A monitor would restart a crashed server in its former role, before its file is checked.
    """
    argv = (
        "ovsdb-server",
        f"--remote=punix:{layout.database_run(database)}.sock",
        f"--sync-from={placeholder_remote(layout)}",
        *tls_options(cluster),
        str(layout.database_file(database)),
    )
    return replace(server_spec(cluster, host, database, layout), argv=argv, has_monitor=False)


class Server:
    """One active-backup database server on this host."""

    def __init__(self, cluster: Cluster, host: Host, database: Database, layout: Layout, copies: LocalCopies) -> None:
        self._copies = copies
        self._served_position = 0
        """Of the Ovenbird database: its position when its server died on the active host."""
        self.database = database
        self._host = host.name
        self.spec = standby_spec(cluster, host, database, layout)
        self.file = layout.database_file(database)
        self.followed = 0
        self._has_source = False
        self.listeners = listeners_of(cluster, host, database, ())
        self.ready = asyncio.Event()
        # Do not replicate through the virtual IP: it leaves a host before the databases do, which could lose the last
        # changes.
        self._sources = {one.name: cluster.remote(one.address, database) for one in cluster.centrals}
        self._source = self._sources[host.name]
        self._placeholder = placeholder_remote(layout)
        self._keys = tls_options(cluster)
        self._wanted_schema = ""
        self._layout = layout
        self._written: os.stat_result | None = None
        """The file as it was last seen while this server was active."""
        self._kept = DaemonSupervisor(self.spec, before_start=self._prepare_file, on_up=self._apply_runtime_settings)

    async def keep_listeners(self) -> bool:
        """Have the active server listen as it should, and return whether it does. Raises `OvsdbError` or `OSError`."""
        if not self._may_listen():
            return True
        wanted, there = self.listeners, (await daemon.appctl(self.spec, "ovsdb-server/list-remotes")).split()
        if "state: active" not in await daemon.appctl(self.spec, "ovsdb-server/sync-status"):
            return False
        for remote in there:
            if remote not in wanted.remotes and not remote.startswith("punix:"):
                await daemon.appctl(self.spec, "ovsdb-server/remove-remote", remote)
        await self._add_remotes(there)
        uses_rows = wanted.from_rows in (*there, *wanted.remotes)
        return not uses_rows or await store_rows(self._copies.clients[self.database], wanted)

    async def _add_remotes(self, there: Collection[str]) -> None:
        for remote in self.listeners.remotes:
            if remote not in there and self._may_listen():
                await daemon.appctl(self.spec, "ovsdb-server/add-remote", remote)

    @property
    def is_damaged(self) -> bool:
        """Whether its file has lost records, and has not been replicated since."""
        return self._layout.damaged_replica(self.database).exists()

    async def run(self) -> None:
        """Supervise the server until cancelled. Raises `Refused` if its file is a Raft file."""
        if self.file.exists() and is_clustered(self.file):
            raise Refused(
                f"{self.file} is a Raft database, but the cluster is configured as active-backup",
                code="clustered_file",
                subject=self.database.value,
                hint="use `ovenbird db convert` to convert between Raft and active-backup",
            )
        await first_of(self._kept.run(), self._watch_file())

    async def _watch_file(self) -> None:
        """Note how far the active server has written its file, and have it write a file again that was deleted."""
        while True:
            await asyncio.sleep(FILE_POLL_S)
            if not self._kept.up.is_set():
                continue
            try:
                self._written = self.file.stat() if self._layout.databases_active.exists() else None
            except FileNotFoundError:
                await rewrite_missing_file(self.spec, self.database, self.file)

    async def status(self) -> RaftStatus:
        """Return the state as a Raft status. Raises `OvsdbError` or `OSError` if the server cannot be queried."""
        output = await daemon.appctl(self.spec, "ovsdb-server/sync-status")
        leads = "state: active" in output
        record = read_term(read_or_empty(self._layout.term_file))
        source = self._sources.get(record.active, "")
        self._has_source = self._placeholder not in output
        if not self._has_source:  # it has been restarted, or the OCF agent has stopped it
            self.followed = 0
        elif not self.followed and f"replicating: {source}" in output.splitlines():  # only the agent was restarted
            self.followed, self._source = record.number, source
        serves = leads or (bool(self.followed) and "replicating:" in output)
        return RaftStatus(
            status=MEMBER if serves else NOT_IN_SYNC,
            role="leader" if leads else "follower",
            leader="self" if leads else self._source if serves else "",
            address=self._source,
            term=record.number,
        )

    def report(self, status: RaftStatus) -> MemberReport:
        """Return this server's entry in the host report."""
        return MemberReport(status=status.status, role=status.role, term=status.term, leader=status.leader_address)

    async def replicates(self) -> bool:
        """Whether it is an in-sync replica of the active database. Raises `OvsdbError` or `OSError`."""
        status = await self.status()
        if status.is_leader and self.followed and not self._layout.databases_active.exists():
            with suppress(OvenbirdError):  # the source does not respond while this host is being promoted
                await self._adopt_schema()
        if is_replica(status) and self.is_damaged:
            await asyncio.to_thread(sync, self.file)
            self._layout.damaged_replica(self.database).unlink(missing_ok=True)
        return is_replica(status)

    async def follow(self, number: int, host: str) -> None:
        """Start replicating from `host`, the active host of term `number`. Raises `OvsdbError` or `OSError`."""
        self.followed = 0
        await self._connect(self._sources[host])
        self.followed, self._source = number, self._sources[host]

    async def hold(self) -> None:
        """Stop replicating, and stay read-only. Raises `OvsdbError` or `OSError`."""
        if self._has_source:
            self.followed = 0
            await self._connect(self._placeholder)

    async def _connect(self, source: str) -> None:
        await daemon.appctl(self.spec, "ovsdb-server/set-active-ovsdb-server", source)
        # Since Open vSwitch 3.3, this is what makes a standby change its source.
        await daemon.appctl(self.spec, "ovsdb-server/set-active-ovsdb-server-probe-interval", str(PROBE_MS))
        await daemon.appctl(self.spec, "ovsdb-server/connect-active-ovsdb-server")

    async def _adopt_schema(self) -> None:
        """Restart the server with the active database's schema if the schemas differ, which prevents replication."""
        own = await self._schema(f"unix:{self._layout.database_run(self.database)}.sock")
        wanted = await self._schema(self._source)
        if own != wanted:
            self._wanted_schema, self.followed = wanted, 0
            await repairs.make(policy.OTHER_SCHEMA, self.spec)

    async def _schema(self, remote: str) -> str:
        words = (*self._keys, "get-schema", remote, self.database.value)
        return await run("ovsdb-client", *words, timeout_s=QUERY_S)

    async def _prepare_file(self) -> None:
        """Give the stopped server a file that it reads to the end, and note if that has lost records."""
        self.followed = 0
        record, is_active = read_term(read_or_empty(self._layout.term_file)), self._layout.databases_active.exists()
        if is_active and self.database is Database.OVENBIRD and (copy := self._copies.copy):
            self._served_position = copy.position
        if self.file.exists():
            intact_bytes, is_damaged = await asyncio.to_thread(replica_file.condition, self.file)
            now, before = self.file.stat(), self._written
            has_shrunk = before is not None and os.path.samestat(before, now) and intact_bytes < before.st_size
            # Without a power loss, a bad last record may be a complete one, and a standby can take over cheaply.
            is_torn = is_active and intact_bytes < now.st_size and bool(record.successors - {self._host})
            if is_damaged or has_shrunk or is_torn:
                await self._archive_damaged(record)
            if intact_bytes:
                os.truncate(self.file, intact_bytes)
            else:
                self.file.unlink()
        elif record.number > 1:  # the first record is written before any file
            self._note_damage(record)
        self._written = None
        if not self.file.exists():
            await make_file(self.file, "create", "{file}", str(SCHEMAS[self.database]))
            _log.warning(DATABASE_CREATED, extra={"database": self.database.value, "file": str(self.file)})
        await self._convert()

    async def _archive_damaged(self, record: Term) -> None:
        self._note_damage(record)
        terms = () if record.active == self._host else None  # a standby has nothing that the active host lacks
        archive = await replica_file.archive(self._layout, self.database, replica_file.DAMAGED, terms)
        _log.error(DATABASE_FILE_DAMAGED, extra={"database": self.database.value, "to": str(archive)})

    async def _check_position(self) -> None:
        """Note if a restarted server has less than it had. Its file may be intact, but older. Raises `OvsdbError`."""
        if self._served_position and not self.is_damaged:
            await self._copies.replica.ready(timeout_s=LOAD_S)
            if (copy := self._copies.copy) and copy.position < self._served_position:
                await self._archive_damaged(read_term(read_or_empty(self._layout.term_file)))
        self._served_position = 0

    def _note_damage(self, record: Term) -> None:
        """Keep this host from being active. Without a standby, SB is served anyway: ovn-northd writes it again."""
        if self.database is not Database.SB or record.successors - {self._host}:
            write_atomically(self._layout.damaged_replica(self.database), "")

    async def _convert(self) -> None:
        if self._wanted_schema:
            schema = self.file.with_suffix(".ovsschema")
            schema.write_text(self._wanted_schema)
            await run("ovsdb-tool", "convert", str(self.file), str(schema))
            schema.unlink()
            _log.info(SCHEMA_TAKEN, extra={"database": self.database.value})
            self._wanted_schema = ""

    async def _apply_runtime_settings(self) -> None:
        """Apply the runtime settings that a server loses on restart, including the active role."""
        with suppress(OvsdbError, OSError):
            await daemon.appctl(self.spec, "ovsdb-server/memory-trim-on-compaction", "on")
            await self._check_position()
            if self._may_listen():
                await daemon.appctl(self.spec, "ovsdb-server/disconnect-active-ovsdb-server")
                await self._add_remotes((await daemon.appctl(self.spec, "ovsdb-server/list-remotes")).split())

    def _may_listen(self) -> bool:
        layout = self._layout
        return layout.databases_active.exists() and not (self.is_damaged or layout.databases_handover.exists())
