"""Decides when ovn-controller may connect to a recreated SB database.

After the loss of all central hosts, the new databases are empty until a backup is restored. If ovn-controller connected
then, it would delete every flow that the new SB lacks. While it stays disconnected, it keeps the old flows. A
restore inserts the ports before ovn-northd computes their logical flows, so the ports alone are not enough.
"""

import time
from collections.abc import Callable, Collection

from ovenbird.ovsdb import Client, OvsdbError, Transaction, WaitFailed

MAX_PORTS_CHECKED = 20
"""Finding any one of this many ports is enough, because they are restored together."""
PORTS_TIMEOUT_S = 60.0
"""Ports that are newer than the backup never reappear. After this time, an SB with any network is accepted."""
QUERY_S = 2.0


class RebuiltSouthbound:
    """One host's view of a recreated SB database."""

    def __init__(self, served: Callable[[], Collection[str]]) -> None:
        """Take `served`, which returns the logical ports that this host forwards for."""
        self._served = served
        self._filled_s: float | None = None
        """When the new SB was first seen to contain networks."""

    async def has_local_ports(self, client: Client) -> bool:
        """Return whether ovn-controller can switch to the new SB without losing flows."""
        if not await has_sb_global(client):
            self._filled_s = None
            return False
        served = list(self._served())[:MAX_PORTS_CHECKED]
        if not served:
            return True
        txn = Transaction()
        txn.wait("Logical_Flow", where=[], until="!=")
        for name in served:
            txn.select("Port_Binding", where=[("logical_port", "==", name)], columns=["type"])
        try:
            result = await client.transact(txn, timeout_s=QUERY_S)
        except WaitFailed:
            self._filled_s = None
            return False
        except OvsdbError:
            return False
        if any(result.rows(number) for number in range(1, 1 + len(served))):
            return True
        self._filled_s = self._filled_s or time.monotonic()
        return time.monotonic() - self._filled_s > PORTS_TIMEOUT_S


async def has_sb_global(client: Client) -> bool:
    """Return whether ovn-northd has created SB_Global. Without it, ovn-controller 23.03.1 crashes with SIGSEGV."""
    txn = Transaction()
    txn.select("SB_Global", columns=["nb_cfg"])
    try:
        return bool((await client.transact(txn, timeout_s=QUERY_S)).rows(0))
    except OvsdbError:
        return False
