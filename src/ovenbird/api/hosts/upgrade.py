"""The endpoints behind `ovenbird upgrade`."""

from starlette.requests import Request

from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, DryRun
from ovenbird.api.operations.operations import OneOperation, Wait, respond
from ovenbird.api.operations.pause import refuse_paused
from ovenbird.controller.service import ControllerService
from ovenbird.model.layout import Layout
from ovenbird.model.replies import Reply, UpgradePlan, UpgradeStage
from ovenbird.operations.hosts.upgrade import HostUpgrade, is_prepared
from ovenbird.operations.procedures import runner_of


class UpgradeHost(Body):
    """The host to upgrade."""

    host: str
    again: bool = False
    """Start a new upgrade even if one finished within the last hour."""
    force: bool = False
    """Allow an untested OVN release."""
    dry_run: DryRun = False
    wait: Wait = True


class UpgradeAborted(Reply):
    """Whether the host was being upgraded."""

    host: str
    called_off: bool
    """False if the host was not being upgraded."""


READ_S = 10.0
ABORT_S = 50.0
"""Includes the time for another host to take over if the executor is down."""


def upgrade_calls(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the upgrade endpoints."""
    upgrade = HostUpgrade(service, layout)

    async def view(_: Request) -> UpgradePlan:
        """List the hosts in upgrade order, with their versions and blockers."""
        return await upgrade.view()

    async def advance(_: Request, body: UpgradeHost) -> UpgradeStage | OneOperation:
        """Prepare a host for its upgrade by moving routers and leadership away.

        Repeating the request returns the current stage. See `ovenbird docs upgrade`.
        """
        refuse_paused(service)
        started = await upgrade.request(body.host, again=body.again, dry_run=body.dry_run, force=body.force)
        return await respond(service, started, wait=body.wait, until=is_prepared)

    async def abort(request: Request) -> UpgradeAborted:
        """Abort a host's upgrade and return the host to service."""
        refuse_paused(service)
        name = request.path_params["name"]
        if (operation := await upgrade.open_for(name)) is not None:
            await runner_of(service, layout).abort(operation.id, force=False)
            await upgrade.records.wait(operation.id, lambda now: not now.is_open)
        return {"host": name, "called_off": operation is not None}

    path = "/v1/upgrade/hosts"
    return [
        Call("/v1/upgrade", view, Permission.READ, timeout_s=READ_S),
        Call(path, advance, Permission.OPERATE, timeout_s=None, method="POST"),
        Call(f"{path}/{{name}}", abort, Permission.OPERATE, timeout_s=ABORT_S, method="DELETE"),
    ]
