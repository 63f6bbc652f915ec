"""Passes snapshots of the cluster to the health rules, and renders the result. Concurrent readers share that work."""

import time

from ovenbird.api.operations.operations import open_operations
from ovenbird.api.operations.pause import cluster_pause
from ovenbird.api.status.render import render_status, render_summary
from ovenbird.api.status.schemas import Activity, Status, StatusSummary
from ovenbird.api.status.snapshot import Observer
from ovenbird.central.backups.backups import Backups
from ovenbird.central.backups.export import backup_report
from ovenbird.controller.gateways.view import latest_changes
from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.plan.capabilities import feature_support
from ovenbird.plan.status.assessment import Health, evaluate_health
from ovenbird.plan.status.backups import cluster_backups
from ovenbird.plan.status.observation import (
    Snapshot,
)
from ovenbird.process.shared_runs import SharedRuns

CACHE_S = 1.0


class StatusReporter:
    """Reports the status as one host sees it."""

    def __init__(self, service: ControllerService, layout: Layout) -> None:
        self._service = service
        self.layout = layout
        self.observer = Observer(service, layout)
        self._statuses = SharedRuns(self._evaluate)

    async def report(self) -> Status:
        """Return the response to `GET /v1/status`."""
        snapshot, health = await self._evaluate()
        latest = latest_changes(self._service.store.state.gateway_changes)
        features = feature_support(self._service.nb.capabilities)
        return render_status(snapshot, health, self.summary(snapshot, health), latest, features)

    async def cached_status(self) -> tuple[Snapshot, Health]:
        """Return a status that is at most `CACHE_S` old."""
        return await self._statuses.recent_result(CACHE_S)

    async def _evaluate(self) -> tuple[Snapshot, Health]:
        snapshot = await self.observer.take_snapshot()
        return snapshot, evaluate_health(snapshot)

    def summary(self, snapshot: Snapshot, health: Health) -> StatusSummary:
        """Return the part of the status that the web UI shows too."""
        service = self._service
        own = backup_report(Backups(service.cluster.name, service.node, self.layout), self.layout)
        centrals = {host.name for host in service.cluster.centrals}
        nodes = (node for node in service.store.nodes() if node.name in centrals)
        reported = {node.name: node.facts.backups for node in nodes if node.facts.backups is not None}
        activity: Activity = {
            "pause": cluster_pause(service),
            "operations": open_operations(service),
            "backup": {"host": service.node, "made_s": own.made_s},
            "backups": cluster_backups(reported | {service.node: own}, {service.node, *snapshot.reports}, time.time()),
        }
        return render_summary(snapshot, health, {host.name: host.address for host in service.cluster.hosts}, activity)
