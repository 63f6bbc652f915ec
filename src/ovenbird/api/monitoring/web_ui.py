"""The web UI: one HTML response with everything it needs, and an endpoint for refreshing its data.

The UI is read-only and shows what `status`, `gateway list`, `gateway history` and `events` print. Text from users and
hosts is passed as data, never as markup. Concurrent viewers share one snapshot.
"""

import heapq
import secrets
from collections.abc import Iterable, Iterator, Mapping
from importlib.resources import files
from typing import Annotated, NamedTuple

from starlette.requests import Request
from starlette.responses import Response

from ovenbird.api.http.boundary import JsonResponse, json_text
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.monitoring.monitors import Monitors
from ovenbird.api.status.events import Event, EventCalls, event_json
from ovenbird.api.status.schemas import StatusSummary
from ovenbird.client.remote import CUT_OFF_HEADER
from ovenbird.controller.gateways.history import CAUSE_TEXT
from ovenbird.controller.gateways.view import active_since, latest_changes
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Host, Role
from ovenbird.model.objects.kinds import FloatingIP, Key
from ovenbird.model.problems import first_few
from ovenbird.model.replies import ActiveSince, GatewayChange, Reply
from ovenbird.model.reports.facts import NorthdState
from ovenbird.model.reports.heartbeat import is_silent
from ovenbird.plan.gateways.health.loss import loss_rates
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import router_between
from ovenbird.plan.status.assessment import Health, active_controller, gateway_liveness, why_unhealthy
from ovenbird.plan.status.observation import RouterView
from ovenbird.plan.status.rules.gateways import gateway_reports
from ovenbird.plan.status.rules.load_balancers import load_balancer_health
from ovenbird.plan.status.views.conditions import WORST_FIRST, Condition, Conditions
from ovenbird.plan.status.views.diagram import Diagram, draw
from ovenbird.plan.workloads.inventory import Workload
from ovenbird.process.background import READING
from ovenbird.process.shared_runs import SharedRuns


class PageItem(Reply):
    """Something that the web UI shows with its state."""

    name: str
    state: str
    note: str


class PageHost(PageItem):
    """A host."""

    address: str
    tunnel_address: str
    zone: str
    roles: list[str]
    is_cut_off: bool
    silent_s: int | None
    databases: dict[str, str]
    does: list[str]


class PageHosts(Reply):
    """The hosts, unhealthy ones first."""

    count: int
    shown: list[PageHost]


class PageRow(PageItem):
    """A row of a table."""

    where: str


class PageTable(Reply):
    """A table, worst rows first."""

    title: str
    kind: str
    """That of its rows, or "" if they have no pages."""
    command: str
    count: int
    shown: list[PageRow]


class PageGateway(PageItem):
    """A gateway of a router."""

    alive: bool | None
    drained: bool
    unfit: str


class PageRouter(PageItem, ActiveSince):
    """A router's gateway port."""

    mode: str
    verdict: str
    active: str | None
    gateways: list[PageGateway]
    changes: list[GatewayChange]


class PageRouters(Reply):
    """The routers, unhealthy ones first."""

    are_known: bool
    count: int
    shown: list[PageRouter]


class Page(StatusSummary):
    """The data of the web UI. Its format may change in any version."""

    hosts: PageHosts
    picture: Diagram
    tables: list[PageTable]
    routers: PageRouters
    events: list[Event]
    causes: dict[str, str]
    """The description of each cause of a gateway change."""


MAX_ROWS = 50


class _Row(NamedTuple):
    name: str
    where: str
    condition: Condition


def tables(conditions: Conditions, view: InventoryView, types: Mapping[str, str]) -> list[PageTable]:
    """Return the tables that have rows. `types` has the type of each attachment by port."""
    running = conditions.snapshot.running
    workloads = (
        _Row(one.port, _whereabouts(one, view, types), conditions.workload(one)) for one in running.workloads()
    )
    balancers = (
        _Row(one.view.name, first_few([each.socket for each in one.view.listeners]), conditions.load_balancer(one))
        for one in load_balancer_health(conditions.snapshot)
    )
    ports = (
        _Row(one.router or one.port, f"on {one.host}" if one.host else "", conditions.gateway_port(one))
        for one in running.gateway_ports
    )
    found = (
        _table("Workloads", "Port", "ovenbird port list", workloads),
        _table("Floating IPs", "FloatingIP", "ovenbird get floatingip", _floating_ips(conditions, view)),
        _table("Load balancers", "LoadBalancer", "ovenbird get loadbalancer", balancers),
        _table("Routers of other systems", "", "ovenbird gateway list", ports),
    )
    return [table for table in found if table["count"]]


def _whereabouts(workload: Workload, view: InventoryView, types: Mapping[str, str]) -> str:
    place = f"{types.get(workload.port, workload.kind.value)} on {workload.host}"
    port = view.get(Key("Port", workload.port))
    return f"{port.assigned.address}, {place}" if port and port.assigned.address else place


