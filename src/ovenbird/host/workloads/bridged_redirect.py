"""Restores the flows of routers with `redirect-type=bridged` after ovn-controller has restarted on a compute host.

ovn-controller downloads SB in steps, and gets the external network's localnet port after the gateway port. OVN 23.03.1
then omits the flow that sends the router's outbound traffic there. At a host's first start, the creation of the patch
port makes it compute all flows again, but after a restart that port exists.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.table import RETRY_S, UNAVAILABLE
from ovenbird.ovsdb import Client, Transaction
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.tasks import first_of

POLL_S = 0.2
DELAYS_S = (0.3, 1.0, 3.0, 10.0, 30.0)
"""Nothing shows when the download is complete, which takes longer with a larger database."""
_BRIDGED = (("type", "==", "chassisredirect"), ("options", "includes", {"redirect-type": "bridged"}))


async def restore_bridged_redirects(chassis: Chassis, southbound: Client) -> None:
    """Run until cancelled."""
    await chassis.settled.wait()
    while True:
        if (running := daemon.find(chassis.controller_spec)) is not None:
            await first_of(daemon.wait_for_exit(running), _recompute(chassis, southbound))
            await daemon.wait_for_exit(running)
        await asyncio.sleep(POLL_S)


async def _recompute(chassis: Chassis, southbound: Client) -> None:
    while True:
        await southbound.session_after(None)
        with suppress(*UNAVAILABLE):
            txn = Transaction()
            txn.select("Port_Binding", where=_BRIDGED, columns=["type"])
            if not (await southbound.transact(txn)).rows(0):
                return
            while (await daemon.appctl(chassis.controller_spec, "connection-status")).strip() != "connected":
                await asyncio.sleep(POLL_S)
            for delay_s in DELAYS_S if chassis.assumptions.internals.omits_bridged_redirects else ():
                await repairs.recompute(chassis.controller_spec, delay_s)
            return
        await asyncio.sleep(RETRY_S)
