"""Applies the cluster-wide flags, and executes the requests to this host."""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from ovenbird.host.workloads.requests import FlowCounter, MarkWatch, RequestHandler
from ovenbird.install.firewall import check_host
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.records.bundle import MAX_PACKED_CHARS, PATH, LogReport, LogRequest, pack
from ovenbird.model.records.identity import as_uuid
from ovenbird.model.records.marks import (
    ECHOES_MARK,
    ENDPOINTS_MARK,
    FLOW_COUNTS_MARK,
    INSPECTION_MARK,
    IPSEC_CHECK_MARK,
    LOGS_MARK,
    UUID_MARK,
)
from ovenbird.model.records.pause import is_in_effect, stored_pause
from ovenbird.model.redaction import redacted
from ovenbird.model.reports.connectivity import EndpointReport, EndpointRequest
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.ipsec import IpsecCheckReport, IpsecCheckRequest
from ovenbird.plan.firewall.findings import Severity
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.command import run
from ovenbird.process.system.cluster_uuid import store_cluster_uuid
from ovenbird.process.system.endpoint import endpoint_problem
from ovenbird.process.system.keys import local_secrets
from ovenbird.process.system.log_files import SYSTEMD, journalctl_command, log_files, read_tail
from ovenbird.process.tasks import in_detached_thread
lazy from ovenbird.agent.tasks.inspections import Inspector
lazy from ovenbird.host.chassis.chassis import Chassis
lazy from ovenbird.host.ipsec import checks
lazy from ovenbird.host.workloads.connectivity import EchoSender
lazy from ovenbird.pki.certificate_renewal import post_to_central

_log = logging.getLogger(__name__)

MAX_LOG_BYTES = 64 * 1024
"""Per log. It is halved until all logs together fit `MAX_PACKED_CHARS`."""
JOURNAL = "journal.txt"
JOURNAL_LINES = 1000


class LogSender(RequestHandler[LogRequest, LogReport]):
    """Responds to the log requests for one host."""

    def __init__(self, node: str, cluster: Callable[[], Cluster], layout: Layout, news: asyncio.Event) -> None:
        super().__init__(LogRequest, news)
        self._node = node
        self._cluster = cluster
        self._layout = layout

    async def _execute(self, request: LogRequest) -> LogReport | None:
        if self._node not in request.hosts:
            return None
        try:
            journal_text = await run(*journalctl_command(JOURNAL_LINES)) if SYSTEMD.exists() else ""
            packed = await asyncio.to_thread(packed_logs, self._layout, journal_text)
            if not request.send_to:
                return LogReport(id=request.id, packed=packed)
            await in_detached_thread(self._send, request, packed)
            return LogReport(id=request.id)
        except (OvenbirdError, OSError) as error:
            return LogReport(id=request.id, trouble=str(error) or type(error).__name__)

    def _send(self, request: LogRequest, packed: str) -> None:

        cluster = self._cluster()
        central = next((host for host in cluster.centrals if host.name == request.send_to), None)
        if central is None:
            raise Unavailable(f"it does not know {request.send_to} as a central host")
        try:
            post_to_central(cluster, central, Path(cluster.tls), PATH, {"id": request.id, "packed": packed})
        except Unavailable as error:
            raise Unavailable(f"cannot send its logs to {central.name}: {error.evidence or error.message}") from error


def packed_logs(layout: Layout, journal_text: str) -> str:
    """Return as much of the end of each log as fits. `journal_text` is the output of journalctl."""
    known = set(local_secrets(layout))
    # Whole lines are redacted first, so the truncation below cannot leave part of a secret.
    texts = {path.name: redacted(read_tail(path, MAX_LOG_BYTES), known) for path in log_files(layout)}
    texts |= {JOURNAL: redacted(journal_text, known)} if journal_text else {}
    most = MAX_LOG_BYTES
    while len(packed := pack({name: text[-most:] for name, text in texts.items()})) > MAX_PACKED_CHARS:
        most //= 2
    return packed


