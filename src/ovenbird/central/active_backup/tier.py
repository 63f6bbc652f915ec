"""The database tier of a central host in active-backup mode: three servers, active or standby, and ovn-northd.

Pacemaker chooses the active host through the OCF agent.
"""

import asyncio
import logging
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.central.active_backup.attributes import PeerAttributes
from ovenbird.central.active_backup.copies import LocalCopies
from ovenbird.central.active_backup.listeners import listeners_of
from ovenbird.central.active_backup.promotion import Promotion
from ovenbird.central.active_backup.server import NOT_IN_SYNC, Server, is_replica
from ovenbird.central.active_backup.standby import Standby
from ovenbird.central.databases.disks import Disks
from ovenbird.central.databases.firewall import PortFilter
from ovenbird.central.databases.northd import OVN_DATABASES, northd_spec, older_schema
from ovenbird.central.databases.server import DATABASE_READY, PERMISSION_USED
from ovenbird.install.system_setup import OCF_AGENT
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.records.clients import DatabaseClient
from ovenbird.model.reports.facts import MEMBER, PENDING, HostFacts, MemberReport
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.pacemaker.record import Term
from ovenbird.process import procfs
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.atomic_file import move_into_place, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import cpu_priority, daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.task_supervisor import run_apart
from ovenbird.process.tasks import first_of
from ovenbird.process.waiting import wait_event

_log = logging.getLogger(__name__)

POLL_S = 0.2
IDLE_POLL_S = 1.0
CLIENTS_POLL_S = 5.0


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


def forget_terms(layout: Layout) -> None:
    """Delete what this host knows about active-backup databases that it no longer has."""
    for file in (*map(layout.damaged_replica, Database), layout.term_file):
        file.unlink(missing_ok=True)


class ActiveBackupTier:
    """One host's database servers and ovn-northd, which runs only on the active host."""

    def __init__(
        self, cluster: Cluster, host: Host, layout: Layout, peers: PeerAttributes | None = None, agent: Path = OCF_AGENT
    ) -> None:
        self._layout = layout
        self._cluster, self._host = cluster, host
        self._copies = LocalCopies(host.name, layout)
        self.members = {database: Server(cluster, host, database, layout, self._copies) for database in Database}
        self.disks = Disks([layout.database_file(database) for database in Database])
        self.northd = DaemonSupervisor(northd_spec(cluster, layout))
        self._lacks_schema = False
        self.port_filter = PortFilter(cluster, {}, layout)
        self.served_clients: tuple[DatabaseClient, ...] = ()
        self.is_corosync_pending = True
        self.lag = Standby(cluster, host.name, layout, self._copies, self.members.values())
        self.succession = Promotion(
            cluster, host.name, self.members, layout, copies=self._copies, standby=self.lag, peers=peers
        )
        self.guard = DaemonSupervisor(guard_spec(layout, agent))
        self._ocf_agent = agent

    @property
    def northd_is_wanted(self) -> bool:
        """Whether ovn-northd should run here: on the active host, once the database schemas are new enough for it."""
        return self._layout.databases_active.exists() and not self._lacks_schema

    @property
    def open_to_all(self) -> str:
        """The error that gives other hosts too much write access here, or "" if there is none."""
        return self.port_filter.trouble

    def completed(self, facts: HostFacts) -> HostFacts:
        """Add the lag and the state of Corosync to a host report."""
        databases = {each.short: self._with_lag(each, facts.databases[each.short]) for each in Database}
        return replace(facts, databases=databases, corosync=PENDING if self.is_corosync_pending else None)

    def _with_lag(self, database: Database, report: MemberReport) -> MemberReport:
        """Add the lag to a server's report. A standby is in sync only once the active host has recorded that."""
        is_unrecorded = report.status == MEMBER and not report.is_leader and self.succession.is_barred
        status = NOT_IN_SYNC if is_unrecorded else report.status
        return replace(report, status=status, behind_s=self.lag.behind_s.get(database))

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts. Other central hosts restart the agent instead."""
        self.port_filter.follow_hosts(cluster)

    async def run_northd(self) -> None:
        """Supervise ovn-northd while this is the active host."""
        while True:
            if not self.northd_is_wanted:  # also if this host was demoted while its agent was stopped
                with suppress(OvenbirdError):
                    await self.northd.retire()
            while not await self._northd_may_start():
                await asyncio.sleep(IDLE_POLL_S if self._lacks_schema else POLL_S)
            # This waits for a start that is in progress, which `stop` would miss.
            await first_of(self.northd.run(), self._wait_until_northd_is_unwanted())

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
                "local-databases": self._copies.run,
                "promotion": self.succession.run,
                "replication-lag": self.lag.run,
                "databases-guard": self.guard.run,
                "databases-guard-upgrade": self._restart_outdated_guard,
                "listeners": self._keep_listeners,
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
            return all([is_replica(await server.status()) for server in self.members.values()])
        return False

    def _write_remotes(self) -> None:
        for database, server in self.members.items():
            server.listeners = listeners_of(self._cluster, self._host, database, self.port_filter.clients)
        lines = [f"{server.spec.control} {' '.join(server.listeners.remotes)}\n" for server in self.members.values()]
        write_atomically(self._layout.databases_listen, "".join(lines))

    async def _keep_listeners(self) -> None:
        if self._layout.databases_active.exists():  # a lease of version 0.2.0 does not cover the central hosts' ports
            with suppress(OvenbirdError):
                await run("env", f"OCF_RESKEY_root={str(self._layout.root).rstrip('/')}", str(self._ocf_agent), "cover")
        while True:
            clients, is_done = self.port_filter.clients, False
            if self.port_filter.clients_changed.is_set():
                self.port_filter.clients_changed.clear()
                self._write_remotes()
            with suppress(OvsdbError, OSError):  # the next check retries
                is_done = all([await server.keep_listeners() for server in self.members.values()])
                self.served_clients = clients
            # A new cluster has no rows yet, and its hosts cannot connect without them.
            is_urgent = not (is_done and all(server.ready.is_set() for server in self.members.values()))
            await wait_event(self.port_filter.clients_changed, POLL_S if is_urgent else CLIENTS_POLL_S)

    def _use_bootstrap_permission(self) -> None:
        """Consume the bootstrap permission, which allows this host to be the first active host."""
        permission, record = self._layout.bootstrap_flag, self._layout.term_file
        if permission.exists():
            if not record.exists():
                write_atomically(record, f"{Term().next(self._host.name)}\n")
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
