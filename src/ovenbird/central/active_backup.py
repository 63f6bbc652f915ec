"""The parts of one central host with active-backup databases: three servers that follow or lead, and ovn-northd.

Which host leads is said by Pacemaker, through the OCF agent. Servers are always started as followers that nobody can
write to; one that died while its host leads is made active again here, which is quicker than another host. It has the
same face as `CentralTier`.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.central.disks import Disks
from ovenbird.central.inspect import read_file
from ovenbird.central.member import DATABASE_CREATED, DATABASE_READY
from ovenbird.central.northd import northd_spec, older_schema
from ovenbird.central.port_filter import PortFilter
from ovenbird.central.promotion import PeerAttributes, Promotion
from ovenbird.central.replication_lag import ReplicationLag
from ovenbird.central.server import make_file, server_spec
from ovenbird.central.tier import OVN_DATABASES, PERMISSION_USED
from ovenbird.install.system_setup import OCF_AGENT
from ovenbird.model.cluster import Cluster, Database, Host, bracketed
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.facts import MEMBER, MemberReport
from ovenbird.model.layout import Layout
from ovenbird.model.raft_status import RaftStatus
from ovenbird.ovsdb import OvsdbError
from ovenbird.pki.key_files import write_public
from ovenbird.plan.pacemaker.promotion import Term, read_term
from ovenbird.process import cpu_priority, daemon
from ovenbird.process.command import run
from ovenbird.process.daemon import DaemonSpec
from ovenbird.process.keys import tls_options
from ovenbird.process.schemas import SCHEMAS
from ovenbird.process.supervisor import DaemonSupervisor

NOT_IN_SYNC = "not in sync"
SCHEMA_TAKEN = "database.schema_taken"
SCHEMA_S = 2.0
PROBE_MS = 5000
"""How soon a follower notices that it hears nothing any more: later than Corosync that the active host is gone."""
POLL_S = 0.2
IDLE_POLL_S = 1.0

_log = logging.getLogger(__name__)


def placeholder_remote(layout: Layout) -> str:
    """Return the remote of which a server asks that has not been told whom to follow; nobody answers there."""
    return f"unix:{layout.api_socket.with_name('nobody.sock')}"


def standby_spec(cluster: Cluster, host: Host, database: Database, layout: Layout) -> DaemonSpec:
    """Return the server of one database. It follows nobody until it is told whom: nobody can write to it."""
    argv = (
        "ovsdb-server",
        f"--remote=punix:{layout.database_run(database)}.sock",
        f"--sync-from={placeholder_remote(layout)}",
        *tls_options(cluster),
        str(layout.database_file(database)),
    )
    return replace(server_spec(cluster, host, database, layout), argv=argv)


def guard_spec(layout: Layout, agent: Path = OCF_AGENT) -> DaemonSpec:
    """Return the daemon without which this host soon has no active databases any more; the OCF agent says why."""
    pidfile = layout.databases_guard
    return DaemonSpec(
        name="databases-guard",
        argv=("sh", str(agent), "guard", str(pidfile)),
        pidfile=pidfile,
        control="",
        log=layout.database_log(Database.OVENBIRD),
        env={} if layout.root == Path("/") else {"OCF_RESKEY_root": str(layout.root)},
        session_niceness=cpu_priority.SWITCH,  # late by some seconds, it gives the databases up
        is_ovs=False,
    )


class Server:
    """One database on this host."""

    def __init__(self, cluster: Cluster, host: Host, database: Database, layout: Layout) -> None:
        self.database = database
        self.spec = standby_spec(cluster, host, database, layout)
        self.file = layout.database_file(database)
        self.followed = 0
        addresses = (host.address,) if cluster.load_balancer else (host.address, cluster.address)
        listen = f"{'pssl' if cluster.tls else 'ptcp'}:{database.client_port}"
        self.remotes = tuple(f"{listen}:{bracketed(address)}" for address in addresses)
        self.ready = asyncio.Event()
        # Not by the common address: that leaves a host before the databases do, with the last changes on their way.
        self._sources = {one.name: cluster.remote(one.address, database) for one in cluster.centrals}
        self._source = self._sources[host.name]
        self._nobody = placeholder_remote(layout)
        self._keys = tls_options(cluster)
        self._wanted_schema = ""
        self._layout = layout
        self._kept = DaemonSupervisor(self.spec, before_start=self._convert, on_up=self._apply_runtime_settings)

    async def run(self) -> None:
        """Get the file, then keep the server, until cancelled. Raises `Refused` when a person must decide."""
        found = await read_file(self.file)
        if found is None:
            await self._create()
        elif found.clustered:
            raise Refused(
                f"{self.file} belongs to a RAFT cluster, and the databases are to be active-backup",
                code="clustered_file",
                subject=self.database.value,
                hint="`ovenbird databases` changes a cluster from one to the other",
            )
        await self._kept.run()

    async def status(self) -> RaftStatus:
        """Return the state in the words of a RAFT member. Raises `OvsdbError` or `OSError` when it cannot be asked."""
        said = await daemon.appctl(self.spec, "ovsdb-server/sync-status")
        leads = "state: active" in said
        if self._nobody in said:  # the OCF agent has stopped it
            self.followed = 0
        serves = leads or (bool(self.followed) and "replicating:" in said)
        return RaftStatus(
            status=MEMBER if serves else NOT_IN_SYNC,
            role="leader" if leads else "follower",
            leader="self" if leads else self._source if serves else "",
            address=self._source,
            term=read_term(self._layout.term_file.read_text("ascii")).number if self._layout.term_file.exists() else 0,
        )

    def report(self, status: RaftStatus) -> MemberReport:
        """Return what this host tells of it."""
        return MemberReport(status=status.status, role=status.role, term=status.term, leader=status.leader_address)

    async def replicates(self) -> bool:
        """Whether it has all of the active one. Raises `OvsdbError` or `OSError`."""
        status = await self.status()
        if status.is_leader and self.followed and not self._layout.databases_active.exists():
            with suppress(OvenbirdError):  # nobody answers while this host becomes the active one
                await self._adopt_schema()
        return status.is_serving and not status.is_leader

    async def follow(self, number: int, host: str) -> None:
        """Have it copy the active one of a term, which that host has. Raises `OvsdbError` or `OSError`."""
        self.followed, self._source = 0, self._sources[host]
        await daemon.appctl(self.spec, "ovsdb-server/set-active-ovsdb-server", self._source)
        await daemon.appctl(self.spec, "ovsdb-server/set-active-ovsdb-server-probe-interval", str(PROBE_MS))
        await daemon.appctl(self.spec, "ovsdb-server/connect-active-ovsdb-server")
        self.followed = number

    async def _create(self) -> None:
        await make_file(self.file, "create", "{file}", str(SCHEMAS[self.database]))
        _log.warning(DATABASE_CREATED, extra={"database": self.database.value, "file": str(self.file)})

    async def _adopt_schema(self) -> None:
        """Have the server start again with the schema of the active one, if it has another: else it copies nothing."""
        own = await self._schema(f"unix:{self._layout.database_run(self.database)}.sock")
        wanted = await self._schema(self._source)
        if own != wanted:
            self._wanted_schema, self.followed = wanted, 0
            await daemon.stop(self.spec)

    async def _schema(self, remote: str) -> str:
        words = (*self._keys, "get-schema", remote, self.database.value)
        return await run("ovsdb-client", *words, timeout_s=SCHEMA_S)

    async def _convert(self) -> None:
        if self._wanted_schema:
            schema = self.file.with_suffix(".ovsschema")
            schema.write_text(self._wanted_schema, encoding="utf-8")
            await run("ovsdb-tool", "convert", str(self.file), str(schema))
            schema.unlink()
            _log.info(SCHEMA_TAKEN, extra={"database": self.database.value})
            self._wanted_schema = ""

    async def _apply_runtime_settings(self) -> None:
        """Apply what a server forgets with each start, its host's role with it."""
        self.followed = 0
        with suppress(OvsdbError, OSError):
            await daemon.appctl(self.spec, "ovsdb-server/memory-trim-on-compaction", "on")
            if self._layout.databases_active.exists():
                await daemon.appctl(self.spec, "ovsdb-server/disconnect-active-ovsdb-server")
                there = (await daemon.appctl(self.spec, "ovsdb-server/list-remotes")).split()
                for remote in self.remotes:
                    if remote not in there:
                        await daemon.appctl(self.spec, "ovsdb-server/add-remote", remote)