class EndpointCheck(RequestHandler[EndpointRequest, EndpointReport]):
    """Checks a new tunnel address of one host."""

    def __init__(self, node: str, cluster: Callable[[], Cluster], news: asyncio.Event) -> None:
        super().__init__(EndpointRequest, news)
        self._node = node
        self._cluster = cluster

    async def _execute(self, request: EndpointRequest) -> EndpointReport | None:
        cluster, address = self._cluster(), request.endpoints.get(self._node)
        if address is None or (host := cluster.host(self._node)) is None:
            return None
        peers = [peer for peer in request.peers if peer.name != host.name and host.is_chassis]
        if problem := await endpoint_problem(address, request.underlay_mtu if host.is_chassis else 0, peers):
            return EndpointReport(id=request.id, trouble=problem.render())
        before = await asyncio.to_thread(check_host, host, cluster, is_new=False)
        after = await asyncio.to_thread(check_host, replace(host, tunnel_address=address), cluster, is_new=False)
        blockers = (one for one in after if one not in before and one.severity is not Severity.WARNING)
        return EndpointReport(id=request.id, trouble="; ".join(one.render() for one in blockers))


class IpsecCheck(RequestHandler[IpsecCheckRequest, IpsecCheckReport]):
    """Checks whether one host could encrypt its tunnels."""

    def __init__(self, node: str, news: asyncio.Event) -> None:
        super().__init__(IpsecCheckRequest, news)
        self._node = node

    async def _execute(self, request: IpsecCheckRequest) -> IpsecCheckReport | None:

        return await checks.check_host(self._node, request) if self._node in request.endpoints else None


PAUSED = "agent.paused"
RESUMED = "agent.resumed"


class ClusterRequests:
    """Executes the cluster-wide requests on one host."""

    def __init__(
        self,
        node: str,
        cluster: Callable[[], Cluster],
        chassis: Chassis | None,
        layout: Layout,
        watch: MarkWatch,
        marks: dict[str, str],
        news: asyncio.Event,
    ) -> None:
        """Keep `marks` in sync with the database, and set `news` when a response is ready."""
        self._watch = watch
        self._layout = layout
        self._marks = marks
        self._echoing = EchoSender(node, chassis, layout) if chassis is not None else None
        self._counting = FlowCounter(chassis, layout) if chassis is not None else None
        self._log_sending = LogSender(node, cluster, layout, news)
        self._endpoint = EndpointCheck(node, cluster, news)
        self._ipsec = IpsecCheck(node, news)
        self._inspector = cache(lambda: Inspector(node, cluster, chassis, layout)) if chassis is not None else None
        """It is loaded for the first inspection."""

    def add_responses(self, facts: HostFacts) -> HostFacts:
        """Return the host report with the responses to the requests added."""
        facts = replace(
            facts, logs=self._log_sending.report, endpoint=self._endpoint.report, ipsec_check=self._ipsec.report
        )
        if self._echoing is None or self._counting is None:
            return facts
        return replace(facts, echoes=self._echoing.report, flow_counts=self._counting.report)

    async def run(self) -> None:
        """Apply pauses and execute requests until cancelled."""
        wanted = {
            ECHOES_MARK: self._echoing,
            FLOW_COUNTS_MARK: self._counting,
            LOGS_MARK: self._log_sending,
            ENDPOINTS_MARK: self._endpoint,
            IPSEC_CHECK_MARK: self._ipsec,
        }
        handlers: Mapping[str, RequestHandler[Any, Any]] = {
            mark: each for mark, each in wanted.items() if each is not None
        }
        async for marks in self._watch.changes():
            if self._inspector and marks.get(INSPECTION_MARK) not in (None, self._marks.get(INSPECTION_MARK)):
                self._inspector().start(marks[INSPECTION_MARK])
            self._marks.clear()
            self._marks.update(marks)
            _apply_pause(marks)
            if uuid := as_uuid(marks.get(UUID_MARK, "")):
                with suppress(OSError):  # a full disk must not stop the requests; the next change retries
                    store_cluster_uuid(self._layout, uuid)
            for mark, each in handlers.items():
                await each.handle(marks.get(mark, ""))


def _apply_pause(marks: Mapping[str, str]) -> None:
    pause = stored_pause(marks)  # this host's clock may be wrong right now
    span_s = (pause.since_s, pause.until_s) if pause is not None else (0, 0)
    if span_s != (repair_pause.since_s, repair_pause.until_s):
        was_paused = is_in_effect(repair_pause.since_s, repair_pause.until_s, time.time())
        repair_pause.since_s, repair_pause.until_s = span_s
        if (is_paused := is_in_effect(*span_s, time.time())) or was_paused:
            _log.warning(PAUSED if is_paused else RESUMED, extra={"until_s": repair_pause.until_s})
