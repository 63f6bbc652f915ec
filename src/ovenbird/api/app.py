"""The API's endpoints: parse the request, call the service, render the response. Nothing is decided here."""

import asyncio
from collections.abc import Iterable
from functools import cache, partial
from typing import cast

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ovenbird.api.access.certificates import certificate_routes
from ovenbird.api.access.clients import client_calls
from ovenbird.api.access.users import access_calls, trust_call
from ovenbird.api.changes import Changes
from ovenbird.api.databases.acknowledgment import acknowledging
from ovenbird.api.databases.conversion import conversion_routes
from ovenbird.api.databases.leader import leader_call
from ovenbird.api.databases.losses import loss_calls
from ovenbird.api.databases.maintenance import maintenance_routes
from ovenbird.api.diagnosis.audit import audit_json
from ovenbird.api.diagnosis.check import check_json
from ovenbird.api.diagnosis.connectivity import Connectivity
from ovenbird.api.diagnosis.schemas import Audit, FailureImpact, Findings
from ovenbird.api.diagnosis.security_group_counters import CALL_S as COUNTS_S
from ovenbird.api.diagnosis.security_group_counters import RuleCounts
from ovenbird.api.diagnosis.trace import CALL_S, Tracer
from ovenbird.api.gateways.render import foreign_routers, gateways_json, moves_json
from ovenbird.api.gateways.schemas import Drain, Drained, GatewayHistory, Gateways, HistoryFilter, Move, Moves, Undrain
from ovenbird.api.hosts.backup_hosts import restore_hosts_calls
from ovenbird.api.hosts.bundle_logs import log_calls
from ovenbird.api.hosts.drain import switch_off_json
from ovenbird.api.hosts.hosts import host_routes, leave, loss_json
from ovenbird.api.hosts.join import join_calls
from ovenbird.api.hosts.upgrade import upgrade_calls
from ovenbird.api.http.boundary import JsonResponse, endpoint, on_http_exception
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.connections import USER
from ovenbird.api.http.replies import DryRunOnly, Empty
from ovenbird.api.inspection.routes import inspection_calls
from ovenbird.api.ipsec.routes import ipsec_routes
from ovenbird.api.monitoring.monitors import Monitors, monitor_routes
from ovenbird.api.monitoring.web_directory import WebDirectory, directory_calls
from ovenbird.api.monitoring.web_ui import WebUi, web_ui_calls
from ovenbird.api.objects.foreign import describe_foreign
from ovenbird.api.objects.lists import ObjectLists
from ovenbird.api.objects.objects import (
    describe_object,
    outcome_response,
    progress_json,
)
from ovenbird.api.objects.rollback import history_calls
from ovenbird.api.objects.rollback_and_restore import restore, state_from_rows
from ovenbird.api.objects.schemas import (
    Attach,
    Attachment,
    Attachments,
    ForeignObject,
    Guests,
    ObjectDetails,
    ObjectFilter,
    Objects,
    Outcome,
    Restore,
    RevisionProgress,
    Wait,
)
from ovenbird.api.objects.workloads import attachments_json, guests_json, stored_attachment, where_bound
from ovenbird.api.openapi import ManifestSchema, OpenApiDocument, openapi_document
from ovenbird.api.operations.operations import operation_calls
from ovenbird.api.operations.pause import pause_calls, refuse_paused, refuse_waiting
from ovenbird.api.status.events import EventCalls, event_calls
from ovenbird.api.status.schemas import Status
from ovenbird.controller.gateways.operations import GatewayOperations
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import Requester, current_requester
from ovenbird.model.errors import UserError
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.schema import json_schema
from ovenbird.model.objects.kinds import KINDS, Key
from ovenbird.operations.workload_guards import require_no_guest
from ovenbird.plan.admission.hosts import HOST_KINDS
from ovenbird.plan.admission.pool_usage import NETWORK_KINDS, pool_usage
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.process.background import READING, lane_of_change

