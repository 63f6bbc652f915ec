"""The endpoints that show a workload's traffic, its logged drops and its packets."""

import asyncio
import json
from base64 import b64decode
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from typing import Annotated, Any

from pydantic import Field
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from ovenbird.api.http.auth import access_check
from ovenbird.api.http.boundary import NOT_FOUND, JsonResponse
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Body, Query
from ovenbird.api.inspection.channel import PART_S, START_S, Channel, InspectionPart, Parts
from ovenbird.api.objects.objects import similar_name_hint
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.errors import UserError
from ovenbird.model.limits import MIB
from ovenbird.model.objects.kinds import Key, Port
from ovenbird.model.records.inspections import PATH, PortCounters
from ovenbird.model.replies import Reply
from ovenbird.plan.workloads.drop_log import Drop, drop_of
from ovenbird.process.background import READING

READY_S = 4.0
CALL_S = READY_S + 3 * START_S + 2 * PART_S
LINES_TYPE = "application/jsonl"


class TrafficFilter(Query):
    """The workloads to measure."""

    port: str = ""
    """If omitted, all."""
    duration_s: Annotated[int, Field(ge=0, le=10)] = 0
    """How long to measure the rates. With 0, they are null."""


class PortTraffic(Reply, PortCounters):
    """The traffic of one workload."""

    port: str
    node: str
    sent_bit_s: int | None
    received_bit_s: int | None
    packets_s: int | None


class Traffic(Reply):
    """Workloads, the busiest first."""

    ports: list[PortTraffic]
    not_counted: dict[str, str]
    """Host -> why its workloads are missing."""


class Drops(Reply):
    """The latest logged drops on the port's present host, oldest first."""

    node: str
    drops: list[Drop]


class CaptureRequest(Body):
    """What to capture."""

    filter: Annotated[str, Field(max_length=2000, pattern=r"^[ -~]*$")] = ""
    """See pcap-filter(7)."""
    duration_s: Annotated[int, Field(ge=1, le=3600)] = 60
    size_bytes: Annotated[int, Field(ge=1000, le=10_000 * MIB)] = 100 * MIB


class Inspections:
    """Handlers of the endpoints."""

    def __init__(self, service: ControllerService, channel: Channel) -> None:
        self._service = service
        self._channel = channel

    async def traffic(self, request: Request, query: TrafficFilter) -> JsonResponse[Traffic]:
        """Return the counters and rates of the workloads' interfaces."""
        await self._service.store.ready(READY_S)
        current_requester.set(None)  # a read is not logged as a user's change
        running = self._service.running.now()
        hosts = {self._host_of(query.port)} if query.port else {each.host for each in running.workloads()}
        missing = dict.fromkeys(hosts.intersection(running.down), "it is down or not reporting")
        results: list[tuple[Any, str]] = []
        if asked := sorted(hosts - missing.keys()):
            async with self._channel.opened("traffic", asked, port=query.port, duration_s=query.duration_s) as by_host:
                results = await asyncio.gather(*(_whole(parts, query.duration_s) for parts in by_host.values()))
        by_name = dict(zip(asked, results, strict=True))
        return await READING.run(_traffic_response, by_name, missing, has_rates=query.duration_s > 0)

    async def drops(self, request: Request) -> Drops:
        """Return the packets that a port's security groups have dropped, if they have `log_dropped`."""
        store, port = self._service.store, request.path_params["name"]
        await store.ready(READY_S)
        current_requester.set(None)
        host = self._host_of(port)
        if (declared := store.inventory.get(Key("Port", port))) is None:
            raise UserError(f"{port} is a port of another system, which has its own logs", code=NOT_FOUND)
        async with self._channel.opened("drops", [host], port=port, match=declared.assigned.mac) as by_host:
            lines, trouble = await _whole(by_host[host])
        if trouble:
            raise _failure(host, port, trouble)
        return {"node": host, "drops": [drop for line in lines if (drop := drop_of(line, port, store.inventory))]}

    async def capture(self, request: Request, body: CaptureRequest) -> Annotated[Response, LINES_TYPE]:
        """Capture a port's packets with tcpdump on its host, until a limit is reached or the client disconnects.

        Each line of the response is a JSON object. Its `data` is a part of the pcap file, in Base64. The last one has
        `is_last`, and may have a `note` or the `trouble` that has ended the capture.
        """
        store, port = self._service.store, request.path_params["name"]
        await store.ready(READY_S)
        host, is_allowed = self._host_of(port), access_check(store)
        event = f"captured the packets of Port/{port} on {host}{body.filter and f' with the filter {body.filter}'}"
        limits = {"duration_s": body.duration_s, "max_bytes": body.size_bytes}
        async with AsyncExitStack() as stack:
            opening = self._channel.opened("capture", [host], event, port=port, match=body.filter, **limits)
            parts = (await stack.enter_async_context(opening))[host]
            while not ((first := await parts.next()).is_running or first.is_last):
                continue
            if first.trouble:
                raise _failure(host, port, first.trouble)
            return _Stream(_lines(first, parts, is_allowed), stack.pop_all())

    def _host_of(self, port: str) -> str:
        running, view = self._service.running.now(), self._service.store.inventory
        if (spec := view.spec(Port, port)) and (carrier := spec.parent or next(iter(spec.holders), "")):
            hint = f"its packets pass the interface of Port/{carrier}"
            raise UserError(f"Port/{port} has no interface of its own", code="no_interface", hint=hint)
        if host := running.bound.get(port) or next((one.host for one in running.workloads() if one.port == port), ""):
            return host
        if spec is None:
            hint = similar_name_hint(view.of_kind("Port"), Key("Port", port))
            raise UserError(f"Port/{port} does not exist", code=NOT_FOUND, hint=hint)
        raise UserError(f"Port/{port} has no running workload", code="not_attached", hint="see `ovenbird port list`")


