"""The endpoints behind `ovenbird db restart` and `ovenbird db move-leader`."""

from __future__ import annotations

from starlette.requests import Request

from ovenbird.api.databases.maintenance_schemas import MoveLeader, Restart
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.operations.operations import respond
from ovenbird.api.operations.operations_schemas import OneOperation
from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.model.replies import Maintained
from ovenbird.operations.databases.maintenance import Maintenance


def maintenance_routes(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the routes for database maintenance on central hosts."""
    maintenance = Maintenance(service, layout)

    async def restart(_: Request, body: Restart) -> Maintained | OneOperation:
        """Restart a central host's database servers one at a time, and then its ovn-northd.

        It does not restart the host.
        """
        started = await maintenance.request(body.host, (), restarts=True, dry_run=body.dry_run)
        return await respond(service, started, wait=body.wait)

    async def move_leader(_: Request, body: MoveLeader) -> Maintained | OneOperation:
        """Transfer database leadership away from a host."""
        started = await maintenance.request(body.host, body.databases, restarts=False, dry_run=body.dry_run)
        return await respond(service, started, wait=body.wait)

    return [
        Call(path, handler, Permission.OPERATE, timeout_s=None, method="POST")
        for path, handler in (("/v1/hosts/restart", restart), ("/v1/hosts/move-leader", move_leader))
    ]