READ_S = 10.0
DIAGNOSIS_S = 40.0
"""A diagnosis is needed most on an overloaded host, which takes long to make it."""
WRITE_S = 110.0
AUDIT_S = 90.0
READY_S = 4.0
"""How long a request waits for the Ovenbird database; long enough for one or two elections."""


class Api:
    """Handlers of the main endpoints."""

    def __init__(self, service: ControllerService, monitors: Monitors) -> None:
        self._service = service
        self._store = service.store
        self._lists = ObjectLists(service)
        self._manifest_schema = cache(json_schema)
        self._reporter = monitors.reporter
        self._gateways = GatewayOperations(service)

    async def restore(self, request: Request, body: Restore) -> JsonResponse[Outcome]:
        """Restore objects and attachments from the rows of the Ovenbird database in a backup.

        If `cluster` or `cluster_uuid` is given, a different cluster refuses the request with the code `other_cluster`,
        in a dry run too: see `ovenbird docs backup#backups-of-another-cluster`. It never writes the rows of other
        systems: see `ovenbird docs backup#rows-of-other-systems`.
        """
        lane = lane_of_change(dry_run=body.dry_run)
        backup_state = await lane.run(state_from_rows, dict(body.rows))
        await self._store.ready(READ_S)
        origin = {"cluster": body.cluster, "cluster_uuid": body.cluster_uuid}
        outcome = await restore(
            self._service, backup_state, dict(body.southbound), **origin, dry_run=body.dry_run, force=body.force
        )
        return await lane.run(outcome_response, outcome)

    async def objects(self, request: Request, query: ObjectFilter) -> JsonResponse[Objects]:
        """List the declared objects."""
        # Omit hosts unless they are requested, so that the listing can be applied to any cluster.
        kinds = [_kind(query.kind)] if query.kind else [each for each in KINDS if each not in HOST_KINDS]
        await self._store.ready(READY_S)
        return await self._lists.response(tuple(kinds))

    async def one_object(self, request: Request) -> ObjectDetails:
        """Return one object with its status, the objects that refer to it, and its rows in NB."""
        key = Key(_kind(request.path_params["kind"]), request.path_params["name"])
        await self._store.ready(READY_S)
        found = describe_object(self._service, key)
        if key.kind in NETWORK_KINDS:
            with self._store.state.snapshot() as frozen:
                return {**found, "pool_usage": await READING.run(lambda: pool_usage(frozen.inventory, key))}
        return {**found, **(await where_bound(self._service, key.name))} if key.kind == "Port" else found

    async def foreign_object(self, request: Request) -> ForeignObject:
        """Return a `Port`, `Router` or `Network` that another system created.

        `name` is its name in NB, or its name or ID in Neutron.
        """
        return await describe_foreign(self._service, _kind(request.path_params["kind"]), request.path_params["name"])

    async def wait(self, request: Request, body: Wait) -> RevisionProgress:
        """Wait until every chassis has applied a revision of the desired state."""
        # A partitioned host would wait for a revision that is already realised. Fail, so the client tries another.
        await self._store.ready(READY_S)
        refuse_waiting(self._service, body.revision)
        return progress_json(await self._service.realisation.wait(body.revision, body.timeout_s))

    async def audit(self, request: Request) -> Audit:
        """Return the changes that a full audit would still make to NB.

        Only the active controller's host serves this. The others return 503 with the code `not_acting`.
        """
        await self._store.ready(READY_S)
        return await audit_json(self._service)

    async def check(self, request: Request) -> Findings:
        """Check for single points of failure and misconfiguration."""
        await self._store.ready(READY_S)
        return await check_json(self._service)

    async def loss(self, request: Request) -> FailureImpact:
        """Return the impact that the failure of a host would have now.

        `name` may list hosts and zones, separated by commas. `weaker` means that a service continues with less
        redundancy.
        """
        await self._store.ready(READY_S)
        return await loss_json(self._service, self._reporter, request.path_params["name"])

    async def status(self, request: Request) -> Status:
        """Return the health of the cluster and its components, as `ovenbird status -o json` prints it.

        Anything that could not be queried is null or `unknown`, and the adjacent `why` gives the reason.
        """
        return await self._reporter.report()

    async def attachments(self, request: Request) -> Attachments:
        """List the ports that Ovenbird has attached."""
        await self._store.ready(READY_S)
        return {"attachments": attachments_json(self._service)}

    async def guests(self, request: Request) -> Guests:
        """List the workloads that other systems have plugged in.

        Their type is `guest` or `foreign`: see `ovenbird docs workloads`.
        """
        await self._store.ready(READY_S)
        return {"guests": guests_json(self._service)}

    async def attach(self, request: Request, body: Attach) -> Attachment:
        """Attach a port on a host."""
        if not body.force:
            await self._store.ready(READY_S)
            await require_no_guest(self._service, body.port, body.node)
        spec = body.spec.model_dump(exclude_unset=True)  # a repeated request must equal the stored one
        return stored_attachment(await self._store.attach(body.port, body.node, spec))

    async def detach(self, request: Request) -> Empty:
        """Detach a port."""
        await self._store.detach(request.path_params["port"])
        return {}

    async def gateways(self, request: Request) -> Gateways:
        """List the gateways, and the routers that are active on them.

        An active-active router has one entry per gateway port. The routers of other systems that Ovenbird moves are
        also in `routers`: see `ovenbird docs foreign-routers`.
        """
        return gateways_json(await self._gateways.view(), self._service.running.now())

    async def drain(self, request: Request, body: Drain) -> Drained:
        """Move all routers off a gateway.

        `foreign_routers` lists the other systems' routers on the gateway that Ovenbird does not manage. To wait for a
        drain, repeat it as a dry run with `force` until no entry of `dependents` is moving.
        """
        refuse_paused(self._service)
        outcome = await self._gateways.drain(body.node, force=body.force, overrides=body.force, dry_run=body.dry_run)
        verdict = await switch_off_json(self._service, self._reporter, body.node, dry_run=body.dry_run)
        return {**moves_json(outcome), **foreign_routers(self._service.running.now(), body.node), **verdict}

    async def undrain(self, request: Request, body: Undrain) -> Moves:
        """Return a drained gateway to service."""
        refuse_paused(self._service)
        return moves_json(await self._gateways.undrain(body.node, dry_run=body.dry_run, by_operator=True))

    async def move(self, request: Request, body: Move) -> Moves:
        """Set a router's preferred gateway and move the router there."""
        refuse_paused(self._service)
        return moves_json(await self._gateways.move(body.router, body.to, force=body.force, dry_run=body.dry_run))

    async def rebalance(self, request: Request, body: DryRunOnly) -> Moves:
        """Spread the routers evenly over the healthy gateways."""
        refuse_paused(self._service)
        return moves_json(await self._gateways.rebalance(dry_run=body.dry_run))

    async def gateway_history(self, request: Request, query: HistoryFilter) -> GatewayHistory:
        """List the changes of active gateway, newest first."""
        await self._store.ready(READY_S)
        changes = sorted(self._store.state.gateway_changes.values(), key=lambda change: (-change.at_ms, change.router))
        wanted = query.router and self._service.gateways.foreign.resolve(query.router)
        selected = (change for change in changes if wanted in ("", change.router, router_of(change.router)))
        pinned = self._service.gateways.pinned
        return {"changes": [change.to_json(pinned=change.router in pinned) for change in selected]}

    async def schema(self, request: Request) -> ManifestSchema:
        """Return the JSON Schema of manifests."""
        return cast("ManifestSchema", await READING.run(self._manifest_schema))


