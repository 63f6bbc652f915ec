"""The web UI."""

from __future__ import annotations

from ovenbird.api.status.events_schemas import Event
from ovenbird.api.status.schemas import StatusSummary
from ovenbird.model.replies import ActiveSince, GatewayChange, Reply
from ovenbird.plan.status.diagram import Diagram


class PageItem(Reply):
    """Something that the web UI shows with its state."""

    name: str
    state: str
    note: str


class PageHost(PageItem):
    """A host."""

    address: str
    roles: list[str]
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

    traffic: str
    hosts: PageHosts
    picture: Diagram
    tables: list[PageTable]
    routers: PageRouters
    events: list[Event]
