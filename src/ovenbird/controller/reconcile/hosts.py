"""Cleans up after hosts that have joined, changed their name or been removed."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from ovenbird.controller.events import HOST_FORGOTTEN, Events
from ovenbird.controller.hosts import join_tokens
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.store import Store
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.backups.sb_seed import RESTORED_KEY
from ovenbird.plan.objects.rows import row_uuid

CHECK_INTERVAL_S = 2.0
GRACE_S = 15.0
"""Three heartbeats, during which the host may still clean up after itself."""
WRITE_S = 5.0


class RemovedHostCleanup:
    """Deletes what removed hosts have left behind: first their chassis, then their host report.

    A running host cleans up after itself when it leaves. Only the active controller writes, and only for Ovenbird's own
    hosts: a chassis managed by other software has no host report, and was not inserted by a restore.
    """

    def __init__(
        self,
        store: Store,
        sb: SbWatch,
        events: Events,
        *,
        is_leader: Callable[[], bool],
        silent_s: Callable[[str], float | None],
    ) -> None:
        """`silent_s` returns the age of a host's last heartbeat, or None if it is unknown."""
        self._store = store
        self._sb = sb
        self._events = events
        self._is_leader = is_leader
        self._silent_s = silent_s

    async def run(self) -> None:
        """Check periodically until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._is_leader() and self._store.synced and self._sb.synced:
                for host in self._removed_hosts():
                    await self._delete_rows(host)

    def _removed_hosts(self) -> list[str]:
        declared = self._store.inventory.of_kind("Host")
        if not declared:  # the cluster is configured with cluster files
            return []
        ages_s = {node.name: self._silent_s(node.name) for node in self._store.nodes() if node.name not in declared}
        restored = (name for name, row in self._sb.chassis().items() if RESTORED_KEY in row["external_ids"])
        never_joined = [name for name in restored if name not in declared and name not in ages_s]
        return [*never_joined, *(name for name, age_s in ages_s.items() if age_s is not None and age_s > GRACE_S)]

    async def _delete_rows(self, host: str) -> None:
        chassis, report = Transaction(f"{host} has left"), Transaction(f"{host} has left")
        node, declared = self._store.state.nodes.get(host), self._store.inventory.of_kind("Host").values()
        name = (node.facts.chassis if node is not None else None) or host
        # Another host may have joined with this chassis name, and a host's report must not delete another's chassis.
        if not any(name in (each.name, getattr(each.spec, "chassis", "")) for each in declared):
            for table in ("Chassis", "Chassis_Private"):
                chassis.delete(table, where=[("name", "==", name)])
        report.delete("Node", uuid=row_uuid("Node", host))
        try:
            await self._sb.client.transact(chassis, timeout_s=WRITE_S)
            await self._store.client.transact(report, timeout_s=WRITE_S)
        except OvsdbError:
            return  # the next check retries
        self._events.emit(HOST_FORGOTTEN, host=host)


HOSTNAMES_INTERVAL_S = 2.0


async def keep_chassis_hostnames(store: Store, sb: SbWatch, *, is_leader: Callable[[], bool]) -> None:
    """Write each host's new `hostname` to its Chassis row, while this process is the active controller.

    SB's RBAC does not let ovn-controller change that column, and every transaction that tries to is refused.
    """
    while True:
        await asyncio.sleep(HOSTNAMES_INTERVAL_S)
        rows = sb.chassis() if is_leader() and sb.synced else {}
        wanted = [(host.name, host.hostname or host.name) for host in store.cluster.hosts]
        stale = {rows[host].uuid: name for host, name in wanted if host in rows and rows[host]["hostname"] != name}
        if stale:
            txn = Transaction("ovenbird: the declared hostnames")
            for uuid, hostname in stale.items():
                txn.update("Chassis", {"hostname": hostname}, uuid=uuid)
            with suppress(OvsdbError):  # the next check retries
                await sb.client.transact(txn, timeout_s=WRITE_S)


TOKENS_INTERVAL_S = 1.0


async def delete_used_join_tokens(store: Store, is_leader: Callable[[], bool]) -> None:
    """Delete used join tokens while this process is the active controller, until cancelled."""
    while True:
        await asyncio.sleep(TOKENS_INTERVAL_S)
        if is_leader() and store.synced and join_tokens.finished(store.state):
            with suppress(Timeout, Unavailable):  # the next round tries again
                await store.write(lambda: join_tokens.delete(store.state, join_tokens.finished(store.state)))
