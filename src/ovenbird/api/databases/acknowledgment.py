"""Holds back the response to a change until the standbys of active-backup databases have it (ADR 0063).

The controller's own writes do not wait, so a standby that has failed delays no gateway failover.
"""

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.http.boundary import DRY_RUN, Handler, Result
from ovenbird.controller.store.store import Store
from ovenbird.controller.store.writer import unacknowledged
from ovenbird.plan.databases.lineage import Lineage


def acknowledging(store: Store, handler: Handler) -> Handler:
    """Return a handler that succeeds only when its writes survive a failover."""

    async def acknowledged(request: Request) -> Result:
        written: list[Lineage] = []
        token = unacknowledged.set(written)
        try:
            result = await handler(request)
        finally:
            unacknowledged.reset(token)
        has_failed = isinstance(result, Response) and result.status_code >= 400
        if not (has_failed or getattr(request.state, DRY_RUN, False)):
            for lineage in tuple(written):
                await store.wait_for_standbys(lineage)
        return result

    return acknowledged
