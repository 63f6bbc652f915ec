"""Seeds an empty SB with a backup's tunnel keys, chassis and bindings, so that surviving hosts can move one by one.

Those hosts still forward with the flows of the lost SB. ovn-northd would allocate other tunnel keys, and a host that
connects to the new SB would delete its tunnels to the hosts that have not yet registered there. ovn-northd keeps the
keys that it finds, but deletes rows that NB lacks, so it is locked out until NB has the restored objects. The lock ends
with the connection, so an interrupted restore cannot leave ovn-northd inactive.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, Self

from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Cluster, Database
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.objects.kinds import CLUSTER_KINDS
from ovenbird.ovsdb import Client, OvsdbError, Row, Transaction, WaitFailed
from ovenbird.ovsdb.rows import Layout
from ovenbird.ovsdb.schema import Schema
from ovenbird.plan.backups.sb_seed import (
    PRESENT_COLUMNS,
    RESTORED_KEY,
    SEEDED_COLUMNS,
    Tables,
    recreated_rows,
    seed_rows,
    still_missing,
    wrong_keys,
)
from ovenbird.plan.transfer.nb_batches import BATCH_ROWS
from ovenbird.process.progress import SHOW_EVERY_S, show_progress
from ovenbird.process.system.keys import tls_of

NORTHD_LOCK = "ovn_northd"
CONNECT_S = 5.0
WRITE_S = 300.0
POLL_S = 0.2
MAX_CORRECTIONS = 3
RESPONSE_S = 45.0
NB_S = 1800.0
"""How long ovn-northd stays locked out if no controller writes the restored objects."""
KEYS_NOT_RESTORED = "restore.keys_not_restored"
_COMMENT = "ovenbird: tunnel keys and bindings of a backup"
KEYS_CONSEQUENCE = "traffic between surviving hosts stops until all of them use the new databases"

WireRows = Mapping[str, Sequence[Mapping[str, Any]]]
_finishing: set[asyncio.Task[str]] = set()
_log = logging.getLogger(__name__)


@asynccontextmanager
async def seeded(store: Store, nb: NbWatch, sb: SbWatch, backup: WireRows) -> AsyncIterator[list[Problem]]:
    """Seed SB if it is empty and hosts of the backup may have survived. Restore the objects inside the block.

    Yields warnings, which are complete when the block has ended. A failure to seed does not prevent the restore.
    """
    warnings: list[Problem] = []
    names = {sb.names.host(str(row.get("name"))) for row in backup.get("Chassis", ())}
    if has_network_objects(store) or names <= sb.chassis_private().keys():
        yield warnings
        return
    async with AsyncExitStack() as stack:
        is_seeded = False
        try:
            seeder = await stack.enter_async_context(Seeder(store.cluster, backup))
            await seeder.seed(only_if_empty=True)
            is_seeded = True
        except OvsdbError as error:
            why = "SB already has networks" if isinstance(error, WaitFailed) else str(error)
            warnings.append(Problem(message=f"the tunnel keys were not restored: {why}", hint=KEYS_CONSEQUENCE))
            await stack.aclose()
        yield warnings
        if is_seeded:
            # This may take longer than the request, so it continues after the response.
            finishing = asyncio.create_task(_finish(stack.pop_all(), seeder, nb, store.revision))
            _finishing.add(finishing)
            finishing.add_done_callback(_finishing.discard)
            await asyncio.wait([finishing], timeout=RESPONSE_S)
            if not finishing.done():
                message = "the objects are restored, but OVN is still processing them"
                warnings.append(Problem(message=message, hint="run `ovenbird wait` before surviving hosts join"))
            elif why := finishing.result():
                warnings.append(Problem(message=f"the tunnel keys were not restored: {why}", hint=KEYS_CONSEQUENCE))


async def _finish(stack: AsyncExitStack, seeder: Seeder, nb: NbWatch, revision: int) -> str:
    """Keep ovn-northd locked out until NB has a revision, then hand SB over. Return why that failed, or ""."""
    async with stack:
        try:
            await nb.changing.wait_for(lambda: nb.synced and nb.last_control.revision >= revision, timeout_s=NB_S)
            await seeder.hand_over()
        except (TimeoutError, OvsdbError) as error:
            why = str(error) or f"no controller wrote to NB within {NB_S:g} s"
            _log.warning(KEYS_NOT_RESTORED, extra={"error": why})
            return why
    return ""


def has_network_objects(store: Store) -> bool:
    """Whether anything is declared besides the hosts and the cluster's settings."""
    return any(not isinstance(declared.spec, CLUSTER_KINDS) for declared in store.inventory)


