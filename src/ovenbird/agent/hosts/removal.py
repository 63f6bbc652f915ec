"""Shuts down the roles of a host that was removed from its cluster, and archives its databases."""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

from ovenbird.agent.identity import has_address
from ovenbird.central.databases.firewall import open_ports
from ovenbird.central.retiring import abandon_databases, own_members, retirement_tasks
from ovenbird.model.cluster import Cluster, Database, Host
from ovenbird.model.layout import Layout
from ovenbird.model.records.membership import Answer
from ovenbird.ovsdb import Client, OvsdbError, Transaction
from ovenbird.pki.key_files import delete_ca_key
from ovenbird.pki.membership import ANSWER_TIMEOUT_S, ask_membership
from ovenbird.plan.chassis.membership import are_released
from ovenbird.plan.objects.rows import row_uuid
from ovenbird.process.atomic_file import rename, write_atomically
from ovenbird.process.system.cluster_uuid import read_cluster_uuid
from ovenbird.process.system.keys import tls_of
from ovenbird.process.tasks import first_of
lazy from ovenbird.host.bgp.bird import stop_leftover
lazy from ovenbird.host.chassis.withdrawal import revert_pending_moves, withdraw
lazy from ovenbird.host.ipsec.tunnels import remove_ipsec

HOST_LEFT = "host.left"
CA_KEY_DELETED = "authority.key_given_up"
DELETE_REPORT_TIMEOUT_S = 5.0
RELEASE_POLL_S = 2.0
LEFT_HINT = (
    "this host was removed from its cluster; to add it again, run `ovenbird host add NAME` on a central host and "
    "`ovenbird join TOKEN` here"
)

_log = logging.getLogger(__name__)


async def ask_other_centrals(
    cluster: Cluster, host: str, layout: Layout, *, timeout_s: float = ANSWER_TIMEOUT_S
) -> Answer:
    """Return what the other central hosts say about this installation."""
    addresses = [each.address for each in cluster.centrals if each.name != host]
    uuid, is_leaving = read_cluster_uuid(layout), layout.leaving_flag.exists()
    return await ask_membership(
        addresses, Path(cluster.tls), uuid, host=host, is_leaving=is_leaving, timeout_s=timeout_s
    )


async def leave(cluster: Cluster, host: Host, layout: Layout, *, deletes_rows: bool) -> None:
    """Leave the cluster; `cluster` still includes this host. If this is interrupted, the next agent continues.

    With `deletes_rows`, the host deletes its chassis and its report. That is wrong if another machine has its name.
    """
    with suppress(OSError):  # a full disk must not keep the host in service
        write_atomically(layout.leaving_flag, "")
    if delete_ca_key(layout.keys):  # first: the rest may take long
        _log.warning(CA_KEY_DELETED)
    await revert_pending_moves(layout)
    await stop_forwarding(cluster, layout, deletes_chassis=deletes_rows)
    if deletes_rows:
        await _delete_host_report(cluster, host)
    if not cluster.is_active_backup and has_address(host, layout):
        await _serve_while_counted(cluster, host, layout)
    await abandon_databases(cluster, host, layout)
    if host.is_central and cluster.declared:
        await open_ports()
    if layout.cluster_file.exists():  # it was ignored so far, and must not configure the next agent
        rename(layout.cluster_file, layout.cluster_file.with_suffix(".yaml.ignored"))
    rename(layout.cached_cluster_file, layout.left_cluster_file)
    layout.leaving_flag.unlink(missing_ok=True)
    _log.warning(HOST_LEFT, extra={"cluster": cluster.name, "hint": LEFT_HINT})


async def stop_forwarding(cluster: Cluster, layout: Layout, *, deletes_chassis: bool = False) -> None:
    """Stop serving routers and workloads, and stop advertising routes."""
    await stop_leftover(layout)
    await withdraw(cluster, layout, deletes_chassis=deletes_chassis)
    if layout.ipsec_policies.exists():
        await remove_ipsec(layout)


async def _delete_host_report(cluster: Cluster, host: Host) -> None:
    """Delete this host's report so that nothing waits for it. The controller would delete it only after a delay."""
    txn = Transaction(f"{host.name} has left")
    txn.delete("Node", uuid=row_uuid("Node", host.name))
    with suppress(OvsdbError):
        async with Client(Database.OVENBIRD.value, cluster.remotes(Database.OVENBIRD), tls=tls_of(cluster)) as client:
            await client.wait_connected(timeout_s=DELETE_REPORT_TIMEOUT_S)
            await client.transact(txn, timeout_s=DELETE_REPORT_TIMEOUT_S)


async def _serve_while_counted(cluster: Cluster, host: Host, layout: Layout) -> None:
    """Run the Raft members until the cluster has removed them, because until then it may need them for quorum.

    Members that were down at the time never hear of it over Raft: the port filter shuts their address out.
    """
    members = await own_members(layout)

    async def is_released() -> bool:
        return are_released(await ask_other_centrals(cluster, host.name, layout), members)

    async def wait_for_release() -> None:
        await asyncio.sleep(RELEASE_POLL_S)
        while not await is_released():
            await asyncio.sleep(RELEASE_POLL_S)

    async def retire() -> None:
        await asyncio.gather(*(end() for end in retirement_tasks(cluster, host, layout).values()))

    if members and not await is_released():
        await first_of(retire(), wait_for_release())
