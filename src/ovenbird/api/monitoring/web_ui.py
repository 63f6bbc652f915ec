"""The web UI: one HTML response with everything it needs, and an endpoint for refreshing its data.

The UI is read-only and shows what `status`, `gateway list`, `gateway history` and `events` print. Text from users and
hosts is passed as data, never as markup. Concurrent viewers share one snapshot.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Mapping
from importlib.resources import files
from typing import Annotated, TypeVar

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.http.boundary import JsonResponse, json_text
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.monitoring.monitors import Monitors
from ovenbird.api.monitoring.web_ui_schemas import Page, PageHost, PageHosts, PageItem, PageRouter, PageRouters
from ovenbird.api.monitoring.web_ui_tables import tables
from ovenbird.api.status.events import EventCalls, event_json
from ovenbird.client.remote import CUT_OFF_HEADER
from ovenbird.controller.gateways.latest import active_since, latest_changes
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Host, Role
from ovenbird.model.problems import first_few
from ovenbird.model.replies import ActiveSince, GatewayChange
from ovenbird.model.reports.facts import NorthdState
from ovenbird.model.reports.heartbeat import is_silent
from ovenbird.plan.status.assessment import Health, active_controller, gateway_liveness, why_unhealthy
from ovenbird.plan.status.conditions import WORST_FIRST, Condition, Conditions
from ovenbird.plan.status.diagram import draw
from ovenbird.plan.status.observation import RouterView, Snapshot

READ_S = 10.0
CACHE_S = 1.0
"""Requests within this interval get the same data."""
MAX_EVENTS = 40
MAX_HOSTS = 100
MAX_ROUTERS = 60
MAX_CHANGES = 8
"""Maximum number of gateway changes shown for each router."""
_FILES = files("ovenbird.api") / "web"
_SCRIPT_ESCAPES = {ord(each): f"\\u{ord(each):04x}" for each in "<>&\u2028\u2029"}
"""Characters that could end a script element or a line in it."""

AnyResponse = TypeVar("AnyResponse", bound=Response)


class WebUi:
    """Handlers of the web UI endpoints."""

    def __init__(self, service: ControllerService, monitors: Monitors, events: EventCalls) -> None:
        self._service = service
        self._reporter = monitors.reporter
        self._events = events
        self._lock = asyncio.Lock()
        self._cached: tuple[float, Page] | None = None

    async def page(self, _request: Request) -> Annotated[Response, "text/html"]:
        """Return the HTML of the web UI, which `ovenbird ui` forwards to the browser."""
        shown = await self._current()
        return _with_cut_off_header(html(shown), shown)

    async def data(self, _request: Request) -> JsonResponse[Page]:
        """Return the data of the web UI. Its format may change in any version."""
        shown = await self._current()
        return _with_cut_off_header(JsonResponse(shown), shown)

    async def _current(self) -> Page:
        async with self._lock:
            if self._cached is None or time.monotonic() - self._cached[0] > CACHE_S:
                self._cached = time.monotonic(), self._build(*await self._reporter.cached_status())
            return self._cached[1]

    def _build(self, snapshot: Snapshot, health: Health) -> Page:
        service = self._service
        conditions = Conditions(snapshot, health)
        newest = self._events.since(0)[-MAX_EVENTS:]
        return {
            **self._reporter.summary(snapshot, health),
            "traffic": traffic(snapshot, health),
            "hosts": hosts(conditions, service.cluster.hosts),
            "picture": draw(conditions, service.cluster.hosts, service.store.inventory),
            "tables": tables(conditions, service.store.inventory),
            "routers": self._routers(conditions, health),
            "events": [event_json(each) for each in reversed(newest)],
        }

    def _routers(self, conditions: Conditions, health: Health) -> PageRouters:
        """Return each router's active gateway, standbys and latest changes, with unhealthy routers first."""
        changes: dict[str, list[GatewayChange]] = {}
        pinned = self._service.gateways.pinned
        known = self._service.store.state.gateway_changes
        for _, change in sorted(known.items(), reverse=True):
            recent = changes.setdefault(change.router, [])
            if len(recent) < MAX_CHANGES:
                recent.append(change.to_json(pinned=change.router in pinned))
        snapshot, latest = conditions.snapshot, latest_changes(known)
        live, ports = gateway_liveness(snapshot), snapshot.routers or ()
        shown = sorted(ports, key=lambda port: (WORST_FIRST.index(conditions.router_port(port).state), port.name))
        return {
            "are_known": snapshot.routers is not None,
            "count": len(ports),
            "shown": [
                _router_json(
                    conditions,
                    health,
                    port,
                    live,
                    active_since(latest, port.name, port.active),
                    changes.get(port.name, []),
                )
                for port in shown[:MAX_ROUTERS]
            ],
        }