class Seeder:
    """A connection to SB that locks ovn-northd out from the first `seed` until it is closed."""

    def __init__(self, cluster: Cluster, backup: WireRows, *, corrects_keys: bool = False) -> None:
        self._backup = backup
        self._corrects_keys = corrects_keys
        self._rows: dict[str, dict[str, Row]] = {}
        self._seeded_in: object = None
        """The session that has held the lock ever since SB had all rows."""
        self._taken = self._corrections = 0
        self._own: set[str] = set()
        """The UUIDs of the rows that this restore has inserted."""
        self._northbound = partial(
            Client, Database.NB.value, cluster.remotes(Database.NB), tls=tls_of(cluster), probe_interval_ms=0
        )
        self._addresses = {host.chassis_name: host.endpoint for host in cluster.hosts if host.is_chassis}
        remotes = cluster.central_remotes(Database.SB)
        # Probing is off, because the server does not respond while it processes a large transaction.
        self._client = Client(Database.SB.value, remotes, tls=tls_of(cluster), probe_interval_ms=0)
        self._lock = self._client.lock(NORTHD_LOCK, timeout_s=WRITE_S)

    async def __aenter__(self) -> Self:
        await self._client.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.__aexit__(None, None, None)

    async def seed(self, *, only_if_empty: bool = False) -> int:
        """Insert the rows that SB lacks, and return how many datapaths cannot get their tunnel keys.

        Call it again to make up for a lost connection, after which ovn-northd may have deleted rows. Raises OvsdbError
        or UserError.
        """
        client, query = self._client, Transaction()
        await client.wait_connected(timeout_s=WRITE_S if self._rows else CONNECT_S)
        if (session := client.session) is self._seeded_in:
            return self._taken
        if only_if_empty:
            query.wait("Datapath_Binding", where=[])
            # Before the lock, so as not to disturb a working ovn-northd.
            await client.transact(query, timeout_s=WRITE_S)
        self._rows = self._rows or await asyncio.to_thread(_decoded, client.schema, self._backup)
        await self._lock.steal()
        present = await self._present(query)
        if self._corrects_keys:
            present = await self._correct(self._rows, present)
        registered = {row["name"]: uuid for uuid, row in present["Chassis"].items()}
        seeded = {row["name"] for row in present["Chassis"].values() if RESTORED_KEY in row["external_ids"]}
        missing, taken = still_missing(self._rows, present)
        txn = Transaction(_COMMENT)
        for table, uuid, row in seed_rows(missing, self._addresses, registered, seeded):
            txn.insert(table, row, uuid=uuid)
            self._own.add(uuid)
            if len(txn) >= BATCH_ROWS and table != "Encap":  # the server would delete it without its chassis
                await client.transact(txn, timeout_s=WRITE_S)
                txn = Transaction(_COMMENT)
        await client.transact(txn, timeout_s=WRITE_S)
        self._seeded_in, self._taken = session, taken
        return taken

    async def hand_over(self) -> None:
        """Let ovn-northd process NB, which must be complete, and restore the rows that it has deleted meanwhile.

        An inactive instance does not show how much of NB it has received, so only the result can tell. Raises
        OvsdbError.
        """
        while True:
            await self._client.wait_connected(timeout_s=WRITE_S)
            await self._lock.release()
            await self._await_northd()
            present = await self._present(Transaction())
            own = {table: {uuid: rows[uuid] for uuid in rows.keys() & self._own} for table, rows in self._rows.items()}
            if self._corrections >= MAX_CORRECTIONS or not [*recreated_rows(own, present), *wrong_keys(own, present)]:
                return
            self._corrections += 1
            await self._lock.steal()
            await self._correct(own, await self._present(Transaction()))
            self._seeded_in = None
            await self.seed()

    async def _await_northd(self) -> None:
        """Wait until SB follows from the current NB, for as long as an ovn-northd holds the lock."""
        txn, query, lock = Transaction(_COMMENT), Transaction(), self._lock
        txn.mutate("NB_Global", "nb_cfg", "+=", 1, where=[])
        txn.select("NB_Global", columns=["nb_cfg"])
        query.select("SB_Global", columns=["nb_cfg"])
        async with self._northbound() as nb:
            await nb.wait_connected(timeout_s=WRITE_S)
            wanted = max((row["nb_cfg"] for row in (await nb.transact(txn, timeout_s=WRITE_S)).rows(1)), default=0)
        shown_s = time.monotonic()
        while all(row["nb_cfg"] < wanted for row in (await self._client.transact(query, timeout_s=WRITE_S)).rows(0)):
            is_free = await lock.request()
            await lock.release()
            if is_free:  # an instance that connects later loads NB first
                return
            if time.monotonic() - shown_s >= SHOW_EVERY_S:
                shown_s = time.monotonic()
                show_progress("the rows are restored; waiting for ovn-northd to process them")
            await asyncio.sleep(POLL_S)

    async def _correct(self, backup: Tables, present: dict[str, dict[str, Row]]) -> dict[str, dict[str, Row]]:
        """Undo what ovn-northd did with an incomplete NB, and return the rows that are present then."""
        if recreated := list(recreated_rows(backup, present)):
            for uuids in recreated:
                await self._client.transact(_deletion(self._client.schema, uuids), timeout_s=WRITE_S)
            present = await self._present(Transaction())  # their keys are free now
        if wrong := list(wrong_keys(backup, present)):
            txn = Transaction(_COMMENT)
            for table, uuid, key in wrong:
                txn.update(table, {"tunnel_key": key}, uuid=uuid)
            await self._client.transact(txn, timeout_s=WRITE_S)
            present = await self._present(Transaction())
        return present

    async def _present(self, query: Transaction) -> dict[str, dict[str, Row]]:
        first = len(query)
        for table, columns in PRESENT_COLUMNS.items():
            query.select(table, columns=columns)
        found = await self._client.transact(query, timeout_s=WRITE_S)
        return {table: {row.uuid: row for row in found.rows(at)} for at, table in enumerate(PRESENT_COLUMNS, first)}


def _deletion(schema: Schema, doomed: Mapping[str, Sequence[str]]) -> Transaction:
    """Delete rows by table and UUID, and the rows that depend on them, which ovn-northd derives again."""
    txn = Transaction(_COMMENT)
    for table in schema.tables.values():
        for name, column in table.columns.items():
            uuids = doomed.get(column.ref_table or "", ())
            if column.minimum or column.is_optional:  # the row belongs to its target; a set only lists members
                for uuid in uuids:
                    txn.delete(table.name, where=[(name, "includes", uuid)])
            elif uuids:
                txn.mutate(table.name, name, "delete", uuids, where=[])
        for uuid in doomed.get(table.name, ()):
            txn.delete(table.name, uuid=uuid)
    return txn


def _decoded(schema: Schema, backup: WireRows) -> dict[str, dict[str, Row]]:
    try:
        layouts = {table: Layout(schema.table(table), columns) for table, columns in SEEDED_COLUMNS.items()}
        return {
            table: {row["_uuid"][1]: layout.full_row(row["_uuid"][1], row) for row in backup.get(table, ())}
            for table, layout in layouts.items()
        }
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        raise UserError(f"these are not valid southbound rows: {error!r}", code="bad_backup") from error
