"""Collects the log tails of other hosts for `ovenbird bundle`. Hosts send them on request."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from starlette.requests import Request

from ovenbird.api.calls import Call, Permission
from ovenbird.api.host_requests import RequestKind, request_from_hosts
from ovenbird.api.schemas.diagnosis import HostLogs, Logs
from ovenbird.controller.service import ControllerService
from ovenbird.model.log_requests import MARK, LogReport, LogRequest, unpack

READY_S = 4.0
ANSWER_S = 15.0
"""How long a host may take to respond. It normally needs one second."""
BATCH_SIZE = 8
"""Number of hosts queried at a time. Every central host holds their responses in memory."""
LOG_REQUEST = RequestKind(
    mark=MARK,
    started_text="requested logs from the hosts",
    finished_text="collected logs from the hosts",
    busy_message="another support bundle is being created",
)


def log_calls(service: ControllerService) -> list[Call]:
    """Return the route of the log endpoint."""

    async def logs(request: Request) -> Logs:
        """Return the most recent log lines of all other hosts."""
        store = service.store
        await store.ready(READY_S)
        found: dict[str, HostLogs] = {
            host: {"logs": {}, "why": why} for host, why in service.gateways.unreachable().items()
        }
        there = sorted(store.state.nodes.keys() - found.keys() - {service.node})
        for hosts in _batches(there):
            order = partial(LogRequest, hosts=hosts)
            reports = await request_from_hosts(
                store, LOG_REQUEST, order, hosts, lambda facts: facts.logs, timeout_s=ANSWER_S
            )
            found |= {host: _logs_json(report) for host, report in reports.items()}
        return {"hosts": found}

    return [Call("/v1/hosts/logs", logs, Permission.CENTRAL, timeout_s=None, method="POST")]


def _batches(hosts: Sequence[str]) -> Iterator[tuple[str, ...]]:
    return (tuple(hosts[at : at + BATCH_SIZE]) for at in range(0, len(hosts), BATCH_SIZE))


def _logs_json(report: LogReport | None) -> HostLogs:
    """Return a host's logs by name, or the reason why there are none."""
    if report is None:
        return {"logs": {}, "why": "did not respond"}
    try:
        return {"logs": unpack(report.packed) if report.packed else {}, "why": report.trouble}
    except ValueError as error:
        return {"logs": {}, "why": f"sent invalid log data: {error}"}
