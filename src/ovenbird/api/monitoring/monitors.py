"""A central host's read-only endpoints for monitoring systems, load balancers and scripts, which poll them often.

Over the network they accept a host certificate or a token (`ovenbird.api.http.auth`). Monitoring systems use the token,
because a certificate would also give access to the databases.
"""

import asyncio
import importlib
import time
from collections import Counter
from collections.abc import Mapping
from types import ModuleType
from typing import Annotated

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.http.boundary import METRICS_TYPE, NOT_FOUND, JsonResponse, health_response
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.operations.pause import cluster_pause
from ovenbird.api.status.status import StatusReporter
from ovenbird.central.databases.probes import probe_member
from ovenbird.controller.gateways.history import CAUSE_TEXT
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.host.workloads.inspection.counters import Interfaces, port_counters
from ovenbird.model.cluster import Database
from ovenbird.model.errors import UserError
from ovenbird.model.replies import HealthCheck
from ovenbird.model.reports.facts import NorthdState
from ovenbird.plan.admission.pool_usage import all_pools
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.status.observation import MemberState
from ovenbird.plan.status.reason import because
from ovenbird.plan.status.rules.gateways import FAILURE_CAUSES
from ovenbird.plan.status.views.conditions import Conditions
from ovenbird.process.background import READING

HEALTH_READ_S = 5.0


class HealthChecks:
    """The handlers of the health check endpoints.

    Checks about this host query its own daemons and finish within a second, because a load balancer would not wait for
    the full snapshot that `status` takes.
    """

    def __init__(self, service: ControllerService, reporter: StatusReporter) -> None:
        self._service = service
        self._reporter = reporter

    async def live(self, _request: Request) -> JsonResponse[HealthCheck]:
        """Report that the agent is responding.

        Every health check responds with status 200 or 503: see `ovenbird docs monitoring#health-check-endpoints`.
        """
        return health_response(True, f"the agent on {self._service.node} is responding")

    async def ready(self, _request: Request) -> JsonResponse[HealthCheck]:
        """Report whether this host can serve reads and writes."""
        service = self._service
        reached = {"ovenbird": service.store.synced, "nb": service.nb.synced, "sb": service.sb.synced}
        lost = [name for name, is_reached in reached.items() if not is_reached]
        reason = (
            f"{service.node} is not connected to {', '.join(lost)}"
            if lost
            else f"{service.node} is connected to all databases"
        )
        return health_response(not lost, reason)

    async def leader(self, request: Request) -> JsonResponse[HealthCheck]:
        """Report whether this host's member is the leader of a database."""
        database = next(one for one in Database if one.short == request.url.path.split("/")[2])
        host = self._service.cluster.host(self._service.node)
        assert host is not None
        member = await probe_member(self._service.cluster, database, host)
        reason = f"the {database.short} member on {host.name} is {member.state.value}{because(member.why)}"
        return health_response(member.state is MemberState.LEADER, reason)

    async def northd(self, _request: Request) -> JsonResponse[HealthCheck]:
        """Report whether this host's ovn-northd is active."""
        seen = await self._reporter.observer.local_northd()
        return health_response(
            seen.state is NorthdState.ACTIVE, f"ovn-northd on {seen.host} is {seen.state.value}{because(seen.why)}"
        )

    async def gateway(self, request: Request) -> JsonResponse[HealthCheck]:
        """Report whether all gateway ports of a router, or the one named, are active on a working gateway."""
        name = request.path_params["router"]
        snapshot, health = await self._reporter.cached_status()
        if snapshot.routers is None:
            return health_response(False, f"the active gateway of {name} is unknown{because(snapshot.routers_why)}")
        ports = [one for one in snapshot.routers if name in (one.name, router_of(one.name))]
        if not ports:
            hint = "`ovenbird gateway list` shows the routers that have a gateway port"
            raise UserError(
                f"there is no router {name} with a gateway port", code=NOT_FOUND, subject=f"Router/{name}", hint=hint
            )
        conditions = Conditions(snapshot, health)
        wrong = [why for port in ports if (why := conditions.why_not_forwarding(port))]
        active = ", ".join(f"{port.name} is active on {port.active}" for port in ports)
        return health_response(not wrong, "; ".join(wrong) or active)


