"""Brings up and keeps one chassis: Open vSwitch, its settings and bridges, the underlay, then ovn-controller.

Order: conf.db's server, the settings, ovs-vswitchd (which then builds everything at once), addresses, and
ovn-controller once ovs-vswitchd is settled and a SB member answers. Afterwards the settings are kept: whoever changes
them, or a lost conf.db, is noticed by the change stream and put right, as an event.
"""

from __future__ import annotations

import asyncio
import logging
import time

from ovenbird.host.chassis import daemons, networkd
from ovenbird.host.chassis.datapath import choose_datapath, remember_datapath
from ovenbird.host.chassis.host_addresses import HostAddresses
from ovenbird.host.chassis.link import give_to_userspace, has_interface, interface_indexes, keep_in_userspace
from ovenbird.host.chassis.provider_ports import ProviderPorts
from ovenbird.host.chassis.rebuilt import has_sb_global
from ovenbird.host.chassis.startup_gate import StartupGate
from ovenbird.host.chassis.switch import DATABASE, TABLES, is_settled, transaction_of, view_of
from ovenbird.host.chassis.underlay import interfaces_with_address
from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Replica
from ovenbird.plan.host.switch import (
    INTEGRATION_BRIDGE,
    AddBridge,
    Datapath,
    SetBridge,
    WantedPort,
    describe_steps,
    keeping_flows,
    localnet_patch,
    plan_switch,
    provider_bridge,
    vlan_bridge,
)
from ovenbird.process import daemon
from ovenbird.process.command import run
from ovenbird.process.daemon import DaemonSpec, Running
from ovenbird.process.keys import tls_of
from ovenbird.process.repair_pause import repair_pause
from ovenbird.process.ruleset import RulesetMonitor
from ovenbird.process.supervisor import DaemonSupervisor
from ovenbird.process.task_health import task_health

SWITCH_SET = "switch.set"
SWITCH_REPAIRED = "switch.repaired"
SWITCH_READY = "switch.ready"
FILTER_RESTORED = "filter.restored"
CONTROLLER_UNSEEN_SB = "ovn_controller.started_without_sb"

SB_TIMEOUT_S = 30.0
"""How long ovn-controller's start waits for a SB member: started earlier, its own back-off would cost up to 8 s."""
SB_POLL_S = 0.1
SETTLE_TIMEOUT_S = 30.0
FILTER_POLL_S = 2.0
REPAIR_PAUSE_S = 1.0
"""At least this between two repairs, so that a quarrel over a setting does not become a storm."""

_log = logging.getLogger(__name__)


