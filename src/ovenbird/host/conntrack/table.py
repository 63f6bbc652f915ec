"""Reads and changes a chassis' conntrack table with either datapath, and paces the passes over it."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from itertools import batched

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.conntrack.kernel import KernelConntrack
from ovenbird.host.conntrack.userspace import UserspaceConntrack
from ovenbird.host.openflow.connection import Connection, Message
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.plan.conntrack.entries import zones_by_name
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon

SWEEP_FAILED = "conntrack.sweep_failed"
UNAVAILABLE = (OvenbirdError, OvsdbError, OSError, EOFError, TimeoutError)
"""The errors of a daemon that is down or restarting, which other tasks report and repair."""
SETTLE_S = 0.3
"""Time for a change to reach the datapath, and for further changes to join the same pass."""
RETRY_S = 2.0
REST_FACTOR, MAX_REST_S = 10, 30.0
"""After a pass, rest this many times its CPU time, so that frequent changes cannot keep a host busy."""
COMMAND_S = 30.0
BATCH = 100

Table = KernelConntrack | UserspaceConntrack

_log = logging.getLogger(__name__)


class Conntrack:
    """The conntrack table of one chassis. Every call can raise one of `UNAVAILABLE`."""

    def __init__(self, chassis: Chassis, layout: Layout) -> None:
        self._chassis = chassis
        self._layout = layout
        self.assumptions = chassis.assumptions
        is_userspace = chassis.datapath is Datapath.NETDEV
        self.table: Table = UserspaceConntrack(self.dpctl, self.send) if is_userspace else KernelConntrack()

    def bridge(self) -> Connection:
        """Return a new OpenFlow connection to br-int."""
        return Connection(self._layout.openflow_socket(INTEGRATION_BRIDGE))

    def zones(self) -> dict[str, int]:
        """Return OVN's zones by name."""
        replica = self._chassis.replica
        if replica is None or not replica.synced:
            raise Unavailable("the Open vSwitch database cannot be read")
        bridges = (row for row in replica.table("Bridge").values() if row["name"] == INTEGRATION_BRIDGE)
        return next((zones_by_name(row["external_ids"]) for row in bridges), {})

    async def trace(self, arguments: Sequence[str]) -> str:
        """Return the trace of a packet through br-int."""
        return await self._run("ofproto/trace-packet-out", INTEGRATION_BRIDGE, *arguments)

    async def send(self, messages: Sequence[Message]) -> None:
        """Have ovs-vswitchd carry out the messages, in batches between which it can do other work."""
        if not messages:
            return
        async with self.bridge() as bridge:
            for batch in batched(messages, BATCH, strict=False):
                await bridge.execute(batch)

    async def dpctl(self, command: str, *arguments: str) -> str:
        """Run a command of ovs-dpctl(8) on br-int's datapath."""
        kind = self._chassis.datapath.value
        return await self._run(f"dpctl/{command}", f"{kind}@ovs-{kind}", *arguments)

    async def _run(self, command: str, *arguments: str) -> str:
        return await daemon.appctl(self._chassis.vswitchd_spec, command, *arguments, timeout_s=COMMAND_S)


async def sweep_when_due(due: asyncio.Event, sweep: Callable[[], Awaitable[None]]) -> None:
    """Run `sweep` whenever `due` is set, and again after a failure, until cancelled. A pause defers it."""
    logged = ""
    while True:
        await due.wait()
        await asyncio.sleep(SETTLE_S)
        await repair_pause.wait_until_over()
        due.clear()
        began_s = time.process_time()
        try:
            await sweep()
        except UNAVAILABLE as error:
            if repr(error) != logged:
                logged = repr(error)
                _log.warning(SWEEP_FAILED, extra={"error": str(error) or type(error).__name__})
            due.set()
            await asyncio.sleep(RETRY_S)
        else:
            logged = ""
        await asyncio.sleep(min(MAX_REST_S, REST_FACTOR * (time.process_time() - began_s)))
