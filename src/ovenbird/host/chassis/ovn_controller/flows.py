"""Notices when br-int has lost OVN's flows, and has them installed again."""

import asyncio
import time
from contextlib import suppress

from ovenbird.host.chassis.ovn_controller import state
from ovenbird.host.openflow.connection import Change, Connection
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.ovsdb import OvsdbError
from ovenbird.plan.repairs import policy
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.tasks import first_of

RETRY_S = 0.5
EMPTY_S, LOST_S = 10.0, 0.5
"""How long br-int may have no flows: at first, and after it has had some."""
FIRST_TABLE = 0
"""It always has a flow of ovn-controller, and is the only table that no release can renumber."""
_NO_FLOWS = CheckResult(State.BAD, f"{INTEGRATION_BRIDGE} has none of OVN's flows, so it drops every packet")


class FlowWatch:
    """Watches one br-int."""

    def __init__(self, layout: Layout, controller: DaemonSpec) -> None:
        self._socket = layout.openflow_socket(INTEGRATION_BRIDGE)
        self._controller = controller
        self._flows: set[bytes] | None = None
        """None while they cannot be read."""
        self._changed_s = 0.0
        self.sessions = 0
        """How often the bridge has closed the connection."""
        self._lost = asyncio.Event()
        self._unaware: Running | None = None
        """The ovn-controller that was running when the flows disappeared."""

    @property
    def is_empty(self) -> bool:
        """Whether br-int is known to have none of OVN's flows."""
        return self._flows == set() and time.monotonic() - self._changed_s >= LOST_S

    @property
    def count(self) -> int:
        """The number of OVN's flows in the first table."""
        return len(self._flows or ())

    def finding(self) -> CheckResult:
        """Return the result for the host report."""
        if self._flows is None:
            return CheckResult(State.UNKNOWN, f"{INTEGRATION_BRIDGE} does not respond to OpenFlow requests")
        if self._flows:
            return CheckResult(State.OK)
        if time.monotonic() - self._changed_s < (LOST_S if self._lost.is_set() else EMPTY_S):
            return CheckResult(State.UNKNOWN, f"{INTEGRATION_BRIDGE} has no flows yet")
        return _NO_FLOWS

    def for_placement(self) -> CheckResult:
        """Return the result for a gateway's health. Flows that were never there are the startup gate's matter."""
        return self.finding() if self._flows or self._lost.is_set() else CheckResult()

    async def run(self) -> None:
        """Watch until cancelled, across restarts of ovs-vswitchd."""
        while True:
            with suppress(OSError, EOFError, OvenbirdError):
                await first_of(self._follow(), self._check_at_start(), self._repair())
            await asyncio.sleep(RETRY_S)

    async def _follow(self) -> None:
        async with Connection(self._socket) as bridge:
            bridge.monitor_table(FIRST_TABLE)
            self._flows, self._changed_s = set(), time.monotonic()
            try:
                while True:
                    changes, _ = await bridge.next_changes()
                    changes = [each for each in changes if each.is_of_ovn]
                    for each in changes:
                        (self._flows.discard if each.change is Change.GONE else self._flows.add)(each.identity)
                    if self._flows:
                        self._lost.clear()
                    elif changes:
                        self._changed_s, self._unaware = time.monotonic(), daemon.find(self._controller)
                        self._lost.set()
            finally:
                self._flows = None
                self.sessions += 1
                self._lost.clear()

    async def _check_at_start(self) -> None:
        await asyncio.sleep(EMPTY_S)
        # They may have disappeared while nothing was watching.
        if self._flows == set() and not self._lost.is_set() and await self._believes_installed() and not self._flows:
            self._unaware = daemon.find(self._controller)
            self._lost.set()
        await asyncio.Event().wait()

    async def _repair(self) -> None:
        while await self._lost.wait():
            is_unaware = self._unaware == daemon.find(self._controller) and await self._believes_installed()
            if is_unaware and self._lost.is_set():
                await repairs.make(policy.FLOWS_LOST, self._controller, time.monotonic() - self._changed_s)
            await asyncio.sleep(RETRY_S)

    async def _believes_installed(self) -> bool:
        """Return whether ovn-controller is done with flows that br-int lacks. Large ones take seconds to arrive."""
        with suppress(OvsdbError, OSError):
            is_settled = (await state.usage(self._controller)).is_settled
            return is_settled and await state.can_reinstall(self._controller)
        return False
