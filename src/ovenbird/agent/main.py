"""The agent's life cycle: it starts the tasks for the host's roles and runs them until it is stopped.

Tasks start in the order in which the network needs them. Modules that are slow to import (controller, API, reporter)
are loaded only after the daemons are starting. Stopping the agent never stops a daemon.
"""

import asyncio
import importlib
import logging
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from dataclasses import replace
from enum import Enum
from functools import partial
from logging.handlers import BufferingHandler
from typing import TYPE_CHECKING

from ovenbird.agent.clients import agent_client
from ovenbird.agent.hosts.removal import ask_other_centrals
from ovenbird.agent.hosts.shutdown import Shutdown
from ovenbird.agent.identity import check_address, require_tls
from ovenbird.agent.migration import migrate
from ovenbird.agent.status.hung_peers import HungPeers
from ovenbird.agent.tasks.ipsec import IpsecTask
from ovenbird.central.retiring import database_files, retirement_tasks
from ovenbird.central.tier import Tier
from ovenbird.model.cluster import Cluster, Database, Host, Role, Timers
from ovenbird.model.errors import Refused
from ovenbird.model.layout import Layout
from ovenbird.model.records.membership import Standing
from ovenbird.ovsdb import Client
from ovenbird.process.agent_state import withheld
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.shared_runs import PromptRuns
from ovenbird.process.system.addresses import is_local
from ovenbird.process.task_supervisor import supervise_task
lazy from ovenbird.central.active_backup.management import watch_management
lazy from ovenbird.central.active_backup.tier import ActiveBackupTier
lazy from ovenbird.central.backups.backups import Backups
lazy from ovenbird.central.backups.export import export_backups
lazy from ovenbird.central.conversion import convert, needs_conversion
lazy from ovenbird.central.raft.tier import CentralTier
lazy from ovenbird.host.chassis.chassis import Chassis
lazy from ovenbird.host.chassis.firewall.packet_filter import keep_packet_filter
lazy from ovenbird.host.chassis.ovn_controller.pause import apply_pauses
lazy from ovenbird.host.chassis.southbound.source import Southbound
lazy from ovenbird.host.tunnels.userspace_routes import keep_tunnel_neighbors

if TYPE_CHECKING:
    from ovenbird.agent.access.certificates import CertificateRenewer
    from ovenbird.agent.access.encryption import TlsEnrollment
    from ovenbird.agent.rbac import AccessMigration
    from ovenbird.agent.sections import Section
    from ovenbird.controller.service import ControllerService
    from ovenbird.host.bgp.bird import Bird
    from ovenbird.host.gateways.announcing.confirmation import NextHopConfirmation
    from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
    from ovenbird.host.gateways.probes.cpu_pressure import CpuPressureMonitor
    from ovenbird.host.workloads.declared_port import ObjectWatch
    from ovenbird.host.workloads.requests import MarkWatch
    from ovenbird.model.reports.facts import HostFacts

AGENT_STARTED = "agent.started"
AGENT_STOPPED = "agent.stopped"
HOST_WITHOUT_ADDRESS = "host.without_address"
ADDRESS_POLL_S = 2.0
BOOT_ANSWER_TIMEOUT_S = 1.0
"""How long a central host that is down delays another host's start."""
STOP_TIMEOUT_S = 1.5
"""Time that the tasks get to finish after SIGTERM, before the process exits anyway."""

_log = logging.getLogger(__name__)
_early_records = BufferingHandler(1000)
"""Keeps the repairs of a boot until the module that reports them is loaded."""


class ExitReason(Enum):
    """Why an agent has exited."""

    REQUESTED = "stop requested"
    CONFIG_CHANGED = "the cluster configuration has changed"
    HOST_REMOVED = "the host was removed from the cluster"
    INSTALLATION_REMOVED = "this installation was removed earlier, and another machine may have the host's name"


