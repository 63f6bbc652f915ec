"""Purges the megaflows of a userspace datapath, if it can keep stale ones.

When flows change, such a datapath may modify a megaflow that overlaps the intended one (upstream fix: 21410ff800cc).
The stale megaflow can then keep its `drop` for as long as packets match it.
"""

from contextlib import suppress

from ovenbird.install.programs import version_in
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.capabilities import keeps_stale_megaflows
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.daemons import daemon

COMMAND_S = 30.0


async def purge_stale_megaflows(vswitchd: daemon.DaemonSpec, datapath: Datapath) -> None:
    """Purge them, unless the datapath and its version do not need it."""
    if datapath is not Datapath.NETDEV:
        return
    with suppress(OvsdbError, OSError):  # a restarted ovs-vswitchd has no megaflows
        if keeps_stale_megaflows(version_in(await daemon.appctl(vswitchd, "version", timeout_s=COMMAND_S))):
            await daemon.appctl(vswitchd, "revalidator/purge", timeout_s=COMMAND_S)
