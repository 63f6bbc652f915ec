"""Looks after this host's certificate: renews it long before it ends, and says what to do when that cannot be done.

Also has a central host get the key of the cluster's authority, and a host that is none any more give it up. Where
people keep the cluster's description in a file they keep its keys, too: there it only looks.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.facts import CertificateReport
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError, unixctl
from ovenbird.pki.key_files import AUTHORITY_KEY
from ovenbird.pki.renewal import holds_key, look, renew
from ovenbird.plan.health.certificates import course_of, cure, ends, is_late, left_s, ordered, source_of, why_renew

CERTIFICATE_RENEWED = "certificate.renewed"
CERTIFICATE_NOT_RENEWED = "certificate.not_renewed"
AUTHORITY_KEY_GIVEN_UP = "authority.key_given_up"
LOOK_S = 5.0
RECONNECT_S = 3.0
LONGEST_PAUSE_S = 300.0

_log = logging.getLogger(__name__)


class OwnCertificate:
    """One host's certificate."""

    def __init__(
        self, cluster: Cluster, host: Host, marks: Mapping[str, str], news: asyncio.Event, layout: Layout
    ) -> None:
        self.report: CertificateReport | None = None
        """None until the first look."""
        self._cluster = cluster
        self._host = host
        self._keys = Path(cluster.tls)
        self._marks = marks
        self._news = news
        self._layout = layout
        self._open = ""
        """Why it should have been renewed the last time that this did not help."""
        self._pause_s = 0.0
        """Until it is tried again for the same reason; grows with each time."""
        self._tried_s = 0.0
        self._said = ""

    async def run(self) -> None:
        """Look after it until cancelled."""
        while True:
            found = await asyncio.to_thread(self._look)
            if self._cluster.declared:
                found = await self._kept(found)
            if found != self.report:
                trusted_before = set(self.report.trusted) if self.report is not None else set()
                self.report = found
                self._news.set()
                if self._host.is_central and trusted_before - set(found.trusted):
                    await self._end_connections()
            await asyncio.sleep(LOOK_S)

    async def _end_connections(self) -> None:
        """Have all clients of this host's databases connect anew: who has only an old certificate cannot."""
        for database in Database:
            with suppress(OvsdbError, OSError):  # one that does not run has none
                control = f"{self._layout.database_run(database)}.ctl"
                await unixctl(control, "ovsdb-server/reconnect", timeout_s=RECONNECT_S)

    def _look(self) -> CertificateReport:
        """Return what there is now, with the trouble that it had while it is the same one."""
        try:
            found = look(self._keys)
        except OvenbirdError as error:
            found = CertificateReport(trouble=error.message)
        before = self.report
        if before is not None and before.serial == found.serial and not found.trouble:
            found = replace(found, trouble=before.trouble)
        return replace(found, signs=(self._keys / AUTHORITY_KEY).exists())

    async def _kept(self, found: CertificateReport) -> CertificateReport:
        """Return the certificate as it is after what had to be done."""
        now_s = time.time()
        course, order = course_of(self._marks), ordered(self._marks, self._host.name)
        why = why_renew(found, self._host, now_s, ordered=order, course=course)
        if why == self._open and time.monotonic() - self._tried_s < self._pause_s:
            return found
        if not why and (self._host.is_central or not found.signs):
            return replace(found, trouble="")
        try:
            if why:
                source = source_of(found, self._host, course)
                await asyncio.to_thread(renew, self._cluster, self._host, self._keys, source)
            else:
                await asyncio.to_thread(self._give_up_key)
        except (OvenbirdError, OSError, ValueError) as error:
            self._put_off(why)
            return self._in_trouble(found, error, now_s)
        renewed = replace(await asyncio.to_thread(self._look), trouble="")
        if why:
            self._said = ""
            # Something is left when the authority itself ends soon.
            self._put_off(why_renew(renewed, self._host, now_s, course=course))
            _log.warning(CERTIFICATE_RENEWED, extra={"why": why, "now": ends(renewed, now_s)})
        return renewed

    def _put_off(self, why: str) -> None:
        """Try for this reason again only after a time."""
        self._pause_s = min(LONGEST_PAUSE_S, 2 * self._pause_s or LOOK_S) if why == self._open else LOOK_S
        self._open, self._tried_s = why, time.monotonic()

    def _in_trouble(self, found: CertificateReport, error: Exception, now_s: float) -> CertificateReport:
        told = error.message if isinstance(error, OvenbirdError) else str(error)
        has_ended = left_s(found, now_s) < 0
        if self._said != f"{has_ended} {told}":  # once, and again when it has ended
            self._said = f"{has_ended} {told}"
            fields = {"certificate": ends(found, now_s), "error": told, "evidence": getattr(error, "evidence", "")}
            clock = time.strftime("%F %T UTC", time.gmtime(now_s))
            hint = cure(self._host.name) if has_ended else getattr(error, "hint", "")
            level = logging.ERROR if is_late(found, now_s) else logging.INFO  # there may be months left to try again
            _log.log(level, CERTIFICATE_NOT_RENEWED, extra={**fields, "clock": clock, "hint": hint})
        return replace(found, trouble=told)

    def _give_up_key(self) -> None:
        """Remove the authority's key from a host that is not central any more, once another one has it."""
        if holds_key(self._cluster, self._host, self._keys):
            (self._keys / AUTHORITY_KEY).unlink()
            _log.warning(AUTHORITY_KEY_GIVEN_UP)
