"""Keeps SB available to ovn-controller while the central hosts are down, and after SB is recreated.

A gateway's ovn-controller normally connects directly to the SB members. A local SB relay, which only this agent reads,
holds all of SB in memory. When no member is reachable, the agent copies the relay's contents to a file, serves that
copy, and points ovn-controller to it until a member is back (docs/adr/0006-southbound-copy.md). The agent changes
nothing through the relay, and never points ovn-controller to an empty SB, or to a copy that is known to be outdated.

The copy is also used when the only other gateway has failed (`ovenbird.host.gateways.forwarding.pair`). It then omits
that gateway from the HA chassis groups, because ovn-controller serves a router without any BFD peer only as its sole
candidate.
"""

import asyncio
import contextlib
import logging
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.relay_progress import RelayProgress
from ovenbird.host.switch.rebuilt import RebuiltSouthbound
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import SouthboundReport
from ovenbird.ovsdb import Client, OvsdbError, Row, Transaction
from ovenbird.ovsdb.transaction import Condition
from ovenbird.plan.chassis.southbound_path import LOST_S, Path, SouthboundState, Step, is_retired, works_alone
from ovenbird.plan.objects.rows import CHASSIS_NAME_KEY
from ovenbird.plan.repairs import policy
from ovenbird.process.atomic_file import copy_atomically, read_or_empty, rename, write_atomically
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.daemons.schemas import write_snapshot
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.progress import idle_timeout
from ovenbird.process.system.keys import tls_of, tls_options
from ovenbird.process.system.log_files import read_tail
from ovenbird.process.task_supervisor import supervise_task

COPY_TAKEN = "southbound.copy_taken"
RELAY_SAVED = "southbound.relay_saved"
COPY_LEFT = "southbound.copy_left"
COPY_FAILED = "southbound.copy_failed"
COPY_NOT_SAVED = "southbound.copy_not_saved"
NOT_BORROWED = "southbound.copy_not_borrowed"
"""A compute host has neither flows nor SB. The name is from versions in which it could use a gateway's copy."""
REBUILT = "southbound.rebuilt"
POLL_S, IDLE_POLL_S = 0.25, 2.5
COPY_TIMEOUT_S = 30.0
RESTORE_TIMEOUT_S = 1.0
"""Less than the time that a stopping agent waits for its tasks."""
RETRY_S = 2.0
"""Delay before retrying a failed copy."""
PROBE_MS = 2500
"""A member is considered down after twice this time: sooner than by ovn-controller (10 s), later than a long commit."""
UNRESPONSIVE_S = 2.0
"""The client probes an idle server after one second, and a live server responds immediately."""
SB_GLOBAL_QUERY = '["OVN_Southbound", {"op": "select", "table": "SB_Global", "where": [], "columns": ["nb_cfg"]}]'

_log = logging.getLogger(__name__)


def relay_spec(cluster: Cluster, layout: Layout) -> DaemonSpec:
    """Return the specification of the SB relay (ovsdb-server(1)). Only root may use its socket: it forwards writes."""
    stem = layout.southbound_relay
    source = f"relay:{Database.SB.value}:{','.join(cluster.daemon_remotes(Database.SB))}"
    return replace(_server("ovnsb_relay", source, str(stem), layout, tls_options(cluster)), restart_on_change=True)


def _is_reconnecting(relay: DaemonSpec) -> bool:
    """Read it from the log, because a relay tells its clients only after 30 s."""
    with contextlib.suppress(OSError):
        events = re.findall(r"\|reconnect\|\w+\|(?:ssl|tcp):\S+ (.*)", read_tail(relay.log, 1 << 14))
        return bool(events) and events[-1] != "connected"
    return False


def copy_spec(layout: Layout) -> DaemonSpec:
    """Return the specification of the server for the local copy."""
    return _server("ovnsb_copy", str(layout.southbound_copy_served), str(layout.southbound_copy), layout)


def _server(name: str, database: str, stem: str, layout: Layout, options: tuple[str, ...] = ()) -> DaemonSpec:
    return DaemonSpec(
        name=name,
        argv=("ovsdb-server", f"--remote=punix:{stem}.sock", *options, database),
        pidfile=layout.ovn_run / f"{name}.pid",
        control=f"{stem}.ctl",
        log=layout.ovn_log / f"{name}.log",
    )


def client_of_any_member(cluster: Cluster) -> Client:
    """Return a client of SB that soon notices a member that hangs."""
    remotes, tls = cluster.remotes(Database.SB), tls_of(cluster)
    return Client(Database.SB.value, remotes, tls=tls, leader_only=False, probe_interval_ms=PROBE_MS)


