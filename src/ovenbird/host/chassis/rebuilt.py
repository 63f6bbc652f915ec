"""Tells when a SB that was built anew may be given to ovn-controller.

After the loss of all central hosts the new databases are empty until somebody restores a backup. ovn-controller would
take away every flow for which it finds nothing there; left alone, it goes on with those of the old SB.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection

from ovenbird.ovsdb import Client, OvsdbError, Transaction

MAX_PORTS_CHECKED = 20
"""Any of so many ports is enough: they come back together."""
PORTS_TIMEOUT_S = 60.0
"""What is newer than the backup never comes back: then any content will do, after so long."""
QUERY_S = 2.0


class RebuiltSouthbound:
    """A SB that was built anew, as one host sees it."""

    def __init__(self, served: Callable[[], Collection[str]]) -> None:
        """Take in `served`: the logical ports that this host forwards for."""
        self._served = served
        self._filled_s: float | None = None
        """Since when it has had networks."""

    async def has_local_ports(self, client: Client) -> bool:
        """Whether ovn-controller loses nothing by it."""
        if not await has_sb_global(client):
            self._filled_s = None
            return False
        served = list(self._served())[:MAX_PORTS_CHECKED]
        if not served:
            return True
        txn = Transaction()
        txn.select("Datapath_Binding", columns=["tunnel_key"])
        for name in served:
            txn.select("Port_Binding", where=[("logical_port", "==", name)], columns=["type"])
        try:
            result = await client.transact(txn, timeout_s=QUERY_S)
        except OvsdbError:
            return False
        if any(result.rows(number) for number in range(1, 1 + len(served))):
            return True
        if not result.rows(0):
            self._filled_s = None
            return False
        self._filled_s = self._filled_s or time.monotonic()
        return time.monotonic() - self._filled_s > PORTS_TIMEOUT_S


async def has_sb_global(client: Client) -> bool:
    """Whether ovn-northd has made SB_Global: ovn-controller 23.03.1 dies of SIGSEGV on a SB without that row."""
    txn = Transaction()
    txn.select("SB_Global", columns=["nb_cfg"])
    try:
        return bool((await client.transact(txn, timeout_s=QUERY_S)).rows(0))
    except OvsdbError:
        return False