def web_ui_calls(page: WebUi) -> list[Call]:
    """Return the web UI endpoints."""
    return [
        Call("/page", page.page, Permission.READ, timeout_s=READ_S),
        Call("/v1/page", page.data, Permission.READ, timeout_s=READ_S),
    ]


def _with_cut_off_header(response: AnyResponse, shown: Page) -> AnyResponse:
    """Add the header that shows that this host is partitioned, if it is."""
    if shown["cut_off"]:
        response.headers[CUT_OFF_HEADER] = "yes"
    return response


def html(data: Page) -> Response:
    """Return the HTML with embedded data. Its CSP allows only our script, and requests only to the same origin."""
    nonce = secrets.token_urlsafe(16)
    parts = {
        "{{nonce}}": nonce,
        "{{style}}": (_FILES / "page.css").read_text("utf-8"),
        "{{script}}": (_FILES / "page.js").read_text("utf-8"),
        "{{data}}": json_text(data, ensure_ascii=True).translate(_SCRIPT_ESCAPES),
    }
    text = (_FILES / "page.html").read_text("utf-8")
    for name, part in parts.items():  # the data comes last, so nothing in it is treated as a placeholder
        text = text.replace(name, part)
    rules = (
        f"default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
    headers = {
        "Content-Security-Policy": rules,
        "Cache-Control": "no-store",
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
    }
    return Response(text.encode("utf-8", "replace"), media_type="text/html; charset=utf-8", headers=headers)


def traffic(snapshot: Snapshot, health: Health) -> str:
    """Return a summary of whether all routers have an active gateway."""
    if snapshot.routers is None or any(reason.rule == "router.unknown" for reason in health.reasons):
        return "the routers' active gateways are unknown"
    stranded = [reason.subject for reason in health.reasons if reason.rule == "router.no_gateway"]
    if not stranded:
        return "every router has an active gateway" if snapshot.routers else ""
    return f"{len(stranded)} of {len(snapshot.routers)} routers have no active gateway: {first_few(stranded)}"


def hosts(conditions: Conditions, declared: tuple[Host, ...]) -> PageHosts:
    """Return each host's state and activity, with unhealthy hosts first."""
    snapshot = conditions.snapshot
    members = {(member.host, view.name): member.state.value for view in snapshot.databases for member in view.members}
    northds = {one.host: one.state for one in snapshot.northds}
    silent = {one.name: one.heartbeat_age_s for one in snapshot.chassis}
    silent |= {one.host: one.age_s for one in snapshot.northds if one.host not in silent}
    routers_by_gateway: dict[str, list[str]] = {}
    for router in snapshot.routers or ():
        routers_by_gateway.setdefault(router.active or "", []).append(router.name)

    def host_json(host: Host) -> PageHost:
        states = {view.name: members.get((host.name, view.name), "") for view in snapshot.databases}
        age_s = silent.get(host.name)
        found = conditions.host(host.name)
        does = ["active controller"] if active_controller(snapshot.controller) == host.name else []
        does += ["active ovn-northd"] if northds.get(host.name) is NorthdState.ACTIVE else []
        if there := routers_by_gateway.get(host.name):
            does.append(
                f"active gateway for {', '.join(there[:3])}{f' and {len(there) - 3} more' if len(there) > 3 else ''}"
            )
        if count := len(snapshot.running.on(host.name)):
            does.append(f"{count} workload{'s' * (count != 1)}")
        return {
            "name": host.name,
            "address": host.address,
            "roles": [role.value for role in Role if role in host.roles],
            "state": found.state,
            "note": found.note,
            "silent_s": round(age_s) if is_silent(age_s) else None,
            "databases": states if host.is_central else {},
            "does": does,
        }

    found = sorted(map(host_json, declared), key=lambda host: (WORST_FIRST.index(host["state"]), host["name"]))
    return {"count": len(found), "shown": found[:MAX_HOSTS]}


def _router_json(
    conditions: Conditions,
    health: Health,
    port: RouterView,
    live: Mapping[str, bool | None],
    since: ActiveSince,
    changes: list[GatewayChange],
) -> PageRouter:
    snapshot = conditions.snapshot
    names = dict.fromkeys((*(name for name, _ in port.gateways), *filter(None, (port.active,))))
    return {
        **_item(port.name, conditions.router_port(port)),
        "mode": port.mode,
        "verdict": health.about("router", port.name).value,
        "active": port.active,
        "gateways": [
            {
                **_item(name, conditions.gateway(name, port)),
                "alive": live.get(name),
                "drained": name in snapshot.drained,
                "unfit": why_unhealthy(snapshot, port, name),
            }
            for name in names
        ],
        **since,
        "changes": changes,
    }


def _item(name: str, condition: Condition) -> PageItem:
    return {"name": name, "state": condition.state, "note": condition.note}
