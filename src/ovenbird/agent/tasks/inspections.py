"""Executes the requests to look at this host's workloads, and sends the results to the central host that asked."""

import asyncio
import json
import logging
import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import aclosing
from itertools import batched
from pathlib import Path
from typing import Any

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.workloads.inspection.capture import Capture
from ovenbird.host.workloads.inspection.counters import port_counters
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError, Unavailable, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.records.inspections import MAX_PART_BYTES, PATH, InspectionRequest
from ovenbird.model.records.requests import read_request
from ovenbird.pki.certificate_renewal import post_to_central
from ovenbird.process.system.log_files import read_tail
from ovenbird.process.tasks import in_detached_thread

NOT_SENT = "inspection.not_sent"
MAX_CAPTURES = 4
LOG_BYTES, MAX_DROPS = 4 * 1024 * 1024, 500

_log = logging.getLogger(__name__)


class Inspector:
    """The inspections that run on one chassis."""

    def __init__(self, name: str, cluster: Callable[[], Cluster], chassis: Chassis, layout: Layout) -> None:
        self._cluster = cluster
        self._name = name
        self._interfaces = chassis.ports.workloads
        self._layout = layout
        self._tasks: set[asyncio.Task[None]] = set()
        self._captures = asyncio.Semaphore(MAX_CAPTURES)

    def start(self, text: str) -> None:
        """Start an inspection. It outlasts its request, and ends when the central host no longer takes its results."""
        if request := read_request(InspectionRequest, text):
            task = asyncio.create_task(self._run(request), name="inspection")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _run(self, request: InspectionRequest) -> None:
        try:
            await self._send(request)  # nothing is started unless somebody waits for it
            try:
                end = {"note": await self._inspect(request)}
            except (UserError, OSError) as error:
                end = {"trouble": str(error)}
            await self._send(request, b"", is_last=True, **end)
        except OvenbirdError as error:
            _log.info(NOT_SENT, extra={"what": request.what, "error": error.message})

    async def _inspect(self, request: InspectionRequest) -> str:
        if request.what == "capture":
            return await self._capture(request)
        found = await (self._traffic(request) if request.what == "traffic" else asyncio.to_thread(self._drops, request))
        for part in batched(json.dumps(found).encode(), MAX_PART_BYTES, strict=False):
            await self._send(request, bytes(part))
        return ""

    async def _traffic(self, request: InspectionRequest) -> dict[str, Any]:
        wanted = {port: name for port, name in self._interfaces().items() if request.port in ("", port)}
        before, began_s = port_counters(wanted), time.monotonic()
        await asyncio.sleep(request.duration_s)
        return {"before": before, "after": port_counters(wanted), "elapsed_s": time.monotonic() - began_s}

    def _drops(self, request: InspectionRequest) -> list[str]:
        lines = read_tail(self._layout.ovn_log / "ovn-controller.log", LOG_BYTES).splitlines()
        dropped = [line for line in lines if "|acl_log" in line and "verdict=drop" in line and request.match in line]
        return dropped[-MAX_DROPS:]

    async def _capture(self, request: InspectionRequest) -> str:
        if (interface := self._interfaces().get(request.port)) is None:
            raise UserError("it has no interface of its own there")
        if self._captures.locked():
            raise UserError(f"{MAX_CAPTURES} captures are running there already")
        capture = Capture(interface, request)
        async with self._captures, aclosing(capture.parts()) as parts:
            async for part in parts:
                await self._send(request, part, is_running=True)
        return capture.note

    async def _send(self, request: InspectionRequest, data: bytes = b"", **keys: Any) -> None:
        cluster = self._cluster()
        if (central := cluster.host(request.send_to)) is None:
            raise Unavailable(f"{request.send_to} is not a known host")
        body = {"id": request.id, "host": self._name, "data": b64encode(data).decode(), **keys}
        await in_detached_thread(post_to_central, cluster, central, Path(cluster.tls), PATH, body)
