"""Asks hosts for an inspection, and receives its results, which never pass through the databases (ADR 0072)."""

import asyncio
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from typing import Any, ClassVar
from uuid import uuid4

from starlette.requests import Request

from ovenbird import __version__
from ovenbird.api.hosts.join_schemas import HostBody
from ovenbird.api.http.connections import PEER, PEER_CERTIFICATE
from ovenbird.api.http.replies import Empty
from ovenbird.api.operations.host_requests import RequestKind, requested, running_request
from ovenbird.controller.hosts import joins
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused
from ovenbird.model.records.inspections import MAX_PART_BYTES, Inspection, InspectionRequest
from ovenbird.model.records.marks import INSPECTION_MARK
from ovenbird.model.versions import is_older

SINCE = "0.3.0"
START_S = 5.0
"""How long hosts may take to begin. They need a fraction of a second."""
PART_S = 10.0
"""How long a host that has begun may be silent."""
MAX_WAITING_PARTS = 4


class InspectionPart(HostBody):
    """A part of the result of an inspection."""

    max_bytes: ClassVar[int] = 2 * MAX_PART_BYTES

    id: str
    host: str = ""
    """The sender. It counts only with a cluster file, where certificates may have any name."""
    data: str = ""
    """In Base64."""
    is_running: bool = False
    """Whether a capture has begun."""
    is_last: bool = False
    note: str = ""
    trouble: str = ""


class Parts:
    """What one host sends."""

    def __init__(self) -> None:
        self.has_begun = asyncio.Event()
        self.queue = asyncio.Queue[InspectionPart](MAX_WAITING_PARTS)

    async def next(self, timeout_s: float = PART_S) -> InspectionPart:
        """Return the next part. If there is none in time, return a last one with the trouble."""
        if not self.has_begun.is_set():
            return InspectionPart(id="", is_last=True, trouble="it does not respond, or has an older Ovenbird")
        try:
            return await asyncio.wait_for(self.queue.get(), timeout_s)
        except TimeoutError:
            return InspectionPart(id="", is_last=True, trouble="it has stopped responding, or the output was not read")


class Channel:
    """The inspections that this central host waits for."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._open: dict[str, dict[str, Parts]] = {}
        self._starting = asyncio.Lock()

    @asynccontextmanager
    async def opened(
        self, what: Inspection, hosts: Collection[str], event_text: str = "", **fields: Any
    ) -> AsyncIterator[dict[str, Parts]]:
        """Start an inspection, and yield what each host sends. Afterwards their parts are refused, which ends it."""
        cluster = self._service.cluster
        if not cluster.tls or cluster.unencrypted:
            message = "hosts send what they see of workloads only with TLS"
            raise Refused(message, code="not_encrypted", hint="see `ovenbird docs enable-tls`")
        key, by_host = uuid4().hex[:12], {host: Parts() for host in hosts}
        self._open[key] = by_host
        try:
            if able := {host: parts for host, parts in by_host.items() if not self._is_too_old(host)}:
                await self._start(able, event_text or f"asked for the {what} of workloads", id=key, what=what, **fields)
            yield by_host
        finally:
            del self._open[key]
            for parts in by_host.values():
                parts.queue.shutdown(immediate=True)

    def _is_too_old(self, host: str) -> bool:
        node = self._service.store.state.nodes.get(host)
        version = node.facts.versions.get("ovenbird", "") if node else ""
        return is_older(version, __version__) and is_older(version, SINCE)

    async def _start(self, by_host: dict[str, Parts], event_text: str, **fields: Any) -> None:
        store, busy = self._service.store, "another inspection is being started"
        kind = RequestKind(mark=INSPECTION_MARK, started_text=event_text, finished_text="started it", busy_message=busy)
        async with self._starting:
            with suppress(TimeoutError):
                await store.wait_for(lambda: running_request(store, kind) is None, timeout_s=START_S)
            order = InspectionRequest(until_s=int(time.time() + 2 * START_S), send_to=self._service.node, **fields)
            async with requested(store, kind, order, by_host):
                with suppress(TimeoutError):
                    async with asyncio.timeout(START_S):
                        await asyncio.gather(*(parts.has_begun.wait() for parts in by_host.values()))

    async def receive(self, request: Request, body: InspectionPart) -> Empty:
        """Receive a part of an inspection that this central host has requested from the calling host.

        It needs a host certificate.
        """
        host = getattr(request.state, PEER, "")
        if not host or joins.is_superseded(self._service.store.state, getattr(request.state, PEER_CERTIFICATE)):
            raise Refused("sending results requires a host certificate of this cluster", code="no_certificate")
        host = host if self._service.cluster.declared else body.host
        if parts := self._open.get(body.id, {}).get(host):
            parts.has_begun.set()
            with suppress(asyncio.QueueShutDown):
                await parts.queue.put(body)  # a slow reader slows the host down
                return {}
        raise Refused(f"{self._service.node} is not waiting for results from {host}", code="not_requested")
