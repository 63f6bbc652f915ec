"""Stops the leftover port of a guest that now runs on another host from claiming its binding.

When a device is deleted, the userspace datapath keeps its ofport, so ovn-controller takes the binding back from the
guest's new host twice a second. The kernel datapath drops such a port. This module does the same, and leaves the Open
vSwitch database's rows to their owner: the port is opened again if its device returns.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import suppress

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.switch.link import has_interface
from ovenbird.host.workloads.guests import DATABASE, WRITE_S, plugged_in
from ovenbird.host.workloads.unbound_guests import INSTALLED_AT, POLL_S
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.chassis.unbound_guests import Guest, update_guests
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon

GUEST_RELEASED = "guest.released"

_log = logging.getLogger(__name__)


async def release_deleted_devices(chassis: Chassis, layout: Layout) -> None:
    """Close the ports without a device whose binding flaps, until cancelled."""
    await chassis.settled.wait()
    leftovers: Mapping[str, Guest] = {}
    while True:
        await asyncio.sleep(POLL_S)
        replica, now_s = chassis.replica, time.monotonic()
        if chassis.datapath is not Datapath.NETDEV or replica is None or not replica.synced:
            continue
        leftovers = update_guests(leftovers, _without_device(replica), now_s)
        for name, leftover in leftovers.items():
            if leftover.is_flapping(now_s) and not repair_pause.is_active:
                with suppress(OvsdbError, OSError):  # the next poll retries
                    await _close_port(chassis, layout, name)


def _without_device(replica: Replica) -> dict[str, str]:
    """Return the open interfaces whose device was deleted, with the time at which their port was last installed."""
    return {
        row["name"]: row["external_ids"].get(INSTALLED_AT, "")
        for row in plugged_in(replica)
        if row["type"] in ("", "system") and row["ofport"] != -1 and not row["mac_in_use"]
        if not has_interface(row["name"])
    }


async def _close_port(chassis: Chassis, layout: Layout, name: str) -> None:
    try:
        await daemon.appctl(chassis.vswitchd_spec, "dpctl/del-if", "netdev@ovs-netdev", name)
        _log.warning(GUEST_RELEASED, extra={"interface": name})
    finally:
        # ovs-vswitchd updates the ofport only when it reconfigures.
        async with Client(DATABASE, [layout.ovs_socket], leader_only=False) as client:
            await client.wait_connected(timeout_s=WRITE_S)
            txn = Transaction(f"ovenbird agent: release {name}")
            txn.mutate("Open_vSwitch", "next_cfg", "+=", 1, where=[])
            await client.transact(txn, timeout_s=WRITE_S)