async def omit_gateway(remote: str, name: str) -> bool:
    """Take one chassis, or none, out of the HA chassis groups of a copy, and return whether that changed anything.

    A chassis that was omitted before is restored: its rows keep its name (ovn-sb(5), `HA_Chassis`).
    """
    async with Client(Database.SB.value, [remote], leader_only=False) as client:
        await client.wait_connected(timeout_s=COPY_TIMEOUT_S)
        query = Transaction("read the HA chassis groups")
        query.select("Chassis", columns=["name"])
        query.select("HA_Chassis", columns=["chassis", "external_ids"])
        found = await client.transact(query)
        chassis = {row["name"]: row.uuid for row in found.rows(0)}
        omitted = chassis.pop(name, None)
        wanted = {row.uuid: chassis.get(row["external_ids"].get(CHASSIS_NAME_KEY)) for row in found.rows(1)}
        changed = [row.uuid for row in found.rows(1) if row["chassis"] != wanted[row.uuid]]
        if not changed:
            return False
        txn = Transaction("omit a failed gateway")
        for uuid in changed:
            txn.update("HA_Chassis", {"chassis": wanted[uuid]}, uuid=uuid)
        if omitted is not None:  # keeps its BFD session, which shows when it returns
            txn.mutate("HA_Chassis_Group", "ref_chassis", "insert", [omitted], where=[])
        await client.transact(txn)
    return True