def health_routes(checks: HealthChecks) -> list[Call]:
    """Return the routes. Each also supports HEAD."""
    handlers = {
        "live": checks.live,
        "ready": checks.ready,
        **{f"{database.short}/leader": checks.leader for database in Database},
        "northd/active": checks.northd,
        "gateway/{router}": checks.gateway,
    }
    return [
        Call(f"/health/{path}", handler, Permission.MONITOR, timeout_s=HEALTH_READ_S)
        for path, handler in handlers.items()
    ]


READ_S = 9.0
"""The default scrape timeout of Prometheus is 10 s."""


class Failovers:
    """Counts failovers by router, and sums their outage time.

    The database keeps only the latest gateway changes, but a counter must never decrease.
    """

    def __init__(self, began_ms: float) -> None:
        self._began_ms = began_ms
        self._known: frozenset[tuple[int, str]] | None = None
        self.counts = Counter[str]()
        self.outage_ms = Counter(dict.fromkeys(CAUSE_TEXT, 0))
        """Estimated outage time by cause. Each starts at 0, or Prometheus would not see its first increase."""
        self._with_outage = frozenset[tuple[int, str]]()

    def update(self, changes: Mapping[tuple[int, str], GatewayChangeRecord]) -> None:
        """Count the stored changes that have not been counted yet."""
        known = self._known
        if known is None:
            known = frozenset(each for each in changes if each[0] < self._began_ms)
        new = (changes[each] for each in changes.keys() - known)
        self.counts.update(change.router for change in new if change.cause in FAILURE_CAUSES)
        self._known = frozenset(changes)
        with_outage = frozenset(
            key for key, one in changes.items() if key[0] >= self._began_ms and one.estimate.outage_ms is not None
        )
        for key in with_outage - self._with_outage:
            self.outage_ms[changes[key].cause] += changes[key].estimate.outage_ms or 0
        self._with_outage = with_outage


class Monitors:
    """Handlers of the monitoring endpoints."""

    def __init__(self, service: ControllerService, reporter: StatusReporter, interfaces: Interfaces = dict) -> None:
        self._interfaces = interfaces
        self._service = service
        self.reporter = reporter
        self.checks = HealthChecks(service, reporter)
        self._failovers = Failovers(1000 * time.time())

    async def metrics(self, _request: Request) -> Annotated[Response, METRICS_TYPE]:
        """Return the metrics in the Prometheus text format.

        See `ovenbird docs metrics`.
        """
        service = self._service
        local_stats, metrics = await asyncio.to_thread(_load)
        snapshot, health = await self.reporter.cached_status()
        if service.store.synced:
            self._failovers.update(service.store.state.gateway_changes)
        own = await asyncio.to_thread(local_stats.read_local_stats, service.cluster, service.node, self.reporter.layout)
        with service.store.state.snapshot() as frozen:
            pools = await READING.run(all_pools, frozen.inventory) if service.store.synced else {}
        collector = metrics.CentralCollector(
            snapshot=snapshot,
            health=health,
            own=own,
            pools=pools,
            traffic=port_counters(self._interfaces()),
            failovers=dict(self._failovers.counts),
            outage_ms=dict(self._failovers.outage_ms),
            versions={node.name: node.facts.versions for node in service.store.nodes()},
            paused=cluster_pause(service) is not None if service.store.synced else None,
        )
        return Response(await asyncio.to_thread(metrics.render_metrics, collector), media_type=METRICS_TYPE)


def _load() -> tuple[ModuleType, ModuleType]:
    """Import the metrics modules on first use: they take 0.2 s and 20 MB."""
    return importlib.import_module("ovenbird.api.monitoring.local_stats"), importlib.import_module(
        "ovenbird.api.monitoring.metrics"
    )


def monitor_routes(monitors: Monitors) -> list[Call]:
    """Return the monitoring endpoints."""
    return [
        Call("/metrics", monitors.metrics, Permission.MONITOR, timeout_s=READ_S),
        *health_routes(monitors.checks),
    ]