class Agent:
    """One host's agent."""

    def __init__(self, cluster: Cluster, host: Host, layout: Layout | None = None) -> None:
        self._cluster = cluster
        self._host = host
        self._layout = layout or Layout()
        self._tasks: list[asyncio.Task[None]] = []
        self.tier: Tier | None = None
        self._marks: dict[str, str] = {}
        """The marks that this host monitors (`model.records.marks`)."""
        self.chassis: Chassis | None = None
        self.southbound: Southbound | None = None
        self._ipsec: IpsecTask | None = None
        self._sb_client = agent_client(cluster, host, Database.SB)
        """Shared by the tasks of a chassis, because each connection costs the servers time."""
        self._service: ControllerService | None = None
        self.access: AccessMigration | None = None
        self._certificate: CertificateRenewer | None = None
        self.encryption: TlsEnrollment | None = None

    async def run(self, ended: asyncio.Event) -> ExitReason:
        """Run until `ended` is set, or until the cluster configuration changes.

        Raises `Refused` if this host does not match the configuration.
        """
        began = time.monotonic()
        try:
            await check_address(self._cluster, self._host, self._layout.state_dir / "underlay.json")
        except Refused as error:
            if not self._cluster.declared:
                raise
            return await self._wait_for_address(error, ended)
        require_tls(self._cluster, self._layout)
        await migrate(self._cluster, self._host, self._layout)
        if await self._was_removed():
            return ExitReason.INSTALLATION_REMOVED
        logging.getLogger("ovenbird").addHandler(_early_records)
        # Run every check that can refuse before starting anything.
        chassis = await Chassis.prepare(self._cluster, self._host, self._layout) if self._host.is_chassis else None
        client = agent_client(self._cluster, self._host, Database.OVENBIRD)
        repairs.hung_peers = HungPeers(self._host, lambda: self._cluster, client).ask
        if self._host.is_central:
            here = self._cluster, self._host, self._layout
            tier = ActiveBackupTier(*here) if self._cluster.is_active_backup else CentralTier(*here, client)
            tier.port_filter.marks = self._marks
            await tier.port_filter.close()
            self._add_central(tier)
        else:
            for name, end in retirement_tasks(self._cluster, self._host, self._layout).items():
                self._add(name, end)
        if chassis is not None:
            self._add_chassis(chassis)
        roles = sorted(role.value for role in self._host.roles)
        took_ms = round((time.monotonic() - began) * 1000)
        _log.info(AGENT_STARTED, extra={"roles": roles, "pid": os.getpid(), "took_ms": took_ms})
        async with client, self._sb_client if chassis is not None else nullcontext():
            try:
                # Run the slow imports while the daemons start, not before.
                await asyncio.to_thread(_import_slow_modules, self._host, encrypted=bool(self._cluster.tls))
                if self._host.bgp is None and (self._layout.bird_run / "bird.pid").exists():
                    await self._stop_bird()
                self._add_reporting(client)
                if self.tier is not None:
                    self._add("controller", self._run_controller)
                return await self._wait_for_exit(ended, client)
            finally:
                await self._stop()

    async def _was_removed(self) -> bool:
        """Ask the cluster before the first daemon starts, so that a removed host never claims its former routers."""
        cluster, layout = self._cluster, self._layout
        if cluster.declared and layout.leaving_flag.exists():
            return True
        if not (cluster.declared and cluster.tls) or any(layout.ovn_run.glob("ovn*.pid")):
            return False
        answer = await ask_other_centrals(cluster, self._host.name, layout, timeout_s=BOOT_ANSWER_TIMEOUT_S)
        return answer.standing is Standing.REMOVED

    async def _wait_for_address(self, why: Refused, ended: asyncio.Event) -> ExitReason:
        """Start nothing until this host has its declared address, or the declaration changes."""
        hint = (
            f"if the address has changed, declare the new one: run `ovenbird apply` for Host/{self._host.name} on "
            "another central host; if this machine is a copy of that host, run `ovenbird host reset` here"
        )
        _log.error(HOST_WITHOUT_ADDRESS, extra={"error": str(why), "hint": hint})
        async with agent_client(self._cluster, self._host, Database.OVENBIRD) as client:
            last = asyncio.create_task(self._wait_for_exit(ended, client))
            while not last.done() and not is_local(self._host.address):
                await asyncio.wait((last,), timeout=ADDRESS_POLL_S)
            if last.done():
                return last.result()
            last.cancel()
            return ExitReason.CONFIG_CHANGED

    async def _wait_for_exit(self, ended: asyncio.Event, client: Client) -> ExitReason:
        """Wait until the agent must exit, and return the reason."""
        stop = asyncio.create_task(ended.wait())
        if not self._cluster.declared:
            changed = (
                [asyncio.create_task(supervise_task("encryption", self.encryption.run))] if self.encryption else []
            )
            await asyncio.wait((stop, *changed), return_when=asyncio.FIRST_COMPLETED)
            for each in (stop, *changed):
                each.cancel()
            return ExitReason.REQUESTED if ended.is_set() else ExitReason.CONFIG_CHANGED
        from ovenbird.agent.cluster_config import ConfigWatcher

        watcher = ConfigWatcher(
            self._cluster, self._host.name, client, self._layout, partial(self._follow_hosts, client)
        )
        changed = [asyncio.create_task(supervise_task("cluster-config", watcher.run))]
        if self.access is not None:
            changed.append(asyncio.create_task(supervise_task("database-access", self.access.run)))
        await asyncio.wait((stop, *changed), return_when=asyncio.FIRST_COMPLETED)
        for each in (stop, *changed):
            each.cancel()
        if ended.is_set():
            return ExitReason.REQUESTED
        if watcher.has_host:
            return ExitReason.CONFIG_CHANGED
        return ExitReason.HOST_REMOVED if watcher.is_name_free else ExitReason.INSTALLATION_REMOVED

    def _follow_hosts(self, client: Client, cluster: Cluster) -> None:
        """Take a configuration with the same `Cluster.fixed_part`."""
        self._cluster = cluster
        client.set_remotes(cluster.remotes(Database.OVENBIRD))
        self._sb_client.set_remotes(cluster.remotes(Database.SB))
        for part in (self.chassis, self._ipsec, self.southbound, self.tier, self._service):
            if part is not None:
                part.follow_hosts(cluster)
        for reader in (self.access, self._certificate):
            if reader is not None:
                reader.cluster = cluster

    def _add(self, name: str, run: Callable[[], Awaitable[None]]) -> None:
        self._tasks.append(asyncio.create_task(supervise_task(name, run), name=name))

    def _add_central(self, tier: Tier) -> None:
        self.tier = tier
        if self._cluster.declared and self._cluster.tls:
            self._add("port-filter", tier.port_filter.run)
        tasks = {f"database-{database.short}": member.run for database, member in tier.members.items()}
        if self._cluster.is_active_backup:
            assert isinstance(tier, ActiveBackupTier)
            tasks["pacemaker"] = partial(self._set_up_pacemaker, tier)
            if self._cluster.has_second_corosync_link:
                tasks["management-network"] = partial(watch_management, self._cluster, self._host, tier.succession)
        tasks |= {"northd": tier.run_northd, "database-maintenance": tier.run_upkeep}
        backups = Backups(self._cluster.name, self._host.name, self._layout)
        tasks |= {"backups": backups.run, "backup-export": partial(export_backups, backups, self._layout)}
        if self._cluster.declared and needs_conversion(self._cluster, self._layout):
            self._add("databases", lambda: self._run_converted(tasks))
            return
        for name, run in tasks.items():
            self._add(name, run)

    async def _run_converted(self, tasks: Mapping[str, Callable[[], Awaitable[None]]]) -> None:
        """Convert the databases to the declared service model, then run the tasks of a central host."""
        await convert(self._cluster, self._host, self._layout)
        async with asyncio.TaskGroup() as group:
            for name, run in tasks.items():
                group.create_task(supervise_task(name, run), name=name)

    async def _set_up_pacemaker(self, tier: ActiveBackupTier) -> None:
        from ovenbird.agent.tasks.pacemaker import set_up

        await set_up(self._cluster, self._host, tier, lambda: self._service.store.nodes() if self._service else ())

    def _add_chassis(self, chassis: Chassis) -> None:
        self.chassis = chassis
        self._ipsec = IpsecTask(self._host, chassis, self._layout)
        self._add("ipsec", self._ipsec.run)
        self._add("conf-db", chassis.run_database)
        self._add("switch", chassis.run_switch)
        self._add("pause-exception", chassis.run_pause_exception)
        self._add("vswitchd", chassis.run_vswitchd)
        self._add("addresses", chassis.run_addresses)
        self._add("ovn-controller", chassis.run_controller)
        self._add("packet-filter", partial(keep_packet_filter, self._host, self._layout, chassis))
        self._add("tunnel-neighbors", partial(keep_tunnel_neighbors, chassis))
        self._add("forwarding", chassis.forwarding.run)
        self._add(
            "controller-pause",
            partial(apply_pauses, chassis.forwarding, chassis.controller_spec, chassis.assumptions.off),
        )
        self.southbound = Southbound(self._cluster, self._host, self._layout, chassis, shared=self._sb_client)
        self._add("southbound", self.southbound.run)

    async def _run_controller(self) -> None:
        """Take part in the controller election, and serve the API whichever central host wins."""
        from ovenbird.api.server import load_calls, serve, serve_network
        from ovenbird.controller.service import ControllerService

        async with ControllerService(self._cluster, self._host.name, is_in_place=self._may_lead) as service:
            self._service = service
            service.follow_hosts(self._cluster)
            socket, layout = self._layout.api_socket, self._layout
            calls = await load_calls(service, layout, self._workload_interfaces)
            from ovenbird.api.status.event_command import forward_events
            from ovenbird.operations.procedures import run_operations  # loaded with the API, in a thread

            async with asyncio.TaskGroup() as group:
                group.create_task(supervise_task("api", lambda: serve(service, socket_path=socket, calls=calls)))
                group.create_task(
                    supervise_task("remote-api", lambda: serve_network(service, self._host, layout, calls))
                )
                group.create_task(supervise_task("operations", lambda: run_operations(service, layout)))
                group.create_task(supervise_task("event-command", lambda: forward_events(service, layout)))

    def _workload_interfaces(self) -> Mapping[str, str]:
        return self.chassis.ports.workloads() if self.chassis is not None else {}

    def _may_lead(self) -> bool:
        """Whether this host's controller may become active. In active-backup mode, only on the active host."""
        return not self._cluster.is_active_backup or self._layout.databases_active.exists()

    def _add_reporting(self, client: Client) -> None:
        from ovenbird.agent.status.facts import MAX_AGE_S, PROMPT_S, gather_facts, with_forwarding
        from ovenbird.agent.status.repairs import collector
        from ovenbird.agent.status.reporter import REPORTER, Reporter
        from ovenbird.agent.tasks.health import health_section
        from ovenbird.agent.tasks.requests import ClusterRequests
        from ovenbird.host.workloads.declared_port import ObjectWatch
        from ovenbird.host.workloads.requests import MarkWatch

        collector.take_over(_early_records)
        news = self.chassis.news if self.chassis else asyncio.Event()
        shutdown = Shutdown(self._layout, self.tier, news, is_urgent=not self._host.is_compute_only)
        bird = self._bird()
        gateway_health = self._add_gateway_health(client, bird)
        marks, objects = MarkWatch(client, self._host), ObjectWatch(client)
        self._add("marks", marks.run)
        sections = self._add_sections(objects)
        outside = (
            self._add_gateway_tasks(gateway_health, marks, bird, shutdown, sections)
            if gateway_health is not None
            else None
        )
        cpu_pressure = self._add_cpu_pressure()
        certificate = self._add_certificate(client, news)
        if self._cluster.has_host_identities:
            from ovenbird.agent.rbac import AccessMigration

            self.access = AccessMigration(self._cluster, self._host, self._marks, self._layout, news)

        requests = ClusterRequests(
            self._host.name, lambda: self._cluster, self.chassis, self._layout, marks, self._marks, news
        )
        self._add("host-requests", requests.run)
        own_health = self._add_section(
            health_section(self._cluster, self._host, self._layout, self.chassis, objects, news)
        )

        # A failure makes the daemons compute, and its report must not wait for them.
        daemons = PromptRuns(
            lambda: gather_facts(self.tier, self.chassis, self.southbound, bird),
            news.set,
            max_age_s=MAX_AGE_S if self._host.is_chassis else 0,
        )

        async def gather() -> HostFacts:
            sources = (self.chassis, gateway_health, cpu_pressure, outside, bird)
            facts = replace(with_forwarding(await daemons.result(PROMPT_S), *sources), leaving=shutdown.is_pending)
            if self.access is not None and self.tier is not None:
                facts = replace(facts, access=self.access.report(self.tier.open_to_all))
            facts = requests.add_responses(facts)
            for section in sections:
                facts = section.add_facts(facts)
            facts = self._ipsec.add_facts(facts) if self._ipsec else facts
            active = self._service.active_report() if self._service and self._service.leadership.is_leader else None
            facts = replace(facts, acting=active, certificate=certificate.report, repairs=collector.latest())
            return own_health.add_facts(facts)

        reporter = Reporter(self._host, client, gather, news=news, marks=self._marks)
        self._add(REPORTER, reporter.run)
        self._add("shutdown", shutdown.run)
        self._add_losses()
        self._add_metrics_server(client, reporter.latest)

    def _add_losses(self) -> None:
        if self._layout.archive_records.exists() or database_files(self._layout) or self.tier is not None:
            self._add("losses", self._examine_archives)

    async def _examine_archives(self) -> None:
        losses = await asyncio.to_thread(importlib.import_module, "ovenbird.operations.databases.losses")
        await losses.Losses(lambda: self._cluster, self._host, self._layout).run()

    def _add_metrics_server(self, client: Client, facts: Callable[[], HostFacts]) -> None:
        """Serve metrics on a host that does not run the API."""
        if self._host.is_central:
            return
        from ovenbird.agent.status.metrics import MetricsServer

        monitored = MetricsServer(self._cluster, self._host, self._layout, client, facts, self._workload_interfaces)
        self._add("metrics", monitored.run_socket)
        if self._cluster.tls:
            self._add("monitoring-api", monitored.run_port)

    def _add_sections(self, objects: ObjectWatch) -> list[Section]:
        """Add the tasks for this chassis' workloads, tunnels and conntrack table."""
        if self.chassis is None:
            return []
        from ovenbird.agent.tasks.chassis import drift_section, follow_changes, tunnel_section, workload_section
        from ovenbird.host.chassis.southbound.neighbors import learn_neighbors

        self._add("conntrack", partial(follow_changes, self._sb_client, self._layout, self.chassis, self._host))
        self._add("neighbors", partial(learn_neighbors, self._sb_client, self._layout, self.chassis, self._host))
        if Role.GATEWAY not in self._host.roles:
            from ovenbird.host.gateways.forwarding.planned_move import MoveRequests

            self._add("handover", MoveRequests(self._host, self.chassis, objects.client).run)
        given = (self._cluster, self._host, self._layout, self.chassis)
        sections = workload_section(*given, objects, self._sb_client), tunnel_section(*given)
        drift = drift_section(self._host, self._layout, self.chassis, objects, self._sb_client)
        return [self._add_section(each) for each in (*sections, drift)]

    def _add_section(self, section: Section) -> Section:
        for name, run in section.tasks.items():
            self._add(name, run)
        return section

    def _add_certificate(self, client: Client, news: asyncio.Event) -> CertificateRenewer | TlsEnrollment:
        """Maintain this host's certificate, or wait for one if the cluster uses plain TCP."""
        if not self._cluster.tls:
            from ovenbird.agent.access.encryption import TlsEnrollment

            self.encryption = TlsEnrollment(self._cluster, self._host, self._marks, news, self._layout)
            return self.encryption
        from ovenbird.agent.access.certificates import CertificateRenewer

        self._certificate = CertificateRenewer(self._cluster, self._host, self._marks, news, self._layout)
        self._add("certificate", self._certificate.run)
        return self._certificate

    def _add_cpu_pressure(self) -> CpuPressureMonitor | None:
        """Measure CPU pressure on a chassis, because the BFD timers depend on it."""
        if self.chassis is None:
            return None
        from ovenbird.host.gateways.probes.cpu_pressure import CpuPressureMonitor

        is_relaxed = self._host.is_compute_only and self._cluster.bfd.detect_ms >= Timers.NORMAL.bfd.detect_ms
        cpu_pressure = CpuPressureMonitor(self.chassis, is_relaxed=is_relaxed)
        self._add("cpu-pressure", cpu_pressure.run)
        return cpu_pressure

    async def _stop_bird(self) -> None:
        from ovenbird.host.bgp.bird import stop_leftover

        await stop_leftover(self._layout)

    def _bird(self) -> Bird | None:
        """Return the BIRD manager on a gateway that uses BGP."""
        if self._host.bgp is None:
            return None
        from ovenbird.host.bgp.bird import Bird

        return Bird(self._cluster, self._host, self._host.bgp, self._layout)

    def _add_gateway_health(self, client: Client, bird: Bird | None) -> GatewayHealthChecks | None:
        """Run the gateway health checks, which detect failures that BFD cannot."""
        if self.chassis is None or Role.GATEWAY not in self._host.roles:
            return None
        from ovenbird.host.gateways.probes.checks import GatewayHealthChecks

        gateway_health = GatewayHealthChecks(self._host, self.chassis, self._layout, client, bird)
        self._add("gateway-health", gateway_health.run)
        return gateway_health

    def _add_gateway_tasks(
        self,
        gateway_health: GatewayHealthChecks,
        marks: MarkWatch,
        bird: Bird | None,
        shutdown: Shutdown,
        sections: list[Section],
    ) -> NextHopConfirmation:
        """Add the tasks that announce, hand over and release this gateway's ports."""
        from ovenbird.agent.tasks.gateways import gateway_tasks

        assert self.chassis is not None
        assert self.southbound is not None
        sources = (self.chassis, self.southbound, gateway_health, marks, bird)
        found = gateway_tasks(self._cluster, self._host, self._layout, *sources)
        for name, run in found.tasks.items():
            self._add(name, run)
        sections.extend(map(self._add_section, found.sections))
        shutdown.active_ports, shutdown.is_moving = found.active_ports, found.is_moving
        return found.next_hops

    async def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            _, stuck = await asyncio.wait(self._tasks, timeout=STOP_TIMEOUT_S)
            for task in stuck:
                _log.warning("part.stuck", extra={"part": task.get_name()})
        withheld.clear()
        _log.info(AGENT_STOPPED)


def _import_slow_modules(host: Host, *, encrypted: bool) -> None:
    """Import only what the host's roles need, because code is most of an agent's memory."""
    is_needed = {
        "agent.status.facts": True,
        "agent.status.reporter": True,
        "agent.tasks.health": True,
        "host.chassis.southbound.neighbors": host.is_chassis,
        "agent.tasks.chassis": host.is_chassis,
        "agent.tasks.gateways": Role.GATEWAY in host.roles,
        "agent.access.certificates": encrypted,
        "controller.service": host.is_central,
    }
    for name in filter(is_needed.get, is_needed):
        importlib.import_module(f"ovenbird.{name}")
