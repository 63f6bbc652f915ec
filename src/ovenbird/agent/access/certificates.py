"""Renews this host's certificate long before it expires, and logs what to do if renewal fails.

Also fetches the CA key on a central host, and deletes it from a host that is no longer central. With a static cluster
file the operator manages the keys, and this module only reports on them.
"""

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.ovsdb import OvsdbError, unixctl
from ovenbird.pki.certificate_renewal import inspect_certificate, other_host_has_ca_key, renew
from ovenbird.pki.key_files import CA_KEY, delete_fallback, keep_fallback, restore_fallback
from ovenbird.plan.operations.ca_rotation import ca_rotation
from ovenbird.plan.status.certificates import (
    ca_source,
    describe_expiry,
    is_renewal_overdue,
    is_renewal_requested,
    is_valid_at,
    rejoin_hint,
    remaining_validity_s,
    renewal_reason,
)

CERTIFICATE_RENEWED = "certificate.renewed"
CERTIFICATE_NOT_RENEWED = "certificate.not_renewed"
CA_KEY_DELETED = "authority.key_given_up"
POLL_S = 5.0
RECONNECT_S = 3.0
MAX_RETRY_DELAY_S = 300.0

_log = logging.getLogger(__name__)


class CertificateRenewer:
    """Maintains one host's certificate."""

    def __init__(
        self, cluster: Cluster, host: Host, marks: Mapping[str, str], news: asyncio.Event, layout: Layout
    ) -> None:
        self.report: CertificateReport | None = None
        """None until the first check."""
        self.cluster = cluster
        self._host = host
        self._keys = Path(cluster.tls)
        self._marks = marks
        self._news = news
        self._layout = layout
        self._pending_reason = ""
        """The renewal reason that the last attempt did not resolve."""
        self._retry_delay_s = 0.0
        """Delay before the next attempt for the same reason; it doubles with each attempt."""
        self._tried_s = 0.0
        self._logged_error = ""

    async def run(self) -> None:
        """Check and renew the certificate until cancelled."""
        while True:
            found = await asyncio.to_thread(self._inspect)
            if self.cluster.declared:
                found = await self._maintain(found)
            if found != self.report:
                trusted_before = set(self.report.trusted) if self.report is not None else set()
                self.report = found
                self._news.set()
                if self._host.is_central and trusted_before - set(found.trusted):
                    await self._reconnect_clients()
            await asyncio.sleep(POLL_S)

    async def _reconnect_clients(self) -> None:
        """Force all clients of this host's databases to reconnect, which locks out those with an old certificate."""
        for database in Database:
            with suppress(OvsdbError, OSError):  # a server that is not running has no clients
                control = f"{self._layout.database_run(database)}.ctl"
                await unixctl(control, "ovsdb-server/reconnect", timeout_s=RECONNECT_S)

    def _inspect(self) -> CertificateReport:
        """Return the current certificate's report. The last error is kept while the serial number is unchanged."""
        try:
            found = inspect_certificate(self._keys)
        except OvenbirdError as error:
            found = CertificateReport(trouble=error.message)
        before = self.report
        if before is not None and before.serial == found.serial and not found.trouble:
            found = replace(found, trouble=before.trouble)
        return replace(found, signs=(self._keys / CA_KEY).exists())

    async def _maintain(self, found: CertificateReport) -> CertificateReport:
        """Renew the certificate or delete the CA key if necessary, and return the resulting report."""
        now_s = time.time()
        rotation = ca_rotation(self._marks)
        is_requested = is_renewal_requested(self._marks, self._host.name, found.serial)
        why = renewal_reason(found, self._host, now_s, is_requested=is_requested, rotation=rotation)
        if why == self._pending_reason and time.monotonic() - self._tried_s < self._retry_delay_s:
            return found
        if not why and (self._host.is_central or not found.signs):
            return replace(found, trouble="")
        try:
            if why:
                source = ca_source(found, self._host, rotation)
                is_routine = not (is_requested or rotation or found.signs) and is_valid_at(found, now_s)
                await asyncio.to_thread(
                    self._renew, source, is_routine=is_routine, is_early=now_s < (found.begins_s or 0)
                )
            else:
                await asyncio.to_thread(self._delete_ca_key)
        except (OvenbirdError, OSError, ValueError) as error:
            self._schedule_retry(why)
            return self._record_failure(found, error, now_s)
        renewed = replace(await asyncio.to_thread(self._inspect), trouble="")
        if why:
            self._logged_error = ""
            # A reason remains if the CA itself expires soon.
            self._schedule_retry(renewal_reason(renewed, self._host, now_s, rotation=rotation))
            _log.warning(CERTIFICATE_RENEWED, extra={"why": why, "now": describe_expiry(renewed, now_s)})
        return renewed

    def _renew(self, source: str, *, is_routine: bool, is_early: bool) -> None:
        """Get a new certificate. One that is not valid yet cannot request its successor, but the previous one can."""
        if is_early and restore_fallback(self._keys):
            return
        if is_routine:
            keep_fallback(self._keys)
        elif not is_early:
            delete_fallback(self._keys)
        renew(self.cluster, self._host, self._keys, source)

    def _schedule_retry(self, why: str) -> None:
        """Delay the next attempt for this reason, with exponential backoff."""
        self._retry_delay_s = (
            min(MAX_RETRY_DELAY_S, 2 * self._retry_delay_s or POLL_S) if why == self._pending_reason else POLL_S
        )
        self._pending_reason, self._tried_s = why, time.monotonic()

    def _record_failure(self, found: CertificateReport, error: Exception, now_s: float) -> CertificateReport:
        message = error.message if isinstance(error, OvenbirdError) else str(error)
        has_expired = remaining_validity_s(found, now_s) < 0
        if self._logged_error != f"{has_expired} {message}":  # log once, and again on expiry
            self._logged_error = f"{has_expired} {message}"
            fields = {
                "certificate": describe_expiry(found, now_s),
                "error": message,
                "evidence": getattr(error, "evidence", ""),
            }
            clock = time.strftime("%F %T UTC", time.gmtime(now_s))
            hint = rejoin_hint(self._host.name) if has_expired else getattr(error, "hint", "")
            level = (
                logging.ERROR if is_renewal_overdue(found, now_s) else logging.INFO
            )  # months may be left for retries
            _log.log(level, CERTIFICATE_NOT_RENEWED, extra={**fields, "clock": clock, "hint": hint})
        return replace(found, trouble=message)

    def _delete_ca_key(self) -> None:
        """Delete the CA key from a host that is no longer central, once another host has it."""
        if other_host_has_ca_key(self.cluster, self._host, self._keys):
            (self._keys / CA_KEY).unlink()
            _log.warning(CA_KEY_DELETED)
