"""Executes the requests that a central host sends to this host."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from typing import Protocol

from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.records.marks import agent_conditions, all_marks
from ovenbird.model.records.requests import FlowCountReport, FlowCountRequest, HostRequest, read_request
from ovenbird.ovsdb import Client, Replica
lazy from ovenbird.host.chassis.chassis import Chassis
lazy from ovenbird.host.openflow.connection import Connection

TABLES = {"Cluster": ("marks",), "Record": ("key", "value"), "Request": ("key", "value")}


class MarkWatch:
    """One monitor of the marks that a host needs, and of the requests that are addressed to it (ADR 0044)."""

    def __init__(self, client: Client, host: Host) -> None:
        self.client = client
        records = agent_conditions(host.name, is_central=host.is_central)
        requests = [("hosts", "includes", frozenset({host.name}))]
        self._replica = Replica(client, TABLES, where={"Record": records, "Request": requests})

    async def run(self) -> None:
        """Monitor until cancelled."""
        async with self._replica:
            await asyncio.Event().wait()

    async def changes(self) -> AsyncIterator[dict[str, str]]:
        """Yield the values by key, at first and after each change."""
        replica = self._replica
        async for _ in replica.changes():
            requests = {row["key"]: row["value"] for row in replica.table("Request").values()}
            yield all_marks(replica.table("Cluster").values(), replica.table("Record").values()) | requests


class Report(Protocol):
    """The result of a request."""

    @property
    def id(self) -> str:
        """The ID of the request."""


class RequestHandler[O: HostRequest, R: Report](ABC):
    """Handles one kind of request.

    The result is discarded when the request is withdrawn.
    """

    def __init__(self, kind: type[O], news: asyncio.Event) -> None:
        """`news` is set when the result changes."""
        self._kind = kind
        self._news = news
        self.report: R | None = None

    async def handle(self, text: str) -> None:
        """Execute the request unless it was already executed. If there is no request, discard the last result."""
        request = read_request(self._kind, text)
        if request is not None and request.until_s < time.time():
            request = None  # expired; the requester is no longer waiting
        if request is not None and self.report is not None and self.report.id == request.id:
            return
        before, self.report = self.report, await self._execute(request) if request else None
        if self.report != before:
            self._news.set()

    @abstractmethod
    async def _execute(self, request: O) -> R | None:
        """Execute a request. Return None if it does not concern this host."""


MAX_COOKIES = 10_000
"""The maximum number of cookies in one request; any more are ignored."""


class FlowCounter(RequestHandler[FlowCountRequest, FlowCountReport]):
    """Handles flow counter requests on one host."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        super().__init__(FlowCountRequest, chassis.news)
        self._bridge = layout.openflow_socket(INTEGRATION_BRIDGE)

    async def _execute(self, request: FlowCountRequest) -> FlowCountReport:
        cookies = sorted({each for some in request.cookies.values() for each in some})[:MAX_COOKIES]
        try:
            async with Connection(self._bridge) as bridge:
                found = dict(zip(cookies, await bridge.count(cookies), strict=True))
        except (OvenbirdError, OSError, EOFError, TimeoutError) as error:
            return FlowCountReport(id=request.id, trouble=str(error) or type(error).__name__)
        counts = {
            about: tuple(map(sum, zip(*(found.get(each, (0, 0)) for each in some), strict=True)))
            for about, some in request.cookies.items()
            if some
        }
        return FlowCountReport(id=request.id, counts={about: each for about, each in counts.items() if any(each)})
