"""Purges stale megaflows after routers have arrived or left.

A router that returns before its megaflows have expired could otherwise keep the `drop` of a standby.
"""

import asyncio

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.megaflows import purge_stale_megaflows

DELAY_S = 0.25
"""Lets the takeover finish first, and limits the rate of purges while many routers move."""


async def purge_after_moves(chassis: Chassis) -> None:
    """Run until cancelled."""
    forwarding = chassis.forwarding
    purged_for = forwarding.decision.answering
    while True:
        while (decision := forwarding.decision).answering == purged_for:
            await forwarding.change_from(decision)
        await asyncio.sleep(DELAY_S)
        purged_for = forwarding.decision.answering
        await purge_stale_megaflows(chassis.vswitchd_spec, chassis.datapath)
