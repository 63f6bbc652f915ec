"""Seeds an empty SB with a backup's tunnel keys, chassis and bindings, so that surviving hosts can move one by one.

Those hosts still forward with the flows of the lost SB. ovn-northd would allocate other tunnel keys, and a host that
connects to the new SB would delete its tunnels to the hosts that have not yet registered there. ovn-northd keeps the
keys that it finds, but deletes rows that NB lacks, so it is locked out until NB has the restored objects. The lock ends
with the connection, so an interrupted restore cannot leave ovn-northd inactive.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from ovenbird.controller.declared.nb_watch import NbWatch
from ovenbird.controller.declared.sb_watch import SbWatch
from ovenbird.controller.declared.store import Store
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.objects import CLUSTER_KINDS
from ovenbird.ovsdb import Client, OvsdbError, Row, Transaction, WaitFailed
from ovenbird.ovsdb.rows import Layout
from ovenbird.ovsdb.schema import Schema
from ovenbird.plan.transfer.sb_seed import RESTORED_KEY, SEEDED_COLUMNS, seed_rows
from ovenbird.process.keys import tls_of

NORTHD_LOCK = "ovn_northd"
CONNECT_S = 5.0
WRITE_S = 20.0
NB_S = 45.0
"""How long ovn-northd stays locked out after the restore. It includes the election of a controller."""
_CONSEQUENCE = "traffic between surviving hosts stops until all of them use the new databases"

WireRows = Mapping[str, Sequence[Mapping[str, Any]]]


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
            await _seed(stack, store, sb, backup)
            is_seeded = True
        except OvsdbError as error:
            why = "SB already has networks" if isinstance(error, WaitFailed) else str(error)
            warnings.append(Problem(message=f"the tunnel keys were not restored: {why}", hint=_CONSEQUENCE))
            await stack.aclose()
        yield warnings
        if is_seeded:
            revision = store.revision
            try:
                await nb.changing.wait_for(lambda: nb.synced and nb.last_control.revision >= revision, timeout_s=NB_S)
            except TimeoutError:
                message = f"the tunnel keys were not restored: no controller wrote to NB within {NB_S:g} s"
                warnings.append(Problem(message=message, hint=_CONSEQUENCE))


def has_network_objects(store: Store) -> bool:
    """Whether anything is declared besides the hosts and the cluster's settings."""
    return any(not isinstance(declared.spec, CLUSTER_KINDS) for declared in store.inventory)


async def _seed(stack: AsyncExitStack, store: Store, sb: SbWatch, backup: WireRows) -> None:
    """Lock ovn-northd out until `stack` is closed, and insert the rows. Raises OvsdbError or UserError."""
    cluster = store.cluster
    client = Client(Database.SB.value, cluster.central_remotes(Database.SB), tls=tls_of(cluster))
    await stack.enter_async_context(client)
    await client.wait_connected(timeout_s=CONNECT_S)
    addresses = {host.chassis_name: host.address for host in cluster.hosts if host.is_chassis}
    registered = {row["name"]: row.uuid for row in sb.chassis().values()}
    seeded = {row["name"] for row in sb.chassis().values() if RESTORED_KEY in row["external_ids"]}
    txn = Transaction("ovenbird: tunnel keys and bindings of a backup")
    txn.wait("Datapath_Binding", where=[])
    await client.transact(txn, timeout_s=WRITE_S)  # first alone, so that an ovn-northd with networks is not disturbed
    for table, uuid, columns in seed_rows(_decoded(client.schema, backup), addresses, registered, seeded):
        txn.insert(table, columns, uuid=uuid)
    await client.lock(NORTHD_LOCK).steal()
    await client.transact(txn, timeout_s=WRITE_S)


def _decoded(schema: Schema, backup: WireRows) -> dict[str, dict[str, Row]]:
    try:
        layouts = {table: Layout(schema.table(table), columns) for table, columns in SEEDED_COLUMNS.items()}
        return {
            table: {row["_uuid"][1]: layout.full_row(row["_uuid"][1], row) for row in backup.get(table, ())}
            for table, layout in layouts.items()
        }
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        raise UserError(f"these are not valid southbound rows: {error!r}", code="bad_backup") from error
