"""Takes away what hosts have left behind that are no part of the cluster any more: their chassis, then their report.

A host that lives does it itself when it leaves. Only the acting controller writes, and only about hosts of ours: a
chassis of somebody else has no report.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ovenbird.controller.declared.sb_watch import SbWatch
from ovenbird.controller.declared.store import Store
from ovenbird.controller.events import HOST_FORGOTTEN, Events
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.declared.rows import row_uuid

CHECK_INTERVAL_S = 2.0
GRACE_S = 15.0
"""Three heartbeats: until then the host may be about to leave by itself."""
WRITE_S = 5.0


class RemovedHostCleanup:
    """Looks while this process leads; `run` until cancelled."""

    def __init__(
        self,
        store: Store,
        sb: SbWatch,
        events: Events,
        *,
        is_leader: Callable[[], bool],
        silent_s: Callable[[str], float | None],
    ) -> None:
        """`silent_s`: how long ago a host's agent was heard; None when that is not known."""
        self._store = store
        self._sb = sb
        self._events = events
        self._is_leader = is_leader
        self._silent_s = silent_s

    async def run(self) -> None:
        """Look for ever."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._is_leader() and self._store.synced and self._sb.synced:
                for host in self._removed_hosts():
                    await self._delete_rows(host)

    def _removed_hosts(self) -> list[str]:
        declared = self._store.inventory.of_kind("Host")
        if not declared:  # the cluster is described by files
            return []
        silent = {node.name: self._silent_s(node.name) for node in self._store.nodes() if node.name not in declared}
        return [name for name, age_s in silent.items() if age_s is not None and age_s > GRACE_S]

    async def _delete_rows(self, host: str) -> None:
        chassis, report = Transaction(f"{host} has left"), Transaction(f"{host} has left")
        for table in ("Chassis", "Chassis_Private"):
            chassis.delete(table, where=[("name", "==", host)])
        report.delete("Node", uuid=row_uuid("Node", host))
        try:
            await self._sb.client.transact(chassis, timeout_s=WRITE_S)
            await self._store.client.transact(report, timeout_s=WRITE_S)
        except OvsdbError:
            return  # the next look finds what is left to do
        self._events.emit(HOST_FORGOTTEN, host=host)
