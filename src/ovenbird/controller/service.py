"""Assembles a controller candidate from the store, the election, the reconciler and the other tasks.

Each central host runs one inside its agent. All tasks run from the start, so that a standby's replicas are current, but
only the active controller writes to NB. A task that fails emits an event and restarts; it must never stop the others.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from types import TracebackType
from typing import Self

from ovenbird.controller.election.heartbeat import PulseWatch, send_heartbeats
from ovenbird.controller.election.leadership import Leadership
from ovenbird.controller.events import Events
from ovenbird.controller.gateways.estimates import GatewayEstimates
from ovenbird.controller.gateways.foreign_ports import delete_stale_preferences
from ovenbird.controller.gateways.health import GatewayHealth
from ovenbird.controller.gateways.history import GatewayHistory
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.hosts.heartbeat_locks import HeartbeatLocks
from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.reconcile.hosts import RemovedHostCleanup, delete_used_join_tokens, keep_chassis_hostnames
from ovenbird.controller.reconcile.load_balancers import DeadTargets, Holders
from ovenbird.controller.reconcile.membership import Installations
from ovenbird.controller.reconcile.migration import Arrivals
from ovenbird.controller.reconcile.quorum_outages import log_quorum_outages
from ovenbird.controller.reconcile.realisation import Realisation
from ovenbird.controller.reconcile.reconcile import AUDIT_EVERY_S, Reconciler
from ovenbird.controller.reconcile.state_events import StateEvents
from ovenbird.controller.reconcile.unreachable_targets import UnreachableTargets
from ovenbird.controller.reconcile.upgrade import Upgrade
from ovenbird.controller.records.active_report import problems_in, read_active_report, report_of
from ovenbird.controller.records.requests import keep_shared_hosts
from ovenbird.controller.store.problems import ObjectProblem
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.unpacking import Unpacking
from ovenbird.controller.supervisor import keep_running
from ovenbird.controller.workloads.inventory import RunningView
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.objects.kinds import Key
from ovenbird.model.reports.facts import ActiveControllerReport
from ovenbird.plan.election.leadership import Timers
from ovenbird.plan.northbound.foreign_addresses import foreign_addresses


class ControllerService:
    """The controller of one central host. Use `async with ControllerService(cluster, node) as service`."""

    def __init__(
        self,
        cluster: Cluster,
        node: str,
        *,
        remotes: Mapping[Database, Sequence[str]] | None = None,
        timers: Timers | None = None,
        audit_every_s: float = AUDIT_EVERY_S,
        is_in_place: Callable[[], bool] = lambda: True,
    ) -> None:
        """`remotes` overrides the configured remotes per database. For `is_in_place`, see `Leadership`."""
        chosen = remotes or {}
        self.cluster = cluster
        self.node = node
        self.events = Events(node)
        self.nb = NbWatch(cluster, self.events, remotes=chosen.get(Database.NB))
        self.store = Store(
            cluster,
            self.events,
            remotes=chosen.get(Database.OVENBIRD),
            capabilities=lambda: self.nb.capabilities,
            foreign=lambda: foreign_addresses(self.nb.index),
        )
        self.sb = SbWatch(cluster, self.events, remotes=chosen.get(Database.SB))
        timers = timers or Timers()
        self.pulses = PulseWatch(self.store.client, self.events, timers.pulse)
        inputs = (self.store, self.nb, self.pulses, self.events)
        self.leadership = Leadership(node, *inputs, timers=timers, is_in_place=is_in_place)
        self.realisation = Realisation(self.store, self.nb, self.sb)
        self.running = RunningView(self.store, self.nb, self.sb, away=self._unreachable)
        self.gateways = GatewayView(
            node,
            self.store,
            self.sb,
            self.realisation.heartbeat_age_s,
            foreign=self.running.foreign,
            bound=self.running.bound,
        )
        self.gateway_health = GatewayHealth(self.store, self.gateways)
        self.unreachable_targets = UnreachableTargets(
            self.store, self.nb, self.sb, self.gateways, self.events, bound=self.running.bound
        )
        self.reconciler = Reconciler(
            self.store,
            self.nb,
            self.leadership,
            self.events,
            self.gateways,
            self.realisation,
            Holders(self.store, self.nb, self.sb),
            sb=self.sb.client,
            arrivals=Arrivals(self.store, self.nb, self.running.bindings_on),
            unreachable=self.unreachable_targets,
            audit_every_s=audit_every_s,
        )
        self.gateway_estimates = GatewayEstimates(
            self.store, self.leadership, self.gateways, self.gateway_health, self.events
        )
        self.gateway_history = GatewayHistory(
            self.store, self.leadership, self.gateways, self.reconciler, self.gateway_estimates, self.events
        )
        self.dead_targets = DeadTargets(
            self.sb,
            self.events,
            is_leader=self._may_repair,
            dead=self.unreachable_targets.dead_hosts,
            is_excluded=self.unreachable_targets.is_excluded,
            bound=self.running.bound,
            is_declared=lambda port: port in self.store.inventory.of_kind("Port"),
        )
        self.left_hosts = RemovedHostCleanup(
            self.store,
            self.sb,
            self.events,
            is_leader=self._may_repair,
            silent_s=self.realisation.heartbeat_age_s,
        )
        self.installations = Installations(self.store, lambda: self.leadership.is_leader)
        self.upgrade = Upgrade(
            node,
            self.store,
            {Database.NB: self.nb.client, Database.SB: self.sb.client},
            self.events,
            is_leader=self._may_repair,
            silent_s=self.realisation.heartbeat_age_s,
        )
        self.state_events = StateEvents(
            self.store,
            self.leadership,
            self.gateways,
            self.reconciler,
            self.events,
            silent_s=self.realisation.heartbeat_age_s,
        )
        self.unpacking = Unpacking(self.store, self.leadership, self.events)
        self.store.subscribe(lambda _: self.unpacking.wake())
        self.sb.subscribe(self.gateway_history.observe)
        self.sb.subscribe(self.reconciler.recheck_gateways)
        self.store.subscribe(lambda _: self.leadership.wake())
        self.nb.subscribe(lambda _: self.leadership.wake())
        self.pulses.subscribe(self.leadership.wake)
        self._parts = contextlib.AsyncExitStack()
        self._tasks: list[asyncio.Task[None]] = []

    def follow_hosts(self, cluster: Cluster) -> None:
        """Take a configuration with other compute or central hosts. Parts that need them read `store.cluster`."""
        if cluster.centrals != self.cluster.centrals:
            self.store.client.set_remotes(cluster.central_remotes(Database.OVENBIRD))
            self.nb.client.set_remotes(cluster.remotes(Database.NB))
            self.sb.client.set_remotes(cluster.central_remotes(Database.SB))
        self.cluster = self.store.cluster = cluster
        self.sb.names = cluster.chassis_names

    @property
    def problems(self) -> Mapping[Key, tuple[ObjectProblem, ...]]:
        """The objects that cannot be realised, with their problems. A standby knows only the first few."""
        return self.reconciler.problems if self.leadership.is_leader else problems_in(self.active_report())

    def active_report(self) -> ActiveControllerReport | None:
        """Return the active controller's report, or None if there is no current one."""
        epoch = self.leadership.epoch
        if epoch is None:
            return read_active_report(self.store.state, time.time())
        return report_of(epoch, self.reconciler.problems, self.gateways.state.assessment)

    def failed_checks(self) -> dict[str, dict[str, str]]:
        """Return the reasons why assigned gateways are unsuitable, by gateway port and gateway."""
        report = None if self.leadership.is_leader else self.active_report()
        return self.gateway_health.failed_checks(report.unfit if report else {})

    def _may_repair(self) -> bool:
        return self.leadership.is_leader and not self.store.paused

    def _unreachable(self) -> Mapping[str, str]:
        return self.gateways.unreachable()

    def _gateway_ports(self) -> Collection[str] | None:
        """Return the names of all gateway ports if this is the active controller, and it knows them."""
        is_known = self.store.synced and self.nb.synced and self.running.bound() is not None
        return self.gateways.active_gateways().keys() if self.leadership.is_leader and is_known else None

    async def _beat(self) -> None:
        leadership = self.leadership
        await send_heartbeats(self.store.client, leadership.timers.pulse, lambda: leadership.epoch)

    async def __aenter__(self) -> Self:
        async with contextlib.AsyncExitStack() as parts:
            for part in (self.store, self.pulses, self.nb, self.sb, self.running):
                await parts.enter_async_context(part)
            self._parts = parts.pop_all()
        runs = {
            "election": self.leadership.run,
            "heartbeat": self._beat,
            "reconcile": self.reconciler.run,
            "unpack": self.unpacking.run,
            "gateway-history": self.gateway_history.run,
            "gateway-estimates": self.gateway_estimates.run,
            "dead-targets": self.dead_targets.run,
            "unreachable-targets": lambda: self.unreachable_targets.run(self.reconciler.recheck_gateways),
            "removed-hosts": self.left_hosts.run,
            "installations": self.installations.keep_records,
            "second-cluster": self.installations.watch_removed,
            "used-join-tokens": lambda: delete_used_join_tokens(self.store, lambda: self.leadership.is_leader),
            "stale-preferences": lambda: delete_stale_preferences(self.store, self._gateway_ports),
            "chassis-hostnames": lambda: keep_chassis_hostnames(self.store, self.sb, is_leader=self._may_repair),
            "heartbeat-locks": HeartbeatLocks(self.store, lambda: self.leadership.is_leader).run,
            "shared-hosts": lambda: keep_shared_hosts(self.store, lambda: self.leadership.is_leader),
            "workloads": self.running.run,
            "arrivals": lambda: self.running.on_bindings(self.reconciler.recheck_migrations),
            "upgrade": self.upgrade.run,
            "state-events": self.state_events.run,
            "quorum-outages": lambda: log_quorum_outages(self.store),
        }
        self._tasks = [
            asyncio.create_task(keep_running(name, run, self.events), name=name) for name, run in runs.items()
        ]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for task in reversed(self._tasks):
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        await self._parts.__aexit__(kind, error, trace)
