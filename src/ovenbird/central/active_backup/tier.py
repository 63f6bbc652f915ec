"""The database tier of a central host in active-backup mode: three servers, active or standby, and ovn-northd.

Pacemaker chooses the active host through the OCF agent. Servers always start as read-only standbys. If a server dies on
the active host, this module makes it active again, which is faster than a failover to another host. `ActiveBackupTier`
has the same interface as `CentralTier`.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.central.active_backup.promotion import PeerAttributes, Promotion
from ovenbird.central.active_backup.replica_file import cut_off_damage
from ovenbird.central.clients import connections_remote, set_connection
from ovenbird.central.databases.disks import Disks
from ovenbird.central.databases.northd import northd_spec, older_schema
from ovenbird.central.databases.server import server_spec
from ovenbird.central.raft.bootstrap import read_file
from ovenbird.central.raft.firewall import PortFilter
from ovenbird.central.raft.member import DATABASE_CREATED, DATABASE_READY
from ovenbird.central.raft.tier import OVN_DATABASES, PERMISSION_USED
from ovenbird.install.system_setup import OCF_AGENT
from ovenbird.model.cluster import Cluster, Database, Host, bracketed
from ovenbird.model.errors import OvenbirdError, Refused
from ovenbird.model.layout import Layout
from ovenbird.model.records.clients import DatabaseClient, probe_ms
from ovenbird.model.reports.facts import MEMBER, MemberReport
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.plan.pacemaker.promotion import Term, read_term
from ovenbird.plan.repairs import policy
from ovenbird.process import procfs
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import move_into_place, read_or_empty, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import cpu_priority, daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.database_files import make_file
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.daemons.schemas import SCHEMAS
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.system.keys import tls_of, tls_options
from ovenbird.process.task_supervisor import run_apart
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import wait_event

_log = logging.getLogger(__name__)

EVERY_S = 1.0
LAG_POLL_S = 0.05
ANSWER_S = 2.0
_COUNTERS = {
    Database.NB: ("NB_Global", "nb_cfg"),
    Database.SB: ("SB_Global", "nb_cfg"),
    Database.OVENBIRD: ("Node", "heartbeat_s"),
}
"""Table and column of a counter that never decreases. The values of several rows are summed."""


class ReplicationLag:
    """Measures the lag on one host. Call `run`.

    Every second it reads a monotonic counter in the active database and times how long the replica takes to reach it.
    The lag is rounded down to a power of two in seconds, because every change of a host report is a database write.
    """

    def __init__(self, cluster: Cluster, layout: Layout) -> None:
        self._cluster = cluster
        self._layout = layout
        self.behind_s: Mapping[Database, int] = {}
        """Lag by database. Empty on the active host."""

    async def run(self) -> None:
        """Measure all databases while another host is active, until cancelled."""
        while True:
            if self._layout.databases_active.exists():
                self.behind_s = {}
                await asyncio.sleep(EVERY_S)
                continue
            async with asyncio.TaskGroup() as group:
                for database in Database:
                    group.create_task(self._follow(database))

    async def _follow(self, database: Database) -> None:
        here = f"unix:{self._layout.database_run(database)}.sock"
        async with AsyncExitStack() as both:
            there = Client(database.value, self._cluster.remotes(database), tls=tls_of(self._cluster))
            active, replica = [await both.enter_async_context(each) for each in (there, Client(database.value, [here]))]
            while not self._layout.databases_active.exists():
                with suppress(OvsdbError):
                    await self._measure(database, active, replica)
                await asyncio.sleep(EVERY_S)

    async def _measure(self, database: Database, active: Client, replica: Client) -> None:
        wanted, began_s = await _read_counter(database, active), time.monotonic()
        while await _read_counter(database, replica) < wanted:
            if self._layout.databases_active.exists():
                return
            self._record(database, time.monotonic() - began_s)
            await asyncio.sleep(LAG_POLL_S)
        self._record(database, time.monotonic() - began_s)

    def _record(self, database: Database, seconds: float) -> None:
        self.behind_s = {**self.behind_s, database: 1 << int(seconds).bit_length() - 1 if seconds >= 1 else 0}


async def _read_counter(database: Database, client: Client) -> int:
    table, column = _COUNTERS[database]
    txn = Transaction()
    txn.select(table, where=(), columns=[column])
    return sum(int(row[column]) for row in (await client.transact(txn, timeout_s=ANSWER_S)).rows(0))


NOT_IN_SYNC = "not in sync"
SCHEMA_TAKEN = "database.schema_taken"
QUERY_S = 2.0
PROBE_MS = 5000
"""Probe interval of a standby. It is long enough that Corosync detects the loss of the active host first."""
POLL_S = 0.2
IDLE_POLL_S = 1.0
CLIENTS_POLL_S = 5.0


def placeholder_remote(layout: Layout) -> str:
    """Return the remote that a server replicates from until it is given a real one. Nothing listens there."""
    return f"unix:{layout.api_socket.with_name('nobody.sock')}"


def _is_replica(status: RaftStatus) -> bool:
    """Return whether a server is in sync with the active database of another host."""
    return status.is_serving and not status.is_leader


def standby_spec(cluster: Cluster, host: Host, database: Database, layout: Layout) -> DaemonSpec:
    """Return the server of one database. It starts as a read-only standby without a replication source."""
    argv = (
        "ovsdb-server",
        f"--remote=punix:{layout.database_run(database)}.sock",
        f"--sync-from={placeholder_remote(layout)}",
        *tls_options(cluster),
        str(layout.database_file(database)),
    )
    return replace(server_spec(cluster, host, database, layout), argv=argv)


def guard_spec(layout: Layout, agent: Path = OCF_AGENT) -> DaemonSpec:
    """Return the guard daemon. If it stops, this host soon gives up the active role; the OCF agent explains why."""
    pidfile = layout.databases_guard
    return DaemonSpec(
        name="databases-guard",
        argv=("sh", str(agent), "guard", str(pidfile)),
        pidfile=pidfile,
        control="",
        log=layout.database_log(Database.OVENBIRD),
        env={} if layout.root == Path("/") else {"OCF_RESKEY_root": str(layout.root)},
        session_niceness=cpu_priority.SWITCH,  # a delay of a few seconds would demote the databases
        is_ovs=False,
    )


class Server:
    """One active-backup database server on this host."""

    def __init__(self, cluster: Cluster, host: Host, database: Database, layout: Layout) -> None:
        self.database = database
        self.spec = standby_spec(cluster, host, database, layout)
        self.file = layout.database_file(database)
        self.followed = 0
        addresses = (host.address,) if cluster.load_balancer else (host.address, cluster.address)
        listen = f"{'pssl' if cluster.tls else 'ptcp'}:{database.client_port}"
        self._own_remotes = tuple(f"{listen}:{bracketed(address)}" for address in addresses)
        self.client_probe_ms = 0
        """The inactivity probe of the listener for clients; 0 if there is none."""
        self._listens_for_clients = False
        self.ready = asyncio.Event()
        # Do not replicate through the virtual IP: it leaves a host before the databases do, which could lose the last
        # changes.
        self._sources = {one.name: cluster.remote(one.address, database) for one in cluster.centrals}
        self._source = self._sources[host.name]
        self._placeholder = placeholder_remote(layout)
        self._keys = tls_options(cluster)
        self._wanted_schema = ""
        self._layout = layout
        self._kept = DaemonSupervisor(self.spec, before_start=self._convert, on_up=self._apply_runtime_settings)

    @property
    def remotes(self) -> tuple[str, ...]:
        """The remotes that it listens on while it is active."""
        return (*self._own_remotes, *([connections_remote(self.database)] if self.client_probe_ms else []))

    async def keep_client_listener(self) -> None:
        """Open or close the port for clients on the active server. Raises `OvsdbError` or `OSError`."""
        if not ((self.client_probe_ms or self._listens_for_clients) and self._layout.databases_active.exists()):
            return
        if await set_connection(self._layout, self.database, self.client_probe_ms):
            remote, self._listens_for_clients = connections_remote(self.database), bool(self.client_probe_ms)
            is_there = remote in (await daemon.appctl(self.spec, "ovsdb-server/list-remotes")).split()
            if is_there != self._listens_for_clients and self._layout.databases_active.exists():
                await daemon.appctl(self.spec, f"ovsdb-server/{'remove' if is_there else 'add'}-remote", remote)

    async def run(self) -> None:
        """Create the file if needed and supervise the server until cancelled. Raises `Refused` if it is a Raft file."""
        found = await read_file(self.file)
        if found is None:
            await self._create()
        elif found.clustered:
            raise Refused(
                f"{self.file} is a Raft database, but the cluster is configured as active-backup",
                code="clustered_file",
                subject=self.database.value,
                hint="use `ovenbird db convert` to convert between Raft and active-backup",
            )
        await self._kept.run()

    async def status(self) -> RaftStatus:
        """Return the state as a Raft status. Raises `OvsdbError` or `OSError` if the server cannot be queried."""
        output = await daemon.appctl(self.spec, "ovsdb-server/sync-status")
        leads = "state: active" in output
        record = read_term(read_or_empty(self._layout.term_file))
        source = self._sources.get(record.active, "")
        if self._placeholder in output:  # it has been restarted, or the OCF agent has stopped it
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
        return _is_replica(status)

    async def follow(self, number: int, host: str) -> None:
        """Start replicating from `host`, the active host of term `number`. Raises `OvsdbError` or `OSError`."""
        self.followed = 0
        await daemon.appctl(self.spec, "ovsdb-server/set-active-ovsdb-server", self._sources[host])
        # Since Open vSwitch 3.3, this is what makes a standby change its source.
        await daemon.appctl(self.spec, "ovsdb-server/set-active-ovsdb-server-probe-interval", str(PROBE_MS))
        await daemon.appctl(self.spec, "ovsdb-server/connect-active-ovsdb-server")
        self.followed, self._source = number, self._sources[host]

    async def query_active(self, host: str, transaction: str) -> str:
        """Return the result of a read-only transaction on the active host `host`. Raises `OvenbirdError`."""
        return await run("ovsdb-client", *self._keys, "query", self._sources[host], transaction, timeout_s=QUERY_S)

    async def _create(self) -> None:
        await make_file(self.file, "create", "{file}", str(SCHEMAS[self.database]))
        _log.warning(DATABASE_CREATED, extra={"database": self.database.value, "file": str(self.file)})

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

    async def _convert(self) -> None:
        if self._wanted_schema:
            schema = self.file.with_suffix(".ovsschema")
            schema.write_text(self._wanted_schema, encoding="utf-8")
            await asyncio.to_thread(cut_off_damage, self.file)
            await run("ovsdb-tool", "convert", str(self.file), str(schema))
            schema.unlink()
            _log.info(SCHEMA_TAKEN, extra={"database": self.database.value})
            self._wanted_schema = ""

    async def _apply_runtime_settings(self) -> None:
        """Apply the runtime settings that a server loses on restart, including the active role."""
        with suppress(OvsdbError, OSError):
            await daemon.appctl(self.spec, "ovsdb-server/memory-trim-on-compaction", "on")
            if self._layout.databases_active.exists():
                await daemon.appctl(self.spec, "ovsdb-server/disconnect-active-ovsdb-server")
                there = (await daemon.appctl(self.spec, "ovsdb-server/list-remotes")).split()
                for remote in self.remotes:
                    if remote not in there:
                        await daemon.appctl(self.spec, "ovsdb-server/add-remote", remote)


class ActiveBackupTier:
    """One host's database servers and ovn-northd, which runs only on the active host."""

    def __init__(
        self, cluster: Cluster, host: Host, layout: Layout, peers: PeerAttributes | None = None, agent: Path = OCF_AGENT
    ) -> None:
        self._layout = layout
        self._name = host.name
        self.members = {database: Server(cluster, host, database, layout) for database in Database}
        self.disks = Disks([layout.database_file(database) for database in Database])
        self.northd = DaemonSupervisor(northd_spec(cluster, layout))
        self._lacks_schema = False
        self.port_filter = PortFilter(cluster, {}, layout)
        self.served_clients: tuple[DatabaseClient, ...] = ()
        self.is_corosync_pending = True
        centrals = [each.name for each in cluster.centrals]
        self.succession = Promotion(host.name, centrals, self.members, layout, peers)
        self.lag = ReplicationLag(cluster, layout)
        self.guard = DaemonSupervisor(guard_spec(layout, agent))
        self._ocf_agent = agent

    @property
    def northd_is_wanted(self) -> bool:
        """Whether ovn-northd should run here: on the active host, once the database schemas are new enough for it."""
        return self._layout.databases_active.exists() and not self._lacks_schema

    def completed(self, database: Database, report: MemberReport) -> MemberReport:
        """Add the lag to a server's report. A standby is in sync only once the active host has recorded that."""
        is_unrecorded = report.status == MEMBER and not report.is_leader and self.succession.is_barred
        status = NOT_IN_SYNC if is_unrecorded else report.status
        return replace(report, status=status, behind_s=self.lag.behind_s.get(database))

    async def run_northd(self) -> None:
        """Supervise ovn-northd while this is the active host."""
        while True:
            while not await self._northd_may_start():
                await asyncio.sleep(IDLE_POLL_S if self._lacks_schema else POLL_S)
            # This waits for a start that is in progress, which `stop` would miss.
            await first_of(self.northd.run(), self._wait_until_northd_is_unwanted())
            with suppress(OvenbirdError):
                await self.northd.retire()

    async def _wait_until_northd_is_unwanted(self) -> None:
        while self.northd_is_wanted:
            await asyncio.sleep(POLL_S)

    async def _northd_may_start(self) -> bool:
        """Whether ovn-northd may run.

        One that is already running belongs to the older OVN version and keeps running.
        """
        if self._layout.databases_active.exists():
            with suppress(OvenbirdError):
                older = [await older_schema(self._layout, database) for database in OVN_DATABASES]
                self._lacks_schema = any(older) and daemon.find(self.northd.spec) is None
        return self.northd_is_wanted

    async def transfer_all_leadership(self) -> None:
        """Do nothing: Pacemaker moves the databases when the host stops it."""

    async def run_upkeep(self) -> None:
        """Write the listen addresses for the OCF agent, and keep the replicas in sync."""
        self._write_remotes()
        self._use_bootstrap_permission()
        await run_apart(
            {
                "disks": self.disks.run,
                "databases-ready": self._watch_ready,
                "promotion": self.succession.run,
                "replication-lag": self.lag.run,
                "databases-guard": self.guard.run,
                "databases-guard-upgrade": self._restart_outdated_guard,
                "listeners": self._serve_clients,
            }
        )

    async def _restart_outdated_guard(self) -> None:
        """Restart the guard of an earlier build once this host is a standby. On the active host, it holds the lease."""
        await self.guard.up.wait()
        running = self.guard.running
        if running is None or not procfs.has_deleted_file(running.pid, self._ocf_agent):
            return
        while self.guard.running == running:
            if await self._is_standby() and not repair_pause.is_active:
                await self.guard.stop_daemon()
                return
            await asyncio.sleep(IDLE_POLL_S)

    async def _is_standby(self) -> bool:
        """Whether all servers replicate. A guard that has demoted this host has finished by then."""
        with suppress(OvsdbError, OSError):
            return all([_is_replica(await server.status()) for server in self.members.values()])
        return False

    def _write_remotes(self) -> None:
        for database, server in self.members.items():
            server.client_probe_ms = probe_ms(database, self.port_filter.clients)
        lines = [f"{server.spec.control} {' '.join(server.remotes)}\n" for server in self.members.values()]
        write_atomically(self._layout.databases_listen, "".join(lines))

    async def _serve_clients(self) -> None:
        while True:
            clients = self.port_filter.clients
            if self.port_filter.clients_changed.is_set():
                self.port_filter.clients_changed.clear()
                self._write_remotes()
            with suppress(OvsdbError, OSError):  # the next check retries
                for server in self.members.values():
                    await server.keep_client_listener()
                self.served_clients = clients
            await wait_event(self.port_filter.clients_changed, CLIENTS_POLL_S)

    def _use_bootstrap_permission(self) -> None:
        """Consume the bootstrap permission, which allows this host to be the first active host."""
        permission, record = self._layout.bootstrap_flag, self._layout.term_file
        if permission.exists():
            if not record.exists():
                first = Term(number=1, active=self._name, successors=frozenset({self._name}))
                write_atomically(record, f"{first}\n")
            move_into_place(permission, permission.with_name("bootstrap.done"))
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
