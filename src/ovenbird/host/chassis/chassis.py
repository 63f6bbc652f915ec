"""Starts and maintains one chassis: Open vSwitch, its settings and bridges, the underlay, and ovn-controller.

The startup order is: ovsdb-server for conf.db, the settings, ovs-vswitchd (which then builds everything at once), the
addresses, and ovn-controller once ovs-vswitchd has settled and an SB member responds. After that, the settings are
reconciled: any drift, including a lost conf.db, is detected through the OVSDB monitor, repaired and logged.
"""

import asyncio
import logging
import math
import time
from collections.abc import Iterator
from functools import partial

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.ipsec_hold import IpsecHold
from ovenbird.host.chassis.ovn_controller.assumptions import Assumptions
from ovenbird.host.chassis.ovn_controller.flows import FlowWatch
from ovenbird.host.chassis.ovn_controller.start import ControllerStart
from ovenbird.host.chassis.pause_exception import suspend_pause_without_switch
from ovenbird.host.chassis.ports import SwitchPorts
from ovenbird.host.chassis.startup_gate import StartupGate
from ovenbird.host.host_network import networkd
from ovenbird.host.host_network.host_addresses import HostAddresses
from ovenbird.host.switch import daemons
from ovenbird.host.switch.bonds import Bonds
from ovenbird.host.switch.database import (
    DATABASE,
    TABLES,
    bfd_interfaces,
    commit,
    is_settled,
    root_row,
    view_of,
)
from ovenbird.host.switch.datapath import accept_small_fragments, choose_datapath, remember_datapath
from ovenbird.host.switch.link import give_to_userspace, has_interface, interface_indexes
from ovenbird.host.switch.rebuilt import has_sb_global
from ovenbird.host.switch.underlay import announce_address, interfaces_with_address
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import Timeout
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import NOT_KNOWN
from ovenbird.model.reports.facts import BfdReport
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.chassis.switch import (
    Datapath,
    creates_link,
    describe_steps,
    managed_bridges,
    plan_switch,
)
from ovenbird.plan.gateway_host.forwarding.gate import Startup
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.supervisor import DaemonSupervisor
from ovenbird.process.progress import idle_timeout
from ovenbird.process.system.keys import tls_of
from ovenbird.process.system.reserve import Reserve
from ovenbird.process.task_health import task_health
from ovenbird.process.task_supervisor import supervise_task
from ovenbird.process.tasks import first_of

SWITCH_SET = "switch.set"
SWITCH_REPAIRED = "switch.repaired"
SWITCH_READY = "switch.ready"
CONTROLLER_UNSEEN_SB = "ovn_controller.started_without_sb"

SB_TIMEOUT_S = 30.0
"""How long to wait for an SB member before starting ovn-controller. Its reconnect backoff would cost up to 8 s."""
SB_POLL_S = 0.1
SETTLE_TIMEOUT_S = 30.0
RESERVE_POLL_S = 1.0
REPAIR_PAUSE_S = 1.0
"""Minimum interval between repairs, so that a conflict with another writer does not become a busy loop."""

_log = logging.getLogger(__name__)


def _other_gateways(cluster: Cluster, host: Host) -> frozenset[str]:
    gateways = frozenset(member.name for member in cluster.hosts if Role.GATEWAY in member.roles)
    return gateways - {host.name} if host.name in gateways else frozenset()


