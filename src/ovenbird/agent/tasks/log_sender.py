"""Sends the last lines of this host's logs on request, with secrets redacted."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from ovenbird.host.workloads.requests import RequestHandler
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.records.bundle import MAX_PACKED_CHARS, PATH, LogReport, LogRequest, pack
from ovenbird.model.redaction import redacted
from ovenbird.process.command import run
from ovenbird.process.system.local_secrets import local_secrets
from ovenbird.process.system.log_files import SYSTEMD, journalctl_command, log_files, read_tail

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
            await asyncio.to_thread(self._send, request, packed)
            return LogReport(id=request.id)
        except (OvenbirdError, OSError) as error:
            return LogReport(id=request.id, trouble=str(error) or type(error).__name__)

    def _send(self, request: LogRequest, packed: str) -> None:
        from ovenbird.pki.certificate_renewal import post_to_central  # noqa: PLC0415 - slow to import, and only needed with TLS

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
