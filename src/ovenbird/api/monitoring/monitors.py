"""A central host's read-only endpoints for monitoring systems, load balancers and scripts, which poll them often.

Over the network they accept a host certificate or a token (`ovenbird.api.http.auth`). Monitoring systems use the token,
because a certificate would also give access to the databases.
"""

from __future__ import annotations

import asyncio
import importlib
import time
from collections import Counter
from collections.abc import Mapping
from types import ModuleType
from typing import Annotated

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.http.boundary import METRICS_TYPE
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.monitoring.health import HealthChecks, health_routes
from ovenbird.api.operations.pause import cluster_pause
from ovenbird.api.status.status import StatusReporter
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.plan.status.rules.flapping import FAILURE_CAUSES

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
        self.outage_ms = Counter[str]()
        """Estimated outage time by cause."""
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

    def __init__(self, service: ControllerService, reporter: StatusReporter) -> None:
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
        collector = metrics.CentralCollector(
            snapshot=snapshot,
            health=health,
            own=own,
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