class ActiveBackupTier:
    """One host's servers and ovn-northd, which acts where the databases are active."""

    def __init__(
        self, cluster: Cluster, host: Host, layout: Layout, peers: PeerAttributes | None = None, agent: Path = OCF_AGENT
    ) -> None:
        self._layout = layout
        self._name = host.name
        self.members = {database: Server(cluster, host, database, layout) for database in Database}
        self.disks = Disks([layout.database_file(database) for database in Database])
        self.northd = DaemonSupervisor(northd_spec(cluster, layout))
        self._lacks_schema = False
        self.port_filter = PortFilter(cluster, {})
        self.succession = Promotion(host.name, tuple(self.members.values()), layout, peers)
        self.lag = ReplicationLag(cluster, layout)
        self.guard = DaemonSupervisor(guard_spec(layout, agent))

    @property
    def northd_is_wanted(self) -> bool:
        """Whether ovn-northd should run here: beside the active databases, once they have what it writes."""
        return self._layout.databases_active.exists() and not self._lacks_schema

    async def run_northd(self) -> None:
        """Keep ovn-northd while this host has the active databases."""
        while True:
            while not await self._northd_may_start():
                await asyncio.sleep(IDLE_POLL_S if self._lacks_schema else POLL_S)
            keeping = asyncio.create_task(self.northd.run())
            try:
                while self.northd_is_wanted and not keeping.done():
                    await asyncio.sleep(POLL_S)
            finally:
                keeping.cancel()
            with suppress(OvenbirdError):
                await daemon.stop(self.northd.spec)

    async def _northd_may_start(self) -> bool:
        """Whether ovn-northd may run; one that runs is of the older OVN, and goes on."""
        if self._layout.databases_active.exists():
            with suppress(OvenbirdError):
                older = [await older_schema(self._layout, database) for database in OVN_DATABASES]
                self._lacks_schema = any(older) and daemon.find(self.northd.spec) is None
        return self.northd_is_wanted

    async def transfer_all_leadership(self) -> None:
        """Pacemaker moves the databases when the host stops it."""

    async def run_upkeep(self) -> None:
        """Tell the OCF agent what to listen on, and have the copies follow."""
        lines = [f"{server.spec.control} {' '.join(server.remotes)}\n" for server in self.members.values()]
        write_public(self._layout.databases_listen, "".join(lines))
        self._use_bootstrap_permission()
        async with asyncio.TaskGroup() as group:
            group.create_task(self.disks.run())
            group.create_task(self._watch_ready())
            group.create_task(self.succession.run())
            group.create_task(self.lag.run())
            group.create_task(self.guard.run())

    def _use_bootstrap_permission(self) -> None:
        """Use the permission to create databases: this host may be the first to have the active ones."""
        permission, record = self._layout.bootstrap_flag, self._layout.term_file
        if permission.exists():
            if not record.exists():
                first = Term(number=1, active=self._name, successors=frozenset({self._name}))
                write_public(record, f"{first}\n")
            permission.rename(permission.with_name("bootstrap.done"))
            _log.info(PERMISSION_USED, extra={"file": str(permission)})

    async def _watch_ready(self) -> None:
        while True:
            for server in self.members.values():
                with suppress(OvsdbError, OSError):
                    status = await server.status()
                    if status.is_serving and not server.ready.is_set():
                        server.ready.set()
                        _log.info(DATABASE_READY, extra={"database": server.database.value, "role": status.role})
            await asyncio.sleep(IDLE_POLL_S)