class _Stream(StreamingResponse):
    """A response that closes its inspection however it ends, even before its first line."""

    def __init__(self, lines: AsyncIterator[str], stack: AsyncExitStack) -> None:
        super().__init__(lines, media_type=LINES_TYPE)
        self._stack = stack

    async def __call__(self, *arguments: Any) -> None:
        async with self._stack:
            await super().__call__(*arguments)


async def _lines(part: InspectionPart, parts: Parts, is_allowed: Callable[[], bool]) -> AsyncIterator[str]:
    while True:
        if not is_allowed():
            part = InspectionPart(id="", is_last=True, trouble="your access has ended")
        yield f"{part.model_dump_json(include={'data', 'is_last', 'note', 'trouble'})}\n"
        if part.is_last:
            return
        part = await parts.next()


async def _whole(parts: Parts, duration_s: float = 0) -> tuple[Any, str]:
    """Return the JSON that a host sends, or the reason why there is none."""
    data: list[str] = []
    while not (part := await parts.next(PART_S + duration_s)).is_last:
        data.append(part.data)
    return (None, part.trouble) if part.trouble else (json.loads(b"".join(map(b64decode, data))), "")


def _failure(host: str, port: str, trouble: str) -> UserError:
    return UserError(f"{host} cannot inspect Port/{port}: {trouble}", code="not_inspected", subject=host)


def _traffic_response(
    results: dict[str, tuple[Any, str]], missing: dict[str, str], *, has_rates: bool
) -> JsonResponse[Traffic]:
    samples = [(host, found) for host, (found, _) in results.items() if found]
    ports = [
        _port_traffic(host, port, found, has_rates=has_rates) for host, found in samples for port in found["after"]
    ]
    ports.sort(key=lambda one: (-(one["sent_bit_s"] or 0) - (one["received_bit_s"] or 0), one["port"]))
    troubles = {host: trouble for host, (_, trouble) in results.items() if trouble}
    return JsonResponse({"ports": ports, "not_counted": dict(sorted((missing | troubles).items()))})


def _port_traffic(host: str, port: str, found: Any, *, has_rates: bool) -> PortTraffic:
    after: PortCounters = found["after"][port]

    def rate(*names: str, factor: int = 1) -> int | None:
        grown = sum(found["after"][port][name] - found["before"].get(port, after)[name] for name in names)
        return round(factor * max(0, grown) / found["elapsed_s"]) if has_rates else None

    return {
        "port": port,
        "node": host,
        **after,
        "sent_bit_s": rate("sent_bytes", factor=8),
        "received_bit_s": rate("received_bytes", factor=8),
        "packets_s": rate("sent_packets", "received_packets"),
    }


def inspection_calls(service: ControllerService) -> list[Call]:
    """Return the endpoints."""
    channel = Channel(service)
    handlers = Inspections(service, channel)
    return [
        Call("/v1/traffic", handlers.traffic, Permission.READ, timeout_s=CALL_S),
        Call("/v1/ports/{name}/drops", handlers.drops, Permission.READ, timeout_s=CALL_S),
        Call("/v1/ports/{name}/capture", handlers.capture, Permission.OPERATE, timeout_s=CALL_S, method="POST"),
        Call(PATH, channel.receive, Permission.MONITOR, timeout_s=2 * PART_S, method="POST"),
    ]
