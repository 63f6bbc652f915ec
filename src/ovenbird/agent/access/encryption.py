"""Fetches this host's keys when a static cluster migrates to TLS (`ovenbird.plan.operations.encryption`)."""

import asyncio
import logging
from collections.abc import Mapping

from ovenbird.install.encryption import follow
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.plan.operations.encryption import tls_migration

KEYS_RECEIVED = "keys.taken"
KEYS_NOT_RECEIVED = "keys.not_taken"
POLL_S = 2.0

_log = logging.getLogger(__name__)


class TlsEnrollment:
    """Enrolls one host during the migration to TLS."""

    def __init__(
        self, cluster: Cluster, host: Host, marks: Mapping[str, str], news: asyncio.Event, layout: Layout
    ) -> None:
        self.report: CertificateReport | None = None
        """Set only if fetching the offered keys has failed, with the error."""
        self._cluster = cluster
        self._host = host
        self._marks = marks
        self._news = news
        self._layout = layout

    async def run(self) -> None:
        """Return once this host has its keys and the new cluster configuration."""
        while not self._layout.cached_cluster_file.exists():
            offer = tls_migration(self._marks)
            if offer is not None and offer.at != self._host.name:
                try:
                    await asyncio.to_thread(follow, self._cluster, self._host, self._layout, offer)
                except (OvenbirdError, OSError, ValueError) as error:
                    self._report_error(error)
                else:
                    _log.warning(KEYS_RECEIVED, extra={"of": offer.at})
                    return
            await asyncio.sleep(POLL_S)

    def _report_error(self, error: Exception) -> None:
        message = f"{error.message}; {error.hint}" if isinstance(error, OvenbirdError) and error.hint else str(error)
        if self.report is None or self.report.trouble != message:
            _log.error(KEYS_NOT_RECEIVED, extra={"error": message})
            self.report = CertificateReport(host=self._host.name, trouble=message)
            self._news.set()
