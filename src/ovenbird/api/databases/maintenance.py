"""The endpoints behind `ovenbird db restart` and `ovenbird db move-leader`."""

from typing import Annotated

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, DryRun
from ovenbird.api.operations.operations import OneOperation, Wait, respond
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout
from ovenbird.model.replies import Maintained, one_of
from ovenbird.operations.databases.maintenance import Maintenance


class Restart(Body):
    """The central host whose database servers and ovn-northd to restart."""

    host: str
    dry_run: DryRun = False
    wait: Wait = True


class MoveLeader(Body):
    """The host that gives up leadership of these databases; of all databases if the list is empty."""

    host: str
    databases: list[Annotated[str, one_of(each.short for each in Database)]] = Field(default_factory=list)
    """If empty, all databases."""
    dry_run: DryRun = False
    wait: Wait = True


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