class Southbound:
    """One host's access to SB."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout, chassis: Chassis, *, shared: Client) -> None:
        """Other hosts use the `shared` SB client. A gateway has its own, which notices a failed member sooner."""
        self.shared = shared
        self._cluster = cluster
        self._layout = layout
        self._controller = chassis.controller_spec
        self._use = chassis.use_southbound
        self._forwarding = chassis.forwarding
        self._host = host
        self._chassis = chassis
        self._is_gateway = Role.GATEWAY in host.roles
        self._connected_s = time.monotonic()
        """When a compute host last had a member."""
        self._has_reported_no_flows = False
        self._rebuilt = RebuiltSouthbound(chassis.ports.logical)
        self._news = chassis.news
        self._relay = DaemonSupervisor(relay_spec(cluster, layout), before_renewal=self._save_relay)
        self._relay_remote = f"unix:{layout.southbound_relay}.sock"
        self._copy = DaemonSupervisor(copy_spec(layout), before_start=self._load_saved_copy)
        self._copy_task: asyncio.Task[None] | None = None
        self._stepping = asyncio.Lock()
        """Keeps `_save_relay` from replacing a file that a step writes or begins to serve."""
        self._path = Path.MEMBERS
        self._members: Client | None = None
        self._relayed: Client
        self._filled: daemon.Running | None = None
        """The relay process that is known to hold SB."""
        self._progress = RelayProgress(layout.southbound_relay_behind)
        self._is_after_outage = False
        """Whether the relay has yet to reconnect after an outage."""
        self._had_members = False
        self._report: SouthboundReport | None = None
        self._omitted: str | None = None
        """The gateway that the copy omits; None if that is unknown."""
        if daemon.find(self._copy.spec) is not None:
            # Only the agent was restarted; ovn-controller is still using the copy.
            self._switch_to(Path.COPY)

    @property
    def specs(self) -> tuple[DaemonSpec, ...]:
        """The daemons that should be running now."""
        if not self._is_gateway:
            return ()
        return (self._relay.spec, self._copy.spec) if self._path is Path.COPY else (self._relay.spec,)

    @property
    def is_alive(self) -> bool:
        """Whether ovn-controller's SB server is responsive. An unresponsive member can stall ovn-controller."""
        if self._path is Path.COPY:
            return self._copy.up.is_set()
        session = self._members.session if self._members is not None else None
        return session is not None and session.connection.silent_s < UNRESPONSIVE_S

    @property
    def on_members(self) -> bool:
        """Whether ovn-controller uses the SB members rather than the local copy."""
        return self._path is Path.MEMBERS

    def copy_remote(self) -> str:
        """Return the remote of the local copy if ovn-controller uses it, or ""."""
        return "" if self.on_members else f"unix:{self._layout.southbound_copy}.sock"

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other hosts. The relay cannot change its remotes without a restart."""
        self._cluster = cluster
        self._relay.renew(relay_spec(cluster, self._layout))
        if self._members is not None:
            self._members.set_remotes(cluster.remotes(Database.SB))

    def report(self) -> SouthboundReport | None:
        """Return the state for a gateway's host report; None on other hosts."""
        return self._report

    @property
    def _failed_peer(self) -> str:
        return self._forwarding.decision.failed_peer

    async def run(self) -> None:
        """Manage the SB connection until cancelled."""
        async with contextlib.AsyncExitStack() as stack:
            self._members = members = self.shared
            if self._is_gateway:
                self._members = members = await stack.enter_async_context(client_of_any_member(self._cluster))
                relayed = Client(Database.SB.value, [self._relay_remote], leader_only=False)
                self._relayed = await stack.enter_async_context(relayed)
            group = await stack.enter_async_context(asyncio.TaskGroup())
            if self._is_gateway:
                group.create_task(self._run_relay(members))
                compare = partial(self._progress.run, members, self._relayed, lambda: self._is_known_cluster(members))
                group.create_task(supervise_task("southbound-relay-progress", compare))
            if self._path is Path.COPY:
                self._copy_task = group.create_task(self._copy.run())
            stack.push_async_callback(self._restore_peer)
            await supervise_task("southbound-path", lambda: self._choose_path(group, members))

    async def _choose_path(self, group: asyncio.TaskGroup, members: Client) -> None:
        while True:
            decided = self._forwarding.decision
            async with self._stepping:
                await self._step(group, members)
            poll_s = IDLE_POLL_S if self._had_members and not self._is_gateway else POLL_S
            await self._forwarding.change_from(decided, poll_s)

    async def _restore_peer(self) -> None:
        """Leave no modified copy behind: without the agent, nothing would notice that the peer has returned."""
        if self._omitted:
            with contextlib.suppress(OvsdbError, TimeoutError):
                async with asyncio.timeout(RESTORE_TIMEOUT_S):
                    await self._omit("")

    async def _run_relay(self, members: Client) -> None:
        """Start the relay once a member responds. A relay that finds no member reconnects with a growing backoff."""
        if (running := daemon.find(self._relay.spec)) is None:
            await members.session_after(None)
        elif await self._relay_has_rows():  # SB may have failed while the agent was down
            self._filled = running
        await self._relay.run()

    async def _relay_has_rows(self) -> bool:
        """Return whether the relay holds SB. `Client` cannot tell: it refuses a relay that has lost its source."""
        query = ("ovsdb-client", "--no-leader-only", "query", self._relay_remote, SB_GLOBAL_QUERY)
        try:
            answer = await run(*query, timeout_s=COPY_TIMEOUT_S, server=self._relay.spec.pids)
        except OvenbirdError:
            return False
        return "nb_cfg" in answer

    async def _save_relay(self) -> None:
        """Make a copy before a restart empties the relay: the new members may not respond for a long time."""
        async with self._stepping:
            await self._progress.check_relay(self._relayed)
            is_filled = self._filled is not None and self._filled == daemon.find(self._relay.spec)
            if self._copy_task is None and is_filled and not self._progress.is_behind:
                try:
                    _log.info(RELAY_SAVED, extra=await self._make_copy())
                except (OvenbirdError, OSError) as error:
                    _log.error(COPY_FAILED, extra={"error": str(error)})

    async def _step(self, group: asyncio.TaskGroup, client: Client) -> None:
        members = self._had_members = await self._has_members()
        if not self._is_gateway:
            await self._step_without_relay(client)
            return
        if self._relayed.connected and self._relay.running is not None:
            self._filled = self._relay.running
        try:
            if self._path is Path.COPY and self._copy.up.is_set():
                await self._omit(self._failed_peer)
            self._observe(members)
            await self._take(self._forwarding.decision.southbound, group)
        except (OvenbirdError, OvsdbError, TimeoutError) as error:
            _log.error(COPY_FAILED, extra={"error": str(error)})
            await asyncio.sleep(RETRY_S)
        self._update_report(self._observe(members))

    async def _step_without_relay(self, client: Client) -> None:
        """Report a compute host that has lost its flows while SB is down. It waits for SB, as in stock OVN."""
        if self._path is Path.COPY:  # this host has been a gateway
            await self._leave_copy()
        if client.connected:
            self._connected_s, self._has_reported_no_flows = time.monotonic(), False
            return
        has_lost_members = time.monotonic() - self._connected_s >= LOST_S
        if has_lost_members and self._chassis.flows.is_empty and not self._has_reported_no_flows:
            self._has_reported_no_flows = True
            why = "br-int has no flows and no SB member is reachable; the workloads are offline until one is"
            _log.warning(NOT_BORROWED, extra={"error": why})

    @property
    def _known_cid(self) -> str:
        return read_or_empty(self._layout.southbound_cluster).strip()

    def _is_known_cluster(self, client: Client) -> bool:
        """Return whether the member is of the SB that ovn-controller uses, and not of a recreated one."""
        return client.server is not None and client.server.cid in (None, self._known_cid)

    async def _select(self, table: str, column: str, *where: Condition) -> Sequence[Row]:
        async with Client(Database.SB.value, [f"unix:{self._layout.southbound_copy}.sock"], leader_only=False) as copy:
            await copy.wait_connected(timeout_s=COPY_TIMEOUT_S)
            query = Transaction()
            query.select(table, where=where, columns=[column])
            return (await copy.transact(query, timeout_s=COPY_TIMEOUT_S)).rows(0)

    async def _note_own_ports(self) -> None:
        """Read them before ovn-controller releases those whose interfaces do not exist yet."""
        for own in await self._select("Chassis", "name", ("name", "==", self._chassis.name)):
            rows = await self._select("Port_Binding", "logical_port", ("chassis", "==", own.uuid))
            self._chassis.ports_in_copy = frozenset(row["logical_port"] for row in rows)

    async def _take(self, step: Step, group: asyncio.TaskGroup) -> None:
        match step:
            case Step.TAKE_COPY:
                await self._serve_copy(self._take_copy, partial(self._start_copy, group))
            case Step.SERVE_OLD_COPY:
                await self._serve_copy(partial(self._start_copy, group))
            case Step.LEAVE_COPY:
                await self._leave_copy()
            case Step.RESTART_RELAY:
                if await repairs.make(policy.RELAY_BACKS_OFF, self._relay.spec):
                    self._filled, self._is_after_outage = None, False
            case Step.DISCARD_COPY:
                self._discard_copy()

    async def _has_members(self) -> bool:
        client = self._members
        return client is not None and client.connected and await self._members_usable(client)

    def _observe(self, members: bool, *, is_preparing_copy: bool = False) -> SouthboundState:
        if self._is_after_outage and self._relayed.connected and not _is_reconnecting(self._relay.spec):
            self._is_after_outage = False
        member, server = (self._members.remote, self._members.server) if self._members is not None else (None, None)
        is_raft = server is not None and server.model == "clustered"
        seen = SouthboundState(
            path=self._path,
            members=members,
            is_member_retired=members and is_retired(self._cluster, member, is_raft=is_raft),
            relay_filled=self._filled is not None and self._filled == self._relay.running,
            relay_is_behind=self._progress.is_behind,
            relay_backs_off=self._is_after_outage,
            has_old_copy=self._layout.southbound_copy_served.exists() or self._layout.southbound_copy_file.exists(),
            is_preparing_copy=is_preparing_copy,
        )
        self._forwarding.observe(southbound=seen)
        return seen

    def _update_report(self, seen: SouthboundState) -> None:
        ready, why = works_alone(seen, copy_served=self._copy.up.is_set(), behind_s=self._progress.behind_s)
        relay = "connected" if self._relayed.connected else "not connected"
        report = SouthboundReport(
            path=seen.path.value, relay=relay, works_alone=ready, why=why, failed_peer=self._failed_peer
        )
        if report != self._report:
            self._report = report
            self._news.set()

    # The local copy.

    async def _take_copy(self) -> None:
        _log.warning(COPY_TAKEN, extra=await self._make_copy())

    async def _make_copy(self) -> dict[str, int]:
        """Write the relay's contents to the file, and to disk for a reboot if there is room. Return figures to log."""
        file = self._layout.southbound_copy_served
        unfinished = file.with_suffix(".unfinished")
        began = time.monotonic()
        await write_snapshot(self._relay_remote, Database.SB.value, unfinished, timeout_s=COPY_TIMEOUT_S)
        answer = await run("ovsdb-tool", "query", str(unfinished), SB_GLOBAL_QUERY, timeout_s=COPY_TIMEOUT_S)
        if "nb_cfg" not in answer:
            raise OvenbirdError("the SB relay is empty", code="empty_southbound", evidence=answer[:200])
        rename(unfinished, file)
        try:
            await asyncio.to_thread(copy_atomically, file, self._layout.southbound_copy_file)
        except OSError as error:
            _log.warning(COPY_NOT_SAVED, extra={"error": str(error)})
        return {"bytes": file.stat().st_size, "took_ms": round(1000 * (time.monotonic() - began))}

    async def _load_saved_copy(self) -> None:
        served = self._layout.southbound_copy_served
        if not served.exists():
            with contextlib.suppress(OSError):  # the server's start then fails, which is reported
                served.parent.mkdir(parents=True, exist_ok=True)  # after a boot, this is the first daemon of OVN
                await asyncio.to_thread(copy_atomically, self._layout.southbound_copy_file, served)

    async def _serve_copy(self, *preparations: Callable[[], Awaitable[None]]) -> None:
        """Prepare the copy and point ovn-controller to it, unless it may have newer changes from a member by then."""
        for prepare in preparations:
            if not await self._stays_wanted(prepare()):
                await self._leave_copy()
                return
        self._switch_to(Path.COPY)

    async def _stays_wanted(self, preparation: Awaitable[None]) -> bool:
        """Finish a preparation, and return whether the copy was wanted throughout. Members may return only briefly."""
        task = asyncio.ensure_future(preparation)
        is_wanted = True
        try:
            while not task.done():
                await asyncio.wait([task], timeout=POLL_S)
                self._observe(await self._has_members(), is_preparing_copy=True)
                is_wanted &= self._forwarding.decision.southbound is not Step.LEAVE_COPY
            await task
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        return is_wanted

    async def _start_copy(self, group: asyncio.TaskGroup) -> None:
        if self._copy_task is None:
            self._copy_task = group.create_task(self._copy.run())
        async with idle_timeout(COPY_TIMEOUT_S, self._copy.spec.pids):
            await self._copy.up.wait()
        self._omitted = None
        await self._omit(self._failed_peer)
        if self._chassis.flows.is_empty or self._chassis.held is not False:
            await self._note_own_ports()

    async def _omit(self, peer: str) -> None:
        if peer == self._omitted:
            return
        self._omitted = None
        chassis = self._cluster.chassis_names.chassis(peer)
        is_changed = await omit_gateway(f"unix:{self._layout.southbound_copy}.sock", chassis)
        self._omitted = peer
        if is_changed and self._path is Path.COPY:  # ovn-controller 23.03 misses changes of a group's members
            with contextlib.suppress(OvsdbError, OSError):
                await repairs.make(policy.MISSED_CHANGES, self._controller)

    async def _leave_copy(self) -> None:
        """Point ovn-controller to the members, then stop the copy. ovn-controller repeats its writes there."""
        try:
            self._discard_copy()  # first, so that no crash leaves a copy that is older than the flows
        except OSError as error:
            _log.error(COPY_FAILED, extra={"error": str(error)})
        self._switch_to(Path.MEMBERS)
        self._is_after_outage = True
        self._chassis.ports_in_copy = frozenset()
        self._omitted = None
        if self._copy_task is not None:
            self._copy_task.cancel()
            await asyncio.gather(self._copy_task, return_exceptions=True)
            self._copy_task = None
        await self._copy.retire()
        self._layout.southbound_copy_served.unlink(missing_ok=True)  # its server may have compacted it meanwhile
        _log.info(COPY_LEFT)

    def _discard_copy(self) -> None:
        self._layout.southbound_copy_served.unlink(missing_ok=True)
        file = self._layout.southbound_copy_file
        with contextlib.suppress(FileNotFoundError):
            rename(file, file.with_suffix(".last"))

    def _switch_to(self, path: Path) -> None:
        self._path = path
        self._use(self.copy_remote())

    # A recreated SB.

    async def _members_usable(self, client: Client) -> bool:
        """Return whether ovn-controller may use the members. Until then, it stays on the local copy if it has one.

        If SB was recreated, ovn-controller and the relay must forget the old Raft index, or they would reject the new
        database as stale forever (ovn-controller(8), `sb-cluster-state-reset`). They keep the old data until the new SB
        contains this host's ports.
        """
        cid = client.server.cid if client.server is not None else ""
        file = self._layout.southbound_cluster
        known = self._known_cid
        if not cid or known == cid:
            return True
        if known:
            if not await self._rebuilt.has_local_ports(client):
                return False
            _log.warning(REBUILT, extra={"was": known, "cid": cid})
            if self._is_gateway:
                await repairs.make(policy.OTHER_CLUSTER, self._relay.spec)
            with contextlib.suppress(OvsdbError, OSError):
                await daemon.appctl(self._controller, "sb-cluster-state-reset")
        write_atomically(file, f"{cid}\n")
        return True
