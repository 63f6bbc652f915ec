"""Collects the log tails of other hosts for `ovenbird bundle`. Hosts send them on request.

A host posts its logs to the central host that asked, which keeps them out of the replicated database. Hosts
without certificates of the cluster's own CA, put them into their host report.
"""

from itertools import batched
from typing import Any

from starlette.requests import Request

from ovenbird.api.diagnosis.schemas import HostLogs, Logs
from ovenbird.api.hosts.join_schemas import SendLogs
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.connections import PEER, PEER_CERTIFICATE
from ovenbird.api.http.replies import Empty
from ovenbird.api.operations.host_requests import RequestKind, request_from_hosts
from ovenbird.controller.hosts import joins
from ovenbird.controller.service import ControllerService
from ovenbird.model.errors import Refused
from ovenbird.model.records.bundle import PATH, LogReport, LogRequest, unpack
from ovenbird.model.records.marks import LOGS_MARK

READY_S = 4.0
ANSWER_S = 15.0
"""How long a host may take to respond. It normally needs one second."""
BATCH_SIZE = 8
"""Number of hosts queried at a time."""
LOG_REQUEST = RequestKind(
    mark=LOGS_MARK,
    started_text="requested logs from the hosts",
    finished_text="collected logs from the hosts",
    busy_message="another support bundle is being created",
)


def log_calls(service: ControllerService) -> list[Call]:
    """Return the routes that request and receive logs."""
    awaited: dict[str, dict[str, str]] = {}
    """ID of a running request -> its hosts -> the logs that each has sent."""

    async def collect(hosts: tuple[str, ...]) -> dict[str, HostLogs]:
        cluster, received, ids = service.cluster, dict.fromkeys(hosts, ""), list[str]()
        send_to = service.node if cluster.declared and cluster.tls and not cluster.unencrypted else ""

        def make(**common: Any) -> LogRequest:
            order = LogRequest(hosts=hosts, send_to=send_to, **common)
            awaited[order.id] = received
            ids.append(order.id)
            return order

        try:
            reports = await request_from_hosts(
                service.store, LOG_REQUEST, make, hosts, lambda facts: facts.logs, timeout_s=ANSWER_S
            )
        finally:
            for each in ids:
                del awaited[each]
        return {
            host: _logs_json(LogReport(id="", packed=received[host]) if received[host] else report)
            for host, report in reports.items()
        }

    async def receive(request: Request, body: SendLogs) -> Empty:
        """Receive the logs that this central host has requested from the calling host.

        It needs a host certificate.
        """
        host, received = getattr(request.state, PEER, ""), awaited.get(body.id, {})
        if not host or joins.is_superseded(service.store.state, getattr(request.state, PEER_CERTIFICATE)):
            raise Refused("sending logs requires a host certificate of this cluster", code="no_certificate")
        if host not in received:
            raise Refused(f"{service.node} is not waiting for the logs of {host}", code="not_requested", subject=host)
        received[host] = body.packed
        return {}

    async def logs(request: Request) -> Logs:
        """Return the most recent log lines of all other hosts."""
        store = service.store
        await store.ready(READY_S)
        found: dict[str, HostLogs] = {
            host: {"logs": {}, "why": why} for host, why in service.gateways.unreachable().items()
        }
        there = sorted(store.state.nodes.keys() - found.keys() - {service.node})
        for hosts in batched(there, BATCH_SIZE, strict=False):
            found |= await collect(hosts)
        return {"hosts": found}

    return [
        Call("/v1/hosts/logs", logs, Permission.CENTRAL, timeout_s=None, method="POST"),
        Call(PATH, receive, Permission.MONITOR, timeout_s=ANSWER_S, method="POST"),
    ]


def _logs_json(report: LogReport | None) -> HostLogs:
    """Return a host's logs by name, or the reason why there are none."""
    if report is None:
        return {"logs": {}, "why": "did not respond"}
    try:
        return {"logs": unpack(report.packed) if report.packed else {}, "why": report.trouble}
    except ValueError as error:
        return {"logs": {}, "why": f"sent invalid log data: {error}"}
