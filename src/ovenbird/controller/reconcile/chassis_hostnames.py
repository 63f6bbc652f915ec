"""Writes a host's new `hostname` to its Chassis row.

SB's RBAC does not let ovn-controller change that column, and every transaction that tries to is refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.store import Store
from ovenbird.ovsdb import OvsdbError, Transaction

CHECK_INTERVAL_S = 2.0
WRITE_S = 5.0


async def keep_chassis_hostnames(store: Store, sb: SbWatch, *, is_leader: Callable[[], bool]) -> None:
    """Check periodically until cancelled, while this process is the active controller."""
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        rows = sb.chassis() if is_leader() and sb.synced else {}
        wanted = [(host.name, host.hostname or host.name) for host in store.cluster.hosts]
        stale = {rows[host].uuid: name for host, name in wanted if host in rows and rows[host]["hostname"] != name}
        if stale:
            txn = Transaction("ovenbird: the declared hostnames")
            for uuid, hostname in stale.items():
                txn.update("Chassis", {"hostname": hostname}, uuid=uuid)
            with suppress(OvsdbError):  # the next check retries
                await sb.client.transact(txn, timeout_s=WRITE_S)