class Chassis:
    """One chassis host. Use `await prepare()`, then run the parts; `replica` is the live view of Open vSwitch."""

    def __init__(
        self, cluster: Cluster, host: Host, layout: Layout, datapath: Datapath, addresses: HostAddresses
    ) -> None:
        self.datapath = datapath
        self.settled = asyncio.Event()
        """Settings and links are in place."""
        self._cluster = cluster
        self._host = host
        self.addresses = addresses
        self._attached: dict[str, WantedPort] = {}
        self._absent: set[str] = set()
        self._uplinks: dict[str, int] = {}
        """Uplink -> its interface index when it was last set up."""
        self._southbound = ""
        self._has_southbound = asyncio.Event()
        self._changed = asyncio.Event()
        self.news = asyncio.Event()
        """Set whenever something in Open vSwitch changed, BFD's states included; whoever waits for it clears it."""
        self._requested = False
        """Whether what is wanted changed, and not only what is there."""
        self._configured = asyncio.Event()
        self._layout = layout
        self._gate: StartupGate | None = None
        self._released: Running | None = None
        """The ovs-vswitchd whose tunnels are open."""
        self._has_flows: bool | None = None
        """Whether the running ovs-vswitchd has been given its flows. None: not known yet."""
        self.replica: Replica | None = None
        """Live view of Open vSwitch; None before the first connection."""
        self._database = DaemonSupervisor(
            daemons.ovs_database(layout), before_start=lambda: daemons.ensure_conf_db(layout)
        )
        self._vswitchd = DaemonSupervisor(
            daemons.vswitchd(layout, datapath), before_start=self._prepare_gate, on_up=self._bring_into_service
        )
        self._controller = DaemonSupervisor(
            daemons.ovn_controller(cluster, layout, is_gateway=Role.GATEWAY in host.roles)
        )

    @classmethod
    async def prepare(cls, cluster: Cluster, host: Host, layout: Layout) -> Chassis:
        """Look at the host and return its chassis; nothing is started. Raises `Refused` when the underlay is wrong."""
        datapath = await choose_datapath(cluster.datapath, layout)
        await networkd.keep_off_bridges(host, layout)
        return cls(cluster, host, layout, datapath, await HostAddresses.prepare(cluster, host, layout, datapath))

    @property
    def specs(self) -> tuple[DaemonSpec, ...]:
        """Daemons of this chassis."""
        return (self._database.spec, self._vswitchd.spec, self._controller.spec)

    @property
    def vswitchd_spec(self) -> DaemonSpec:
        """ovs-vswitchd."""
        return self._vswitchd.spec

    @property
    def controller_spec(self) -> DaemonSpec:
        """ovn-controller."""
        return self._controller.spec

    @property
    def held(self) -> bool | None:
        """Whether ovs-vswitchd, if it runs, has not been let go yet (`host.chassis.startup_gate`). None: not known."""
        running = daemon.find(self.vswitchd_spec)
        if self._released is not None and self._released == running:
            return False
        if self._gate is None or self.replica is None or not self.replica.synced:
            return None
        return not self._gate.is_serving(running)

    def logical_ports(self) -> set[str]:
        """Return the names of OVN's ports that this host forwards for: of workloads, and of networks outside."""
        rows = self.replica.table("Port").values() if self.replica is not None else ()
        outside = (row["external_ids"].get("ovn-localnet-port") for row in rows)
        return {name for name in (*self.workloads(), *outside) if name}

    def workloads(self) -> dict[str, str]:
        """Return the ports of OVN that are plugged in here, each with its interface."""
        rows = self.replica.table("Interface").values() if self.replica is not None else ()
        return {row["external_ids"]["iface-id"]: row["name"] for row in rows if "iface-id" in row["external_ids"]}

    def port_number(self, interface: str) -> int:
        """Return the number that its bridge knows an interface by; 0 while it has none."""
        rows = self.replica.table("Interface").values() if self.replica is not None else ()
        number = next((row["ofport"] for row in rows if row["name"] == interface), None)
        return number if isinstance(number, int) and 0 < number < 0xFF00 else 0

    def port_mac(self, interface: str) -> str:
        """Return an interface's own MAC address; "" while it has none."""
        rows = self.replica.table("Interface").values() if self.replica is not None else ()
        return next((row["mac_in_use"] or "" for row in rows if row["name"] == interface), "")

    def patch_number(self, localnet: str) -> int:
        """Return the number that the provider bridge knows a logical network's patch port by; 0 while it has none."""
        return self.port_number(localnet_patch(localnet))

    async def run_database(self) -> None:
        """Keep the server of conf.db."""
        await self._database.run()

    async def run_switch(self) -> None:
        """Keep the settings as wanted; ovs-vswitchd is started after the first time."""
        with task_health.step("ovsdb-server to start"):
            await self._database.up.wait()
        remember_datapath(self.datapath, self._layout)
        remotes = [self._layout.ovs_socket]
        await self.addresses.take_over()
        async with Client(DATABASE, remotes, leader_only=False) as client, Replica(client, TABLES) as replica:
            await replica.ready(timeout_s=SETTLE_TIMEOUT_S)
            self.replica = replica
            self._gate = StartupGate(
                client,
                replica,
                self._layout,
                self.controller_spec,
                underlay_bridge=await self._underlay_bridge(replica),
                gateways=self._other_gateways,
                has_host_addresses=bool(self.addresses.bridges),
            )
            async with asyncio.TaskGroup() as group:
                group.create_task(self._reconcile_settings(client, replica))
                group.create_task(self._watch_changes(replica))

    async def run_vswitchd(self) -> None:
        """Keep ovs-vswitchd; whenever it is back, addresses and links are asserted again."""
        await self._configured.wait()
        await self._vswitchd.run()

    async def run_addresses(self) -> None:
        """Keep the host's addresses on the bridges that have their interfaces."""
        await self.settled.wait()
        await self.addresses.run(self._request_reconcile)

    async def run_controller(self) -> None:
        """Keep ovn-controller, started once it has something to work with."""
        with task_health.step("ovs-vswitchd to set up the bridges"):
            await self.settled.wait()
        running = daemon.find(self.controller_spec)
        if running is not None and not daemon.matches_spec(self.controller_spec, running):
            await daemons.set_tls_keys(self._cluster, self._layout)
        await self._await_sb()
        await self._controller.run()

    async def run_filter(self) -> None:
        """Keep the host's own stack apart from what Open vSwitch forwards, whoever reloads the packet filter."""
        await self.settled.wait()
        bridges = (*map(provider_bridge, self._host.uplinks), *map(vlan_bridge, self._host.uplinks))
        closed = (name for name in bridges if name not in self.addresses.bridges)
        provider_ports = ProviderPorts(closed, self._host.address)
        with RulesetMonitor() as news:
            while True:
                if interface_indexes(self._host.uplinks.values()) != self._uplinks:
                    await self._set_links_up()
                is_changed = news.has_changed()
                await provider_ports.reconcile(is_filtered=not is_changed)
                if is_changed and self.datapath is Datapath.NETDEV:
                    taken = [*self.addresses.ports, *(port.name for port in self._attached.values())]
                    lost = await keep_in_userspace(*filter(has_interface, taken))
                    if lost:
                        _log.warning(FILTER_RESTORED, extra={"interfaces": lost})
                await asyncio.sleep(FILTER_POLL_S)

    def attach(self, port: WantedPort) -> None:
        """Want a workload's port on br-int."""
        self._absent.discard(port.mark)
        if self._attached.get(port.mark) != port:
            self._attached[port.mark] = port
            self._request_reconcile()

    def has_port(self, port: WantedPort) -> bool:
        """Whether Open vSwitch's database has a workload's port on br-int."""
        bridge = view_of(self.replica).bridges.get(INTEGRATION_BRIDGE) if self.replica is not None else None
        there = bridge.ports.get(port.name) if bridge else None
        return there is not None and there.mark == port.mark

    def detach(self, mark: str) -> None:
        """Want the port of that mark gone."""
        self._attached.pop(mark, None)
        if mark not in self._absent:
            self._absent.add(mark)
            self._request_reconcile()

    def use_southbound(self, remote: str) -> None:
        """Want ovn-controller to get SB from there; "" is from the members."""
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
            self._changed.set()
            self.news.set()

    async def _reconcile_settings(self, client: Client, replica: Replica) -> None:
        while True:
            self._changed.clear()
            asked, self._requested = self._requested or not self.settled.is_set(), False
            began = time.monotonic()
            view = view_of(replica)
            wanted = self.addresses.wanted_switch(view, tuple(self._attached.values()), self._absent, self._southbound)
            steps = plan_switch(keeping_flows(wanted, self._host, has_flows=self._has_flows), view)
            if steps and repair_pause.is_active and self._configured.is_set():
                await repair_pause.wait_until_over()
                continue
            if steps:
                with task_health.step("ovsdb-server to commit the switch's settings"):
                    await client.transact(transaction_of(steps, view))
                took_ms = round((time.monotonic() - began) * 1000)
                _log.info(SWITCH_SET, extra={"steps": [type(step).__name__ for step in steps], "took_ms": took_ms})
                if not asked:
                    _log.warning(SWITCH_REPAIRED, extra={"what": describe_steps(steps, view)})
                if self.settled.is_set() and any(isinstance(step, AddBridge | SetBridge) for step in steps):
                    await replica.wait_until(is_settled, timeout_s=SETTLE_TIMEOUT_S)
                    await self._set_links_up()
            self._configured.set()
            await self._changed.wait()
            if steps and not self._requested and self.settled.is_set():
                await asyncio.sleep(REPAIR_PAUSE_S)

    @property
    def _other_gateways(self) -> dict[str, str]:
        """Return the addresses of the other gateways by name; nothing on a host that is none."""
        if Role.GATEWAY not in self._host.roles:
            return {}
        others = (host for host in self._cluster.hosts if Role.GATEWAY in host.roles and host.name != self._host.name)
        return {host.name: host.address for host in others}

    async def _underlay_bridge(self, replica: Replica) -> str:
        """Return the bridge that has this host's own address: ours, or one to which an administrator has given it."""
        if self.addresses.own:
            return self.addresses.bridge_for(self.addresses.own)
        carriers = await interfaces_with_address(self._host.address)
        return next((name for name in carriers if name in view_of(replica).bridges), "")

    async def _prepare_gate(self) -> None:
        self._expect_flows(are_there=False)
        if self._gate is not None:
            await self._gate.prepare()

    async def _bring_into_service(self) -> None:
        """Settle an ovs-vswitchd that was started or adopted; its tunnels open last."""
        if self.replica is None or self._gate is None:
            return
        running = daemon.find(self.vswitchd_spec)
        if self._released not in (None, running):  # its own monitor has started another one
            self._expect_flows(are_there=False)
        await self.replica.wait_until(is_settled, timeout_s=SETTLE_TIMEOUT_S)
        if self._gate.is_serving(running):
            await self._ensure_links()
        else:
            await self._gate.block_tunnels_only()
            await self._ensure_links()
            with task_health.step("ovn-controller to install its flows; the tunnels stay closed until then"):
                await self._gate.release(running)
            if daemon.find(self.vswitchd_spec) != running:
                return
            await self._gate.rearm(running)
        self._released = running
        self._expect_flows(are_there=True)
        self.news.set()

    def _expect_flows(self, *, are_there: bool) -> None:
        if self._has_flows is not are_there:
            self._has_flows = are_there
            self._request_reconcile()

    async def _ensure_links(self) -> None:
        """Bring links and addresses into place; safe to repeat."""
        began = time.monotonic()
        await self.addresses.place_own(self._request_reconcile)
        await self._set_links_up()
        self.settled.set()
        _log.info(SWITCH_READY, extra={"took_ms": round((time.monotonic() - began) * 1000)})

    async def _set_links_up(self) -> None:
        # A missing uplink is reported by its measurement. It must not keep the rest of the host out of service.
        uplinks = interface_indexes(self._host.uplinks.values())
        up = [*map(provider_bridge, self.addresses.host.physnets), *uplinks]
        if up:
            await run("ip", "-batch", "-", stdin="".join(f"link set {name} up\n" for name in up))
        if self.datapath is Datapath.NETDEV:
            await give_to_userspace(*filter(has_interface, self.addresses.ports))
        self._uplinks = uplinks
        self.addresses.recheck()

    async def _await_sb(self) -> None:
        """Return when SB has a leader and ovn-northd has made SB_Global, or after the patience.

        Without that row ovn-controller dies, and its monitor then waits 10 s.
        """
        remotes, tls = self._cluster.remotes(Database.SB), tls_of(self._cluster)
        try:
            async with asyncio.timeout(SB_TIMEOUT_S), Client(Database.SB.value, remotes, tls=tls) as client:
                # A host that came back while no member can be had may have been given a copy instead.
                while not (self._has_southbound.is_set() or await has_sb_global(client)):
                    await asyncio.sleep(SB_POLL_S)
        except TimeoutError:
            _log.warning(CONTROLLER_UNSEEN_SB, extra={"waited_s": SB_TIMEOUT_S})
