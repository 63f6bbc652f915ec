"""Purges the megaflows of a userspace datapath after routers have arrived or left, if it can keep stale ones.

When flows change, such a datapath may modify a megaflow that overlaps the intended one (upstream fix: 21410ff800cc).
A router that returns before its megaflows have expired can then keep the `drop` of a standby while packets match it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.install.programs import version_in
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import keeps_stale_megaflows
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.daemons import daemon

DELAY_S = 0.25
"""Lets the takeover finish first, and limits the rate of purges while many routers move."""
COMMAND_S = 30.0


async def purge_after_moves(chassis: Chassis) -> None:
    """Run until cancelled."""
    forwarding = chassis.forwarding
    purged_for = forwarding.decision.answering
    while True:
        while (decision := forwarding.decision).answering == purged_for:
            await forwarding.change_from(decision)
        await asyncio.sleep(DELAY_S)
        purged_for = forwarding.decision.answering
        if chassis.datapath is Datapath.NETDEV:
            await _purge_if_affected(chassis.vswitchd_spec)


async def _purge_if_affected(vswitchd: daemon.DaemonSpec) -> None:
    with suppress(OvsdbError, OSError):  # a restarted ovs-vswitchd has no megaflows
        if keeps_stale_megaflows(version_in(await daemon.appctl(vswitchd, "version", timeout_s=COMMAND_S))):
            await daemon.appctl(vswitchd, "revalidator/purge", timeout_s=COMMAND_S)
