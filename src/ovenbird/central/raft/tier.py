"""The database tier of a central host in Raft mode, in startup order: three database members, then ovn-northd."""

import asyncio
import logging
from contextlib import suppress

from ovenbird.central.databases.disks import Disks
from ovenbird.central.databases.firewall import PortFilter
from ovenbird.central.databases.listening import client_listeners
from ovenbird.central.databases.northd import OVN_DATABASES, northd_spec, older_schema, set_northd_inactivity
from ovenbird.central.databases.server import PERMISSION_USED
from ovenbird.central.raft.election_hold import ElectionHold
from ovenbird.central.raft.election_timer import ElectionTimer
from ovenbird.central.raft.member import Member
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.records.clients import DatabaseClient
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird.ovsdb import Client, OvsdbError
from ovenbird.plan.raft.election_timer import client_inactivity_ms
from ovenbird.process.atomic_file import move_into_place, read_or_empty, write_atomically
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.task_supervisor import run_apart
from ovenbird.process.waiting import wait_event

NORTHD_RESET = "northd.cluster_state_reset"
NORTHD_WAITS = "northd.waits_for_schema"
IDLE_POLL_S = 5.0
BUSY_POLL_S = 0.2
TRANSFER_TIMEOUT_S = 5.0
"""Time limit for a leadership transfer. Without quorum it never completes."""

_log = logging.getLogger(__name__)


async def _step_down(member: Member) -> None:
    """Transfer a member's leadership, repeatedly if needed: a member with the longest log may be elected again."""
    with suppress(OvsdbError, OSError, TimeoutError):
        async with asyncio.timeout(TRANSFER_TIMEOUT_S):
            while await member.transfer_leadership():
                await asyncio.sleep(BUSY_POLL_S)