class Chassis:
    """One chassis host. Create it with `await prepare()`, then start the `run_*` tasks."""

    def __init__(
        self, cluster: Cluster, host: Host, layout: Layout, datapath: Datapath, addresses: HostAddresses
    ) -> None:
        self.datapath, self.ipsec = datapath, IpsecHold(cluster.ipsec)
        self.settled = asyncio.Event()
        """Set once the settings and links are in place."""
        self.cluster, self._names = cluster, cluster.chassis_names
        self._host = host
        self.name = host.chassis_name
        self.addresses = addresses
        self.forwarding = Forwarding(_other_gateways(cluster, host))
        self.ports = SwitchPorts(lambda: self.replica, self._request_reconcile)
        self._uplinks: dict[str, int] = {}
        """Uplink -> its interface index when it was last configured."""
        self._southbound = ""
        self._has_southbound = asyncio.Event()
        self._changed = asyncio.Event()
        self.news = asyncio.Event()
        """Set on every change in Open vSwitch, including BFD state. The waiter clears it."""
        self._requested = False
        """Whether the desired configuration changed, as opposed to the actual one drifting."""
        self._configured = asyncio.Event()
        self._carries_address = asyncio.Event()
        """Set once the host's cluster address is known to depend on the switch."""
        self._layout = layout
        self._endpoint_links: tuple[str, ...] = ()
        self._gate: StartupGate | None = None
        self._released: Running | None = None
        """The ovs-vswitchd process whose tunnels are open."""
        self._has_flows: bool | None = None
        """Whether the running ovs-vswitchd has received its flows; None if not known yet."""
        self.replica: Replica | None = None
        """Live view of Open vSwitch; None before the first connection."""
        self._database = DaemonSupervisor(
            daemons.ovs_database(layout, datapath), before_start=lambda: daemons.ensure_conf_db(layout)
        )
        self._vswitchd = DaemonSupervisor(
            daemons.vswitchd(layout, datapath), before_start=self._prepare_gate, on_up=self._bring_into_service
        )
        self._start = ControllerStart(
            host,
            daemons.ovn_controller(cluster, layout, host),
            cluster=lambda: self.cluster,
            internals=lambda: self.assumptions.internals,
            has_flows=lambda: False if self.flows.is_empty else self._has_flows,
        )
        self._controller = DaemonSupervisor(self._start.spec, before_start=self._start.prepare)
        self.assumptions = Assumptions(layout, self._controller, self._vswitchd)
        self.bonds = Bonds(host, self.news, lambda: self.replica, self._vswitchd.spec)
        self.ports_in_copy: frozenset[str] = frozenset()
        """While a copy of SB is in use: the workloads' ports that it has bound here."""
        self.flows = FlowWatch(layout, self._controller.spec)

    @classmethod
    async def prepare(cls, cluster: Cluster, host: Host, layout: Layout) -> Chassis:
        """Inspect the host and return its chassis without starting anything. Raises `Refused` for a bad underlay."""
        datapath = await choose_datapath("system" if cluster.ipsec.encrypts else cluster.datapath, layout)
        await networkd.keep_off_bridges(host, layout)
        return cls(cluster, host, layout, datapath, await HostAddresses.prepare(cluster, host, layout, datapath))

    @property
    def specs(self) -> tuple[DaemonSpec, ...]:
        """The daemons of this chassis."""
        return (self._database.spec, self._vswitchd.spec, self._controller.spec)

    @property
    def vswitchd_spec(self) -> DaemonSpec:
        """The daemon specification of ovs-vswitchd."""
        return self._vswitchd.spec

    @property
    def vswitchd(self) -> Running | None:
        """The ovs-vswitchd process, as its supervisor knows it."""
        return self._vswitchd.running

    @property
    def controller_spec(self) -> DaemonSpec:
        """The daemon specification of ovn-controller."""
        return self._controller.spec

    @property
    def bridges(self) -> set[str]:
        """The bridges that Ovenbird manages. One is added when the first peer has its endpoint in another network."""
        return {*managed_bridges(self._host), *self.addresses.bridges}

    @property
    def is_in_service(self) -> bool:
        """Whether the running ovs-vswitchd has been set up, and its tunnels are open."""
        return self._released is not None and self._released == daemon.find(self.vswitchd_spec)

    @property
    def held(self) -> bool | None:
        """Whether the startup gate (`host.chassis.startup_gate`) still holds ovs-vswitchd; None if unknown."""
        running = daemon.find(self.vswitchd_spec)
        if running is not None and running == self._released:
            return False
        if self._gate is None or self.replica is None or not self.replica.synced:
            return None
        return not self._gate.is_serving(running)

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other compute or central hosts."""
        if cluster.centrals != self.cluster.centrals:
            self._request_reconcile()  # for `ovn-remote`
        self.addresses.follow_hosts(cluster)
        self.cluster, self._names = cluster, cluster.chassis_names

    def host_of(self, chassis: str) -> str:
        """Return the host that has a chassis name."""
        return self._names.host(chassis)

    def bfd_sessions(self) -> tuple[BfdReport, ...]:
        """Return the state of each tunnel with BFD, by the chassis at its other end."""
        replica = self.replica
        if replica is None or root_row(replica) is None:
            return ()
        found: list[BfdReport] = []
        for remote, interface in bfd_interfaces(replica):
            state = interface["bfd_status"].get("state", NOT_KNOWN) if replica.synced else NOT_KNOWN
            flaps = interface["bfd_status"].get("flap_count", "")
            found.append(
                BfdReport(chassis=self.host_of(remote), state=state, flaps=int(flaps) if flaps.isdecimal() else 0)
            )
        return tuple(sorted(found, key=lambda one: one.chassis))

    def observe_sessions(self) -> None:
        """Put the BFD sessions into the forwarding snapshot."""
        found: dict[str, bool | None] = {}
        for one in self.bfd_sessions():
            found[one.chassis] = found.get(one.chassis) or one.is_up
        self.forwarding.observe(sessions=found if self.replica is not None and self.replica.synced else None)

    async def run_database(self) -> None:
        """Keep the ovsdb-server for conf.db running, and able to write on a full disk."""
        await first_of(self._database.run(), supervise_task("conf-db-reserve", self._keep_reserve))

    async def _keep_reserve(self) -> None:
        """Reserve blocks for conf.db. A failover without SB changes `ovn-remote` in it."""
        reserve = Reserve(self._layout.conf_db)
        while True:
            await self._database.up.wait()
            await reserve.refill()
            await asyncio.sleep(RESERVE_POLL_S)

    async def run_switch(self) -> None:
        """Reconcile the Open vSwitch settings. ovs-vswitchd is started after the first pass."""
        with task_health.step("ovsdb-server to start"):
            await self._database.up.wait()
        remember_datapath(self.datapath, self._layout)
        remotes = [self._layout.ovs_socket]
        await self.addresses.take_over()
        async with Client(DATABASE, remotes, leader_only=False) as client, Replica(client, TABLES) as replica:
            await replica.ready(timeout_s=SETTLE_TIMEOUT_S)
            self.replica = replica
            own = self._endpoint_links = await interfaces_with_address(self._host.endpoint)
            if self._host.has_tunnel_network:
                own = await interfaces_with_address(self._host.address)
            if self.addresses.ports_with(self._host.address, own, view_of(replica)):
                self._carries_address.set()
            self._gate = StartupGate(
                client,
                replica,
                self._layout,
                self.forwarding,
                endpoint_ports=self.endpoint_ports,
                ipsec=self.ipsec,
                other_hosts=self._other_hosts if Role.GATEWAY in self._host.roles else None,
                has_host_addresses=bool(self.addresses.bridges) or self._carries_address.is_set(),
            )
            async with asyncio.TaskGroup() as group:
                group.create_task(self._reconcile_settings(client, replica))
                group.create_task(self._watch_changes(replica))
                group.create_task(supervise_task("tunnel-block", self._gate.run))
                group.create_task(supervise_task("kept-flows", partial(self._start.keep_setting, client, replica)))

    async def run_pause_exception(self) -> None:
        """Repair the switch in spite of a pause. This is not part of `run_switch`, which fails with ovsdb-server."""
        await self._carries_address.wait()
        database = self._database.spec if self.datapath is Datapath.NETDEV else None
        await suspend_pause_without_switch(self.vswitchd_spec, database, lambda: self.held is not False)

    async def run_vswitchd(self) -> None:
        """Keep ovs-vswitchd running, and restore addresses and links after each restart."""
        await self._configured.wait()
        await self.ipsec.may_start.wait()
        await self._vswitchd.run()

    async def run_addresses(self) -> None:
        """Keep the host's addresses on the bridges to which their interfaces were added."""
        await self.settled.wait()
        await self.addresses.run(self._request_reconcile)

    async def run_controller(self) -> None:
        """Keep ovn-controller running. It is started once the bridges and SB are ready."""
        with task_health.step("ovs-vswitchd to set up the bridges"):
            await self.settled.wait()
        running = daemon.find(self.controller_spec)
        if running is not None and not daemon.matches_spec(self.controller_spec, running):
            await daemons.set_tls_keys(self.cluster, self._host, self._layout)
        await self._await_sb()
        verify = partial(self.assumptions.run, lambda: (self.held, self.replica and self.replica.version))
        helpers = supervise_task("assumptions", verify), supervise_task("ovn-controller-start", self._start.run)
        await first_of(self._controller.run(), *helpers)

    async def follow_uplinks(self) -> None:
        """Configure the uplinks again if one has appeared or was replaced."""
        if interface_indexes(self._host.uplinks.values()) != self._uplinks:
            self._request_reconcile()
            await self._set_links_up()

    async def announce_addresses(self) -> None:
        """Tell the neighbors which interfaces have the host's own addresses."""
        for address in {self._host.address, self._host.endpoint}:
            await announce_address(address)

    def interfaces(self) -> Iterator[str]:
        """Yield the interfaces that are ports. It is lazy, because that reads files and is rarely needed."""
        yield from self.addresses.ports
        yield from self.bond_members()
        yield from (port.name for port in self.ports.attached.values())

    def bond_members(self) -> list[str]:
        """Return the members of the uplinks that are Open vSwitch bonds."""
        return [name for uplink in self._host.uplinks.values() for name in self.bonds.in_switch.get(uplink, ())]

    def use_southbound(self, remote: str) -> None:
        """Point ovn-controller to this SB remote; "" selects the SB members."""
        if remote:
            self._has_southbound.set()
        if remote != self._southbound:
            self._southbound = remote
            self._request_reconcile()

    def _request_reconcile(self) -> None:
        self._requested = True
        self._changed.set()

    async def _watch_changes(self, replica: Replica) -> None:
        async for _ in replica.changes():
            self.observe_sessions()
            self._changed.set()
            self._start.changed.set()
            self.news.set()

    async def _reconcile_settings(self, client: Client, replica: Replica) -> None:
        while True:
            self._changed.clear()
            requested, self._requested = self._requested or not self.settled.is_set(), False
            began = time.monotonic()
            view = view_of(replica)
            attached = tuple(self.ports.attached.values())
            wanted = self.addresses.wanted_switch(view, attached, self.ports.absent, self._southbound)
            steps = plan_switch(wanted, view)
            if steps and repair_pause.is_active and self._configured.is_set():
                await repair_pause.wait_until_over()
                continue
            if steps:
                with task_health.step("ovsdb-server to commit the switch's settings"):
                    if not await commit(client, replica, steps, view):
                        self._requested |= requested
                        continue
                took_ms = round((time.monotonic() - began) * 1000)
                _log.info(SWITCH_SET, extra={"steps": [type(step).__name__ for step in steps], "took_ms": took_ms})
                if not requested:
                    _log.warning(SWITCH_REPAIRED, extra={"what": describe_steps(steps, view)})
                if self.settled.is_set() and any(map(creates_link, steps)):
                    await self._await_settled(replica)
                    await self._set_links_up()
            self._configured.set()
            await self._changed.wait()
            if steps and not (requested or self._requested) and self.settled.is_set():
                await asyncio.sleep(REPAIR_PAUSE_S)

    async def _await_settled(self, replica: Replica) -> None:
        """Wait until ovs-vswitchd has applied its configuration, which takes longer with more ports."""
        try:
            async with idle_timeout(SETTLE_TIMEOUT_S, self.vswitchd_spec.pids):
                await replica.wait_until(is_settled, timeout_s=math.inf)
        except TimeoutError:
            raise Timeout("ovs-vswitchd has not applied its configuration", subject=self._host.name) from None

    def _other_hosts(self) -> list[Host]:
        return [host for host in self.cluster.hosts if host.name != self._host.name]

    def endpoint_ports(self) -> dict[str, str]:
        """Return the internal port that has or will get the tunnel endpoint, if there is one, with its bridge."""
        view = view_of(self.replica) if self.replica is not None else None
        return self.addresses.ports_with(self._host.endpoint, self._endpoint_links, view)

    async def _prepare_gate(self) -> None:
        self._expect_flows(are_there=False)
        await daemons.wait_until_cpus_are_counted(self.datapath)
        if self._gate is not None:
            await self._gate.prepare()

    async def _bring_into_service(self) -> None:
        """Set up a newly started or adopted ovs-vswitchd, and open its tunnels last."""
        if self.replica is None or self._gate is None:
            return
        running = daemon.find(self.vswitchd_spec)
        if self._released not in (None, running):  # its monitor process has restarted it
            self._expect_flows(are_there=False)
        await self._await_settled(self.replica)
        if self.datapath is Datapath.NETDEV:
            await accept_small_fragments(self.vswitchd_spec)
        if self._gate.is_serving(running):
            await self._ensure_links()
        elif running is not None and await self._gate.admit(running, self._ensure_links):
            await self._gate.rearm(running)
        else:
            return
        self.forwarding.observe(startup=None)
        self._released = running
        self._expect_flows(are_there=True)
        self.news.set()

    def _expect_flows(self, *, are_there: bool) -> None:
        if not are_there:
            self.forwarding.observe(startup=Startup())
        if self._has_flows is not are_there:
            self._has_flows = are_there
            self._start.changed.set()
            self._request_reconcile()

    async def _ensure_links(self) -> None:
        """Configure links and addresses. Idempotent."""
        began = time.monotonic()
        await self.addresses.place_own(self._request_reconcile)
        await self._set_links_up()
        self.settled.set()
        _log.info(SWITCH_READY, extra={"took_ms": round((time.monotonic() - began) * 1000)})

    async def _set_links_up(self) -> None:
        # The health checks report a missing uplink. It must not keep the rest of the host out of service.
        uplinks = interface_indexes(self._host.uplinks.values())
        if uplinks != self._uplinks:
            await self.announce_addresses()
        up = [*map(self._host.bridge, self.addresses.host.physnets), *uplinks]
        if up:
            await run("ip", "-batch", "-", stdin="".join(f"link set {name} up\n" for name in up))
        if self.datapath is Datapath.NETDEV:
            await give_to_userspace(*filter(has_interface, (*self.addresses.ports, *self.bond_members())))
        self._uplinks = uplinks
        self.addresses.recheck()

    async def _await_sb(self) -> None:
        """Wait until SB has a leader and ovn-northd has created SB_Global, or until the timeout.

        Without that row, ovn-controller crashes, and its monitor then waits 10 s before restarting it.
        """
        remotes, tls = self.cluster.remotes(Database.SB), tls_of(self.cluster)
        try:
            async with asyncio.timeout(SB_TIMEOUT_S), Client(Database.SB.value, remotes, tls=tls) as client:
                # A host that restarted while no member is reachable may have been given a local copy instead.
                while not (self._has_southbound.is_set() or await has_sb_global(client)):
                    await asyncio.sleep(SB_POLL_S)
        except TimeoutError:
            _log.warning(CONTROLLER_UNSEEN_SB, extra={"waited_s": SB_TIMEOUT_S})
