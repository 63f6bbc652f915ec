"""Sends the ends of this host's logs when it is told to; secrets are taken out before."""

from __future__ import annotations

import asyncio

from ovenbird.host.workload.request_handler import RequestHandler
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.log_requests import LogReport, LogRequest, pack
from ovenbird.model.redaction import redacted
from ovenbird.process.command import run
from ovenbird.process.local_secrets import local_secrets
from ovenbird.process.log_files import SYSTEMD, journalctl_command, log_files, read_tail

MAX_PACKED_CHARS = 64 * 1024
"""Characters: all that hosts say is kept by every central host."""
MAX_LOG_BYTES = 64 * 1024
"""Bytes of one log; half of it, and half again, until all fit."""
JOURNAL = "journal.txt"
JOURNAL_LINES = 1000


class LogSender(RequestHandler[LogRequest, LogReport]):
    """The logs of one host."""

    def __init__(self, node: str, layout: Layout, news: asyncio.Event) -> None:
        super().__init__(LogRequest, news)
        self._node = node
        self._layout = layout

    async def _execute(self, order: LogRequest) -> LogReport | None:
        if self._node not in order.hosts:
            return None
        try:
            told = await run(*journalctl_command(JOURNAL_LINES)) if SYSTEMD.exists() else ""
            return LogReport(id=order.id, packed=await asyncio.to_thread(packed_logs, self._layout, told))
        except (OvenbirdError, OSError) as error:
            return LogReport(id=order.id, trouble=str(error) or type(error).__name__)


def packed_logs(layout: Layout, told: str) -> str:
    """Return the ends of all logs, as great as may be; `told` is what the journal has."""
    known = set(local_secrets(layout))
    # Whole lines were read, so what is cut off below is no half of a secret.
    texts = {path.name: redacted(read_tail(path, MAX_LOG_BYTES), known) for path in log_files(layout)}
    texts |= {JOURNAL: redacted(told, known)} if told else {}
    most = MAX_LOG_BYTES
    while len(packed := pack({name: text[-most:] for name, text in texts.items()})) > MAX_PACKED_CHARS:
        most //= 2
    return packed
