"""The endpoints behind the web UI's search, its lists, and the page of each object. Nothing is computed in between."""

from collections import Counter
from typing import Annotated, Any, NamedTuple

from pydantic import Field
from starlette.requests import Request

from ovenbird.api.http.boundary import NOT_FOUND, JsonResponse
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Query
from ovenbird.api.status.events import Event, EventCalls, event_json
from ovenbird.api.status.status import StatusReporter
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import UserError
from ovenbird.model.input.yaml_text import yaml_documents
from ovenbird.model.manifests.documents import spec_to_json
from ovenbird.model.objects.kinds import FloatingIP, Key, Port
from ovenbird.model.replies import GatewayChange, Reply
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.status.views import directory
from ovenbird.plan.status.views.conditions import Conditions
from ovenbird.plan.status.views.diagram import Diagram, draw
from ovenbird.plan.status.views.directory import Entry, Terms
from ovenbird.process.background import READING
from ovenbird.process.shared_runs import SharedRuns

READ_S, CACHE_S = 10.0, 2.0
PAGE_SIZE = 50
MAX_SPEC_CHARS = 20_000


class ListQuery(Query):
    """A page of a list."""

    q: Annotated[str, Field(max_length=200)] = ""
    kind: str = ""
    about: str = ""
    """KIND/NAME: only what is related to this."""
    offset: Annotated[int, Field(ge=0)] = 0

    @property
    def subject(self) -> Key:
        """`about` as a key."""
        kind, _, name = self.about.partition("/")
        return Key(kind, name)


class Found(Reply):
    """A host or an object."""

    kind: str
    name: str
    where: str
    state: str
    note: str


class FoundList(Reply):
    """A page of hosts and objects."""

    count: int
    kinds: dict[str, int]
    """The number of matches of each kind, regardless of `kind`."""
    shown: list[Found]


class EventList(Reply):
    """A page of events, newest first."""

    count: int
    shown: list[Event]


class Thing(Found):
    """What the page of a host or an object shows, apart from its lists."""

    addresses: list[str]
    spec: str
    picture: Diagram | None
    changes: list[GatewayChange]
    """Of a router: all that the history has."""
    is_running: bool


class _Directory(NamedTuple):
    conditions: Conditions
    entries: list[Entry]


class WebDirectory:
    """Handlers of the endpoints."""

    def __init__(self, service: ControllerService, reporter: StatusReporter, events: EventCalls) -> None:
        self._service = service
        self._reporter = reporter
        self._events = events
        self._directories = SharedRuns(self._build)
        self._terms: tuple[object, Terms] | None = None

    async def _build(self) -> _Directory:
        conditions, state = Conditions(*await self._reporter.cached_status()), self._service.store.state
        version = state, state.inventory.version
        with state.snapshot() as frozen:
            if self._terms is None or self._terms[0] != version:
                self._terms = version, await READING.run(Terms, frozen.inventory)
            hosts, terms = self._service.cluster.hosts, self._terms[1]
            found = await READING.run(lambda: directory.entries(conditions, hosts, frozen.inventory, terms))
        return _Directory(conditions, found)

    async def search(self, request: Request, query: ListQuery) -> JsonResponse[FoundList]:
        """Return hosts and objects for the web UI. The format may change in any version."""
        found = (await self._directories.recent_result(CACHE_S)).entries
        with self._service.store.state.snapshot() as frozen:
            return await READING.run(lambda: _search(found, query, frozen.inventory))

    async def events(self, request: Request, query: ListQuery) -> JsonResponse[EventList]:
        """Return events for the web UI. The format may change in any version."""
        events, words = self._events.since(0), query.q.lower().split()

        def render() -> JsonResponse[EventList]:
            found = [one for one in reversed(events) if all(word in f"{one.by} {one.text}".lower() for word in words)]
            if query.about:
                found = [one for one in found if directory.is_about(query.subject, one.subject, one.text)]
            return JsonResponse({"count": len(found), "shown": list(map(event_json, _page(found, query)))})

        return await READING.run(render)

    async def thing(self, request: Request, query: ListQuery) -> JsonResponse[Thing]:
        """Return the host or object `about` for the web UI. The format may change in any version."""
        (conditions, found), key = await self._directories.recent_result(CACHE_S), query.subject
        if (entry := next((one for one in found if one.key == key), None)) is None:
            raise UserError(f"{query.about[:200]} does not exist", code=NOT_FOUND)
        service, changes = self._service, list[GatewayChange]()
        for _, one in sorted(service.store.state.gateway_changes.items(), reverse=True) if key.kind == "Router" else ():
            if router_of(one.router) == key.name:
                changes.append(one.to_json(pinned=one.router in service.gateways.pinned))

        def render(view: Inventory) -> JsonResponse[Thing]:
            declared, around = view.get(key) if key.kind != "Host" else None, _center(key, view)
            spec = yaml_documents([spec_to_json(declared.spec)], separated=False) if declared else ""
            rest = f"\n… see `ovenbird get {key.kind.lower()} {key.name} -o yaml`" * (len(spec) > MAX_SPEC_CHARS)
            details: Thing = {
                **_found_json(entry),
                "addresses": sorted(entry.terms - {key.name.lower()}),
                "spec": spec[:MAX_SPEC_CHARS] + rest,
                "picture": draw(conditions, service.cluster.hosts, view, around) if around else None,
                "changes": changes,
                "is_running": key.kind == "Port" and bool(entry.hosts),
            }
            return JsonResponse(details)

        with service.store.state.snapshot() as frozen:
            return await READING.run(lambda: render(frozen.inventory))


def _center(key: Key, view: Inventory) -> Key | None:
    """Return the router or network whose surroundings are those of an object."""
    match declared.spec if (declared := view.get(key)) else None:
        case Port(network=network):
            return Key("Network", network)
        case FloatingIP(port=port):
            return _center(Key("Port", port), view)
    return key if key.kind in ("Router", "Network") else None


def _search(found: list[Entry], query: ListQuery, view: Inventory) -> JsonResponse[FoundList]:
    found = directory.matching(directory.related(found, query.subject, view) if query.about else found, query.q)
    kinds = Counter(one.key.kind for one in found)
    found = [one for one in found if query.kind in ("", one.key.kind)]
    shown = list(map(_found_json, _page(found, query)))
    return JsonResponse({"count": len(found), "kinds": dict(sorted(kinds.items())), "shown": shown})


def _page(items: list[Any], query: ListQuery) -> list[Any]:
    return items[query.offset : query.offset + PAGE_SIZE]


def _found_json(entry: Entry) -> Found:
    (kind, name), condition = entry.key, entry.condition
    return {"kind": kind, "name": name, "where": entry.where, "state": condition.state, "note": condition.note}


def directory_calls(handlers: WebDirectory) -> list[Call]:
    """Return the endpoints."""
    by_name = {"search": handlers.search, "events": handlers.events, "thing": handlers.thing}
    return [Call(f"/v1/page/{name}", handler, Permission.READ, timeout_s=READ_S) for name, handler in by_name.items()]