class CentralTier:
    """One host's members and ovn-northd. Each `run_*` method is a task that can fail and restart independently."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout, client: Client) -> None:
        self._cluster = cluster
        self._host = host
        self._layout = layout
        self.members = {database: Member(cluster, host, database, layout, client) for database in Database}
        self.disks = Disks([layout.database_file(database) for database in Database])
        self._timers = [ElectionTimer(each, self.members, layout, cluster.election_timer_ms) for each in Database]
        self.northd = DaemonSupervisor(northd_spec(cluster, layout), is_withheld=self._is_northd_withheld)
        self.port_filter = PortFilter(cluster, self.members, layout)
        self.served_clients: tuple[DatabaseClient, ...] = ()
        self._lacks_schema = False
        self._northd_inactivity: tuple[str, int, int] | None = None
        """NB's cluster ID and term, and the timeout that this host has set as their leader."""

    @property
    def northd_is_wanted(self) -> bool:
        """Whether ovn-northd should run here: not with schemas that are too old for it, nor after its handover."""
        return not self._lacks_schema and (self.northd.running is not None or not self._is_northd_withheld())

    def _is_northd_withheld(self) -> bool:
        """Whether this host is shutting down. Even a standby could get the lock before another host's does."""
        return len(self._cluster.centrals) > 1 and self._layout.shutdown_request.exists()

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts. ovn-northd cannot change its remotes without a restart."""
        self._cluster = cluster
        self.port_filter.follow_hosts(cluster)
        for member in self.members.values():
            member.follow_hosts(cluster)
        self.northd.renew(northd_spec(cluster, self._layout))

    async def ready(self) -> None:
        """Wait until every member belongs to a cluster that has a leader."""
        for member in self.members.values():
            await member.ready.wait()

    @property
    def open_to_all(self) -> str:
        """The error that gives non-central hosts too much write access here, or "" if there is none."""
        troubles = (self.port_filter.trouble, *(member.listening.trouble for member in self.members.values()))
        return next(filter(None, troubles), "")

    def completed(self, facts: HostFacts) -> HostFacts:
        """Return a host report unchanged: the members' entries have everything."""
        return facts

    async def run_northd(self) -> None:
        """Wait for NB and SB, then supervise ovn-northd."""
        for database in OVN_DATABASES:
            await self.members[database].ready.wait()
            await self._await_schema(database)
        self._lacks_schema = False
        await self.northd.run()

    async def _await_schema(self, database: Database) -> None:
        """Wait until the schema is new enough for this host's ovn-northd. An older instance stays active meanwhile."""
        is_logged = False
        while True:
            with suppress(OvenbirdError):
                there = await older_schema(self._layout, database)
                if not there:
                    return
                if not is_logged:
                    _log.warning(NORTHD_WAITS, extra={"database": database.value, "has": there})
                    is_logged = True
                self._lacks_schema = daemon.find(self.northd.spec) is None
            await asyncio.sleep(IDLE_POLL_S)

    async def transfer_all_leadership(self) -> None:
        """Transfer database leadership and the active ovn-northd role to other hosts, if there are any."""
        async with asyncio.TaskGroup() as group:
            for member in self.members.values():
                group.create_task(_step_down(member))
        if self._is_northd_withheld():
            with suppress(OvenbirdError):
                await self.northd.stop_daemon()

    async def run_upkeep(self) -> None:
        """Consume the bootstrap permission, and maintain the election timers, listeners and northd's cluster state."""
        tasks = {"listeners": self._maintain, "disks": self.disks.run}
        for (database, member), timer in zip(self.members.items(), self._timers, strict=True):
            tasks[f"{database.short}-election-timer"] = timer.run
            tasks[f"{database.short}-election-hold"] = ElectionHold(member, lambda: self._cluster, self._host).run
        await run_apart(tasks)

    async def _maintain(self) -> None:
        while True:
            permission = self._layout.bootstrap_flag
            if permission.exists() and all(self._layout.database_file(database).exists() for database in Database):
                move_into_place(permission, permission.with_name("bootstrap.done"))
                _log.info(PERMISSION_USED, extra={"file": str(permission)})
            await self._maintain_clients()
            begins = permission.exists() or not all(member.ready.is_set() for member in self.members.values())
            await wait_event(self.port_filter.clients_changed, BUSY_POLL_S if begins else IDLE_POLL_S)
            self.port_filter.clients_changed.clear()

    async def _maintain_clients(self) -> None:
        """Reset ovn-northd's state for recreated databases, and scale inactivity probes with the election timers."""
        clients = self.port_filter.clients
        for database in OVN_DATABASES:
            self.members[database].listening.for_clients = client_listeners(self._host, database, clients)
        if self.members[Database.OVENBIRD].ready.is_set():
            with suppress(OvsdbError, OSError, OvenbirdError):
                await self.members[Database.OVENBIRD].listening.keep()
        statuses: dict[Database, RaftStatus] = {}
        for database in OVN_DATABASES:
            if self.members[database].ready.is_set():
                with suppress(OvsdbError, OSError):
                    statuses[database] = await self.members[database].status()
                    await self._reset_northd_if_recreated(database, statuses[database].cid)
        if len(statuses) < len(OVN_DATABASES):
            return
        silence_ms = client_inactivity_ms(status.election_timer_ms for status in statuses.values())
        for database in statuses:
            with suppress(OvsdbError, OSError, OvenbirdError):  # the next check retries
                await self.members[database].listening.keep(silence_ms)
        if not any(self.members[database].listening.trouble for database in statuses):
            self.served_clients = clients
        nb = statuses[Database.NB]
        if nb.is_leader and (wanted := (nb.cid, nb.term, silence_ms)) != self._northd_inactivity:
            self._northd_inactivity = None  # a write that times out may still be committed
            with suppress(OvsdbError):  # the next check retries
                if await set_northd_inactivity(self._layout, silence_ms):
                    self._northd_inactivity = wanted

    async def _reset_northd_if_recreated(self, database: Database, cid: str) -> None:
        """Reset ovn-northd's stored index for a recreated database, which it would otherwise reject as stale."""
        file = self._layout.northd_cluster(database)
        known = read_or_empty(file).strip()
        if not cid or known == cid:
            return
        if known:
            await daemon.appctl(self.northd.spec, f"{database.short}-cluster-state-reset")
            _log.warning(NORTHD_RESET, extra={"database": database.value, "was": known, "cid": cid})
        write_atomically(file, f"{cid}\n")
