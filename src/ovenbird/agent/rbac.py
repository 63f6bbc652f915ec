"""Applies the stages of the migration to per-host database permissions (`ovenbird.plan.operations.rbac`).

A host stores the current stage locally, because it must know the databases' ports before it can query them.
"""

import asyncio
import logging
from collections.abc import Iterator, Mapping

from ovenbird.model.cluster import Access, Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import AccessReport
from ovenbird.ovsdb import OvsdbError, probe_server
from ovenbird.plan.operations.rbac import access_stage, later_stage
from ovenbird.process.atomic_file import write_atomically
from ovenbird.process.system.addresses import source_address_to
from ovenbird.process.system.keys import tls_of

ACCESS_FOLLOWED = "access.followed"
POLL_S = 5.0
PROBE_S = 2.0

_log = logging.getLogger(__name__)


def read_access(cluster: Cluster, layout: Layout) -> Access:
    """Return the last migration stage that this host has stored."""
    try:
        return Access(layout.access_file(is_active_backup=cluster.is_active_backup).read_text("ascii").strip())
    except FileNotFoundError, ValueError:
        return Access.SHARED


class AccessMigration:
    """Applies the migration on one host."""

    def __init__(
        self, cluster: Cluster, host: Host, marks: Mapping[str, str], layout: Layout, news: asyncio.Event
    ) -> None:
        self._unreached: tuple[str, ...] | None = None
        """Ports of central hosts that this host cannot reach; None: not checked yet."""
        self.cluster = cluster
        self._host = host
        self._marks = marks
        self._layout = layout
        self._news = news

    def report(self, trouble: str) -> AccessReport | None:
        """Return a central host's report. `trouble` says why other hosts may have more write access than intended."""
        known = self.cluster.access
        if known is Access.SHARED and self._unreached is None:
            return None
        return AccessReport(access=known, unreached=self._unreached or (), trouble=trouble)

    async def run(self) -> None:
        """Return when this host must listen on or connect to other ports, which takes an agent restart."""
        known = self.cluster.access
        while True:
            if known is not Access.BY_ROLE:
                stage = later_stage(known, access_stage(self.cluster, self._marks))
                if stage is not known:
                    file = self._layout.access_file(is_active_backup=self.cluster.is_active_backup)
                    write_atomically(file, f"{stage.value}\n")
                    _log.info(ACCESS_FOLLOWED, extra={"was": known.value, "now": stage.value})
                    if self._host.is_central:
                        return
                    known = stage
            if self._host.is_central:
                await self._check_central_hosts()
            await asyncio.sleep(POLL_S)

    async def _check_central_hosts(self) -> None:
        """Check that this host reaches the other central hosts from the address and on the ports that they allow."""
        found = [text for host in self.cluster.centrals for text in self._wrong_source_address(host)]
        if self.cluster.access is Access.SHARED:
            closed = await asyncio.gather(*(self._closed_ports(host) for host in self.cluster.centrals))
            found += [port for ports in closed for port in ports]
        before, self._unreached = self._unreached, tuple(found)
        if self._unreached != before:
            self._news.set()

    def _wrong_source_address(self, host: Host) -> Iterator[str]:
        """Yield `host` if connections to it would not use this host's declared address as their source."""
        source = source_address_to(host.address) if host.name != self._host.name else ""
        if source and source != self._host.address:
            yield f"{host.name} from {self._host.address} (the source address is {source})"

    async def _closed_ports(self, host: Host) -> list[str]:
        """Return the ports that are reserved for central hosts and do not respond on `host`."""
        closed = []
        for database in (Database.SB, Database.OVENBIRD):
            remote = self.cluster.central_remote(host, database)
            error = await self._probe(remote)
            is_refused = error is not None and isinstance(error.__cause__, ConnectionRefusedError)
            is_standby = is_refused and self.cluster.is_active_backup
            if error and not (is_standby and await self._probe(self.cluster.remote(host.address, database))):
                closed.append(remote.partition(":")[2])
        return closed

    async def _probe(self, remote: str) -> Exception | None:
        """Return why a server does not respond. A standby listens on no port."""
        try:
            await probe_server(remote, tls=tls_of(self.cluster), timeout_s=PROBE_S)
        except (OvsdbError, OSError) as error:
            return error
        return None
