"""Reports the impact that a host's failure would have now, based on the same snapshot as `status`."""

from __future__ import annotations

from ovenbird.api.diagnosis.schemas import FailureImpact
from ovenbird.api.status.status import StatusReporter
from ovenbird.controller.service import ControllerService
from ovenbird.operations.records import unknown_host
from ovenbird.plan.status.failure_impact import consequences


async def loss_json(service: ControllerService, reporter: StatusReporter, host: str) -> FailureImpact:
    """Return the response to `GET /v1/hosts/{name}/loss`."""
    names = [one.name for one in service.cluster.hosts]
    if host not in names:
        raise unknown_host(host, names)
    snapshot, _ = await reporter.cached_status()
    return {"host": host, "consequences": list(consequences(snapshot, host))}