def _floating_ips(conditions: Conditions, view: InventoryView) -> Iterator[_Row]:
    for name, declared in view.of_kind("FloatingIP").items():
        if isinstance(spec := declared.spec, FloatingIP):
            router = router_between(spec.network, spec.port, view) or ""
            yield _Row(name, f"{declared.assigned.address} → {spec.port}", conditions.floating_ip(name, spec, router))


def _table(title: str, kind: str, command: str, rows: Iterable[_Row]) -> PageTable:
    found = list(rows)
    shown = heapq.nsmallest(MAX_ROWS, found, key=lambda row: (WORST_FIRST.index(row.condition.state), row.name))
    return {
        "title": title,
        "kind": kind,
        "command": command,
        "count": len(found),
        "shown": [
            {"name": row.name, "where": row.where, "state": row.condition.state, "note": row.condition.note}
            for row in shown
        ],
    }


READ_S = 10.0
CACHE_S = 1.0
"""Requests within this interval get the same data."""
MAX_EVENTS = 40
MAX_HOSTS = 100
MAX_ROUTERS = 60
MAX_CHANGES = 8
"""Maximum number of gateway changes shown for each router."""
_FILES = files("ovenbird.api") / "web"
_SCRIPTS = "page.js", "directory.js", "refresh.js"
"""They form one module."""
_SCRIPT_ESCAPES = {ord(each): f"\\u{ord(each):04x}" for each in "<>&\u2028\u2029"}
"""Characters that could end a script element or a line in it."""


class WebUi:
    """Handlers of the web UI endpoints."""

    def __init__(self, service: ControllerService, monitors: Monitors, events: EventCalls) -> None:
        self._service = service
        self._reporter = monitors.reporter
        self._events = events
        self._pages = SharedRuns(self._build)

    async def page(self, _request: Request) -> Annotated[Response, "text/html"]:
        """Return the HTML of the web UI, which `ovenbird ui` forwards to the browser."""
        shown = await self._pages.recent_result(CACHE_S)
        return _with_cut_off_header(html(shown), shown)

    async def data(self, _request: Request) -> JsonResponse[Page]:
        """Return the data of the web UI. Its format may change in any version."""
        shown = await self._pages.recent_result(CACHE_S)
        return _with_cut_off_header(JsonResponse(shown), shown)

    async def _build(self) -> Page:
        snapshot, health = await self._reporter.cached_status()
        service = self._service
        conditions = Conditions(snapshot, health)
        newest = self._events.since(0)[-MAX_EVENTS:]
        types = {each.port: str(each.spec.get("type")) for each in service.store.attachments()}
        with service.store.state.snapshot() as frozen:
            picture = await READING.run(lambda: draw(conditions, service.cluster.hosts, frozen.inventory))
            listed = await READING.run(lambda: tables(conditions, frozen.inventory, types))
        return {
            **self._reporter.summary(snapshot, health),
            "hosts": hosts(conditions, service.cluster.hosts),
            "picture": picture,
            "tables": listed,
            "routers": self._routers(conditions, health),
            "events": [event_json(each) for each in reversed(newest)],
            "causes": CAUSE_TEXT,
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


def _with_cut_off_header[AnyResponse: Response](response: AnyResponse, shown: Page) -> AnyResponse:
    """Add the header that shows that this host is partitioned, if it is."""
    if shown["cut_off"]:
        response.headers[CUT_OFF_HEADER] = "yes"
    return response


def html(data: Page) -> Response:
    """Return the HTML with embedded data. Its CSP allows only our script, and requests only to the same origin."""
    nonce = secrets.token_urlsafe(16)
    parts = {
        "{{nonce}}": nonce,
        "{{style}}": (_FILES / "page.css").read_text(),
        "{{script}}": "\n".join((_FILES / name).read_text() for name in _SCRIPTS),
        "{{data}}": json_text(data, ensure_ascii=True).translate(_SCRIPT_ESCAPES),
    }
    text = (_FILES / "page.html").read_text()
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


def hosts(conditions: Conditions, declared: tuple[Host, ...]) -> PageHosts:
    """Return each host's state and activity, with unhealthy hosts first."""
    snapshot = conditions.snapshot
    members = {(member.host, view.name): member.state.value for view in snapshot.databases for member in view.members}
    northds = {one.host: one.state for one in snapshot.northds}
    silent = {one.name: one.heartbeat_age_s for one in snapshot.chassis}
    silent |= {one.host: one.age_s for one in snapshot.northds if one.host not in silent}
    gateways = gateway_reports(snapshot)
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
        if rates := loss_rates(host.name, gateways):
            does.append("loss: " + ", ".join(f"{where or 'tunnels'} {rate:g}%" for where, rate in rates.items()))
        if count := len(snapshot.running.on(host.name)):
            does.append(f"{count} workload{'s' * (count != 1)}")
        return {
            "name": host.name,
            "address": host.address,
            "tunnel_address": host.endpoint,
            "zone": host.zone,
            "is_cut_off": host.name in conditions.cut_off,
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
