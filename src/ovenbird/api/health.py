"""Yes or no for load balancers and scripts: 200 or 503, with the reason in the body.

What concerns this host is asked of its own daemons, within a second: a load balancer does not wait for the whole look
that `status` takes.
"""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.boundary import NOT_FOUND, health_response
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.members import probe_member
from ovenbird.api.status import StatusReporter
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import UserError
from ovenbird.model.facts import NorthdState
from ovenbird.plan.declared.gateway_ports import router_of
from ovenbird.plan.health.conditions import Conditions
from ovenbird.plan.health.observation import MemberState
from ovenbird.plan.health.reason import because

READ_S = 5.0


class HealthChecks:
    """The handlers, over one service."""

    def __init__(self, service: ControllerService, reporter: StatusReporter) -> None:
        self._service = service
        self._reporter = reporter

    async def live(self, _request: Request) -> Response:
        """Tell that the agent answers."""
        return health_response(True, f"the agent of {self._service.node} answers")

    async def ready(self, _request: Request) -> Response:
        """Tell whether this host can answer questions and take changes."""
        service = self._service
        reached = {"ovenbird": service.store.synced, "nb": service.nb.synced, "sb": service.sb.synced}
        lost = [name for name, is_reached in reached.items() if not is_reached]
        reason = f"{service.node} does not reach {', '.join(lost)}" if lost else f"{service.node} reaches all databases"
        return health_response(not lost, reason)

    async def leader(self, request: Request) -> Response:
        """Tell whether this host's member leads a database."""
        database = next(one for one in Database if one.short == request.url.path.split("/")[2])
        host = self._service.cluster.host(self._service.node)
        assert host is not None
        member = await probe_member(self._service.cluster, database, host)
        reason = f"the member of {host.name} in {database.short} is {member.state.value}{because(member.why)}"
        return health_response(member.state is MemberState.LEADER, reason)

    async def northd(self, _request: Request) -> Response:
        """Tell whether this host's ovn-northd is active."""
        seen = await self._reporter.local_northd()
        return health_response(
            seen.state is NorthdState.ACTIVE, f"ovn-northd on {seen.host} is {seen.state.value}{because(seen.why)}"
        )

    async def gateway(self, request: Request) -> Response:
        """Answer whether a working gateway is active for all gateway ports of a router, or for the one named."""
        name = request.path_params["router"]
        snapshot, health = await self._reporter.cached_status()
        if snapshot.routers is None:
            return health_response(False, f"who carries {name} is not known{because(snapshot.routers_why)}")
        legs = [one for one in snapshot.routers if name in (one.name, router_of(one.name))]
        if not legs:
            hint = "`ovenbird gateway list` names the routers that gateways carry"
            raise UserError(f"no gateway carries a router {name}", code=NOT_FOUND, subject=f"Router/{name}", hint=hint)
        conditions = Conditions(snapshot, health)
        wrong = [why for leg in legs if (why := conditions.why_not_forwarding(leg))]
        carried = ", ".join(f"{leg.name} is carried by {leg.active}" for leg in legs)
        return health_response(not wrong, "; ".join(wrong) or carried)


def health_routes(checks: HealthChecks) -> list[Call]:
    """Return the routes; each answers HEAD, too."""
    handlers = {
        "live": checks.live,
        "ready": checks.ready,
        **{f"{database.short}/leader": checks.leader for database in Database},
        "northd/active": checks.northd,
        "gateway/{router}": checks.gateway,
    }
    return [
        Call(f"/health/{path}", handler, Permission.MONITOR, timeout_s=READ_S) for path, handler in handlers.items()
    ]