def calls_of(service: ControllerService, monitors: Monitors) -> list[Call]:
    """Return all endpoints that a central host serves on its Unix socket."""
    api, layout, events = Api(service, monitors), monitors.reporter.layout, EventCalls(service)
    one, tracer, changes = "/v1/objects/{kind}/{name}", Tracer(service, layout), Changes(service, layout)
    get = partial(Call, right=Permission.READ, timeout_s=READ_S)
    post = partial(Call, right=Permission.OPERATE, timeout_s=WRITE_S, method="POST")
    calls = [
        post("/v1/apply", changes.apply, right=Permission.OBJECTS),
        post("/v1/restore", api.restore),
        post("/v1/delete", changes.delete, right=Permission.OBJECTS),
        get("/v1/objects", api.objects),
        get(one, api.one_object),
        get("/v1/foreign/{kind}/{name}", api.foreign_object),
        Call("/v1/wait", api.wait, Permission.READ, timeout_s=None, method="POST"),
        Call("/v1/audit", api.audit, Permission.READ, timeout_s=AUDIT_S),
        get("/v1/check", api.check, timeout_s=DIAGNOSIS_S),
        get("/v1/hosts/{name}/loss", api.loss, timeout_s=DIAGNOSIS_S),
        get("/v1/status", api.status, timeout_s=DIAGNOSIS_S),
        get("/v1/attachments", api.attachments),
        get("/v1/guests", api.guests),
        post("/v1/attachments", api.attach, right=Permission.OBJECTS),
        Call("/v1/attachments/{port}", api.detach, Permission.OBJECTS, timeout_s=WRITE_S, method="DELETE"),
        get("/v1/gateways", api.gateways),
        get("/v1/gateways/history", api.gateway_history),
        post("/v1/gateways/drain", api.drain),
        post("/v1/gateways/undrain", api.undrain),
        post("/v1/gateways/move", api.move),
        post("/v1/gateways/rebalance", api.rebalance),
        Call("/v1/trace", tracer.trace, Permission.READ, timeout_s=CALL_S),
        Call(
            "/v1/connectivity", Connectivity(service, tracer).check, Permission.OPERATE, timeout_s=None, method="POST"
        ),
        Call("/v1/security-groups/{name}/counters", RuleCounts(service).counts, Permission.READ, timeout_s=COUNTS_S),
        get("/v1/schema", api.schema),
        *history_calls(service),
        *restore_hosts_calls(service),
        *log_calls(service),
        *inspection_calls(service),
        *operation_calls(service, layout),
        *pause_calls(service),
        *loss_calls(service),
        *upgrade_calls(service, layout),
        *certificate_routes(service, layout),
        *conversion_routes(service, layout),
        *ipsec_routes(service, layout),
        *host_routes(service, layout),
        *maintenance_routes(service, layout),
        leader_call(layout),
        *access_calls(service),
        *client_calls(service),
        *event_calls(events),
        *web_ui_calls(WebUi(service, monitors, events)),
        *directory_calls(WebDirectory(service, monitors.reporter, events)),
        *monitor_routes(monitors),
    ]
    for call in calls:
        if call.is_mutating:
            call.respond = events.recording_refusals(
                endpoint(acknowledging(service.store, call.respond), timeout_s=None)
            )

    @cache
    def document() -> OpenApiDocument:
        return openapi_document([*calls, *network_only_calls(service, layout)])

    async def openapi(_: Request) -> OpenApiDocument:
        """Return the OpenAPI document."""
        return await READING.run(document)

    calls.append(get("/v1/openapi.json", openapi))
    return calls


def network_only_calls(service: ControllerService, layout: Layout) -> list[Call]:
    """Return the endpoints that are not served on the Unix socket, for the OpenAPI document."""
    return [trust_call(service), *join_calls(service, partial(leave, service, layout))]


def make_app(calls: Iterable[Call]) -> Starlette:
    """Return the application for the Unix socket, whose users may call every endpoint."""
    return Starlette(
        routes=[_with_local_user(call) for call in calls], exception_handlers={HTTPException: on_http_exception}
    )


def _with_local_user(call: Call) -> Route:
    """Return a route that records which local user makes a change."""

    async def asked(request: Request) -> Response:
        user = getattr(request.state, USER)
        current_requester.set(
            Requester(name=await asyncio.to_thread(user.name)) if call.is_mutating and user is not None else None
        )
        return await call.respond(request)

    return Route(call.path, asked, methods=list(call.methods or ()))


def _kind(text: str) -> str:
    if text not in KINDS:
        raise UserError(f'unknown kind "{text}"', code="unknown_kind", hint=f"valid kinds: {', '.join(KINDS)}")
    return text
