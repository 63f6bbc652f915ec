"""Brings what earlier versions have stored in the Ovenbird database into today's form. No other code knows theirs.

Each step changes only what is still outdated, and commits only if that is unchanged, so several hosts may run it.
`controller.reconcile.upgrade` converts the schemas from that of version 0.2.0 on, with which this version can work.
"""

import asyncio
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from uuid import uuid4

from ovenbird.controller.events import DATABASE_CONVERTED, Events
from ovenbird.controller.store.marks import overwrite_marks
from ovenbird.controller.store.proposals import ApplyOutcome, propose_objects
from ovenbird.controller.store.records import CLUSTER_UUID
from ovenbird.controller.store.state import DeclaredState
from ovenbird.controller.store.too_old import running_too_old
from ovenbird.controller.store.writer import Proposal
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.objects.kinds import Declared, Router
from ovenbird.model.records.marks import KINDS, TABLE, UUID_MARK, Readers, reader_of
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.objects.change import Admission, change_of
from ovenbird.plan.objects.gateway_ports import ACTIVE_ACTIVE
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.process.daemons.schemas import packaged_schema, packaged_version

RETRY_S = 1.0
CONVERT_S = 600.0
_WRITE_ID = re.compile(r"[0-9a-f]{32}")
_EXPIRED = frozenset({"probed", ":renew", *(kind.key for kind in KINDS if kind.readers is Readers.ADDRESSED)})
"""Keys of `Cluster.marks` that held a test write, or a request to hosts."""


async def keep_migrated(client: Client, cluster: Cluster, events: Events) -> None:
    """Migrate until cancelled. A host of version 0.2.0 still reports a loss in `Cluster.marks`."""
    async with Replica(client, {"Cluster": ["name", "marks"]}) as replica:
        async for _ in replica.changes():
            while not await _migrate(client, replica, cluster, events):
                await asyncio.sleep(RETRY_S)


async def _migrate(client: Client, replica: Replica, cluster: Cluster, events: Events) -> bool:
    """Return whether nothing is left to do for now."""
    row = replica.table("Cluster").get(CLUSTER_UUID)
    if row is not None and row["name"] != cluster.name:
        return True
    with suppress(OvsdbError):
        if TABLE not in client.schema.tables:
            if await running_too_old(client):
                return False
            database, was = Database.OVENBIRD, client.schema.version
            await client.call("convert", [database.value, packaged_schema(database)], timeout_s=CONVERT_S)
            events.emit(DATABASE_CONVERTED, database=database.value, was=was, now=packaged_version(database))
            return False
        if row is not None and not (replica.synced and "marks" in row):
            return False  # it still has the rows of the earlier schema
        if row is not None and (txn := _moved_marks(row["marks"], cluster)) is not None:
            if await running_too_old(client):
                return False
            await client.transact(txn)
        return True
    return False


def _moved_marks(marks: Mapping[str, str], cluster: Cluster) -> Transaction | None:
    """Return the transaction that moves marks from the map to their rows, and gives the cluster a UUID."""
    moved = {
        key: text
        for key, text in marks.items()
        if reader_of(key) is not None and (key.startswith(":") or _WRITE_ID.fullmatch(text))
    }
    leaving = moved.keys() | (marks.keys() & _EXPIRED)
    if not leaving and UUID_MARK in marks:
        return None
    txn = Transaction("migrate marks")
    txn.wait_exists("Cluster", uuid=CLUSTER_UUID, where=[("marks", "includes", moved)])
    txn.mutate("Cluster", "marks", "delete", tuple(leaving), uuid=CLUSTER_UUID)
    txn.mutate("Cluster", "marks", "insert", {UUID_MARK: cluster.uuid or str(uuid4())}, uuid=CLUSTER_UUID)
    overwrite_marks(txn, moved)
    return txn


def unconverted_routers(view: InventoryView) -> list[Declared]:
    """Return the active-active routers that still consist of OVN gateway routers."""
    return [
        each
        for each in view.of_kind("Router").values()
        if isinstance(each.spec, Router) and each.spec.gateways.mode == ACTIVE_ACTIVE and not each.assigned.bfd_failover
    ]


def propose_conversion(state: DeclaredState) -> Proposal[ApplyOutcome]:
    """Propose to give these routers distributed gateway ports. They keep their addresses, but not their connections."""
    changes = (
        change_of(
            old.key, old, replace(old, assigned=replace(old.assigned, bfd_failover=True), revision=state.revision + 1)
        )
        for old in unconverted_routers(state.inventory)
    )
    return propose_objects(state, Admission(changes=tuple(changes)), dry_run=False, cause="conversion after an upgrade")
