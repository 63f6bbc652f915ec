"""Completes an upgrade, as soon as all affected hosts support each step.

The active controller converts the database schemas and stored routers, writes the RBAC rows of the Ovenbird database,
and advances the hosts through the stages that restrict each one to its own rows (`plan.operations.rbac`).
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from ovenbird.controller.events import ACCESS_CHANGED, DATABASE_CONVERTED, Events
from ovenbird.controller.store.marks import put_mark
from ovenbird.controller.store.migration import propose_conversion, unconverted_routers
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.heartbeat import REPORT_VALID_S, is_reporting
from ovenbird.model.versions import is_older, is_too_old
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.plan.operations.rbac import access_mark, access_stage, later_stage, may_convert_schema, next_access_stage
from ovenbird.plan.operations.upgrade import conversion_due_s, schema_upgrade_blockers
from ovenbird.process.daemons.schemas import packaged_schema, packaged_version

CHECK_INTERVAL_S = 2.0
WRITE_S = 5.0
CONVERT_S = math.inf
"""It grows with the data, and a second request would only repeat it. A lost connection ends the wait."""


class Upgrade:
    """Runs until cancelled, and acts only while this process is the active controller."""

    def __init__(
        self,
        node: str,
        store: Store,
        ovns: Mapping[Database, Client],
        events: Events,
        *,
        is_leader: Callable[[], bool],
        silent_s: Callable[[str], float | None],
    ) -> None:
        """Set up the task.

        `ovns` are the clients of NB and SB. `silent_s` returns the age of a host's last heartbeat, or None if it is
        unknown.
        """
        self._node = node
        self._ovns = ovns
        self._store = store
        self._events = events
        self._is_leader = is_leader
        self._silent_s = silent_s
        self._due_s = math.inf
        """When NB and SB are converted at the latest."""

    async def run(self) -> None:
        """Check periodically until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._is_leader() and self._store.synced:
                with suppress(OvsdbError, OvenbirdError):  # the next check retries
                    await self._check()

    async def _check(self) -> None:
        if unconverted_routers(self._store.inventory) and not any(
            is_too_old(self._recent_facts(host.name).versions) for host in self._store.cluster.hosts
        ):
            await self._store.write(lambda: propose_conversion(self._store.state))
        facts = {host.name: self._recent_facts(host.name) for host in self._store.cluster.centrals}
        read = {name: report.reads_schema or "" for name, report in facts.items()}
        there, own = self._store.client.schema.version, packaged_version(Database.OVENBIRD)
        is_old, behind = may_convert_schema(there, own, read), self.behind()
        if (is_old or behind) and not any(self.blockers()):
            if is_old:
                await self._convert(Database.OVENBIRD, self._store.client)
                return
            self._due_s = conversion_due_s(self._due_s, facts.values(), time.monotonic())
            for database in behind if time.monotonic() >= self._due_s else ():
                await self._convert(database, self._ovns[database])
        else:
            self._due_s = math.inf
        if not self._store.cluster.has_host_identities:
            return
        txn = Transaction("update RBAC permissions of hosts")
        is_wrong = self._store.grant(txn)
        for uuid in self._store.impostors():
            txn.delete("Node", uuid=uuid)
            is_wrong = True
        if is_wrong:
            await self._store.client.transact(txn, timeout_s=WRITE_S)
            return
        if not is_old:  # active-backup servers need its table Connection
            await self._advance_access(facts)

    async def _advance_access(self, facts: dict[str, HostFacts]) -> None:
        state, cluster = self._store.state, self._store.cluster
        current = access_stage(cluster, state.marks)
        wanted = next_access_stage(
            later_stage(current, cluster.access), {name: one.access for name, one in facts.items()}
        )
        if wanted is not current:
            await self._store.write(
                lambda: put_mark(state, access_mark(cluster), wanted.value, f"access: {wanted.value}")
            )
            self._events.emit(ACCESS_CHANGED, was=current.value, now=wanted.value)

    def behind(self) -> list[Database]:
        """Return the OVN databases whose schema is too old for this host's ovn-northd, which waits for them."""
        return [
            database
            for database, client in self._ovns.items()
            if client.connected and is_older(client.schema.version, packaged_version(database))
        ]

    def blockers(self) -> Iterator[str]:
        """Yield the reasons why the schemas cannot be converted yet."""
        versions = {
            name: node.facts.versions for name, node in self._store.state.nodes.items() if self._is_reporting(name)
        }
        return schema_upgrade_blockers(self._store.cluster, self._node, versions)

    async def _convert(self, database: Database, client: Client) -> None:
        """Convert a database, with its content, to the schema in this host's packages."""
        was = client.schema.version
        await client.call("convert", [database.value, packaged_schema(database)], timeout_s=CONVERT_S)
        self._events.emit(DATABASE_CONVERTED, database=database.value, was=was, now=packaged_version(database))

    def _recent_facts(self, host: str) -> HostFacts:
        """Return a host's report, or an empty one if the host has not reported recently."""
        node = self._store.state.nodes.get(host)
        return node.facts if node is not None and self._is_reporting(host) else HostFacts()

    def _is_reporting(self, host: str) -> bool:
        return is_reporting(self._silent_s(host), REPORT_VALID_S)
