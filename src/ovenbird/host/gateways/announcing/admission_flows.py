"""Determines from br-int's admission flows which MAC addresses this host currently answers for.

ovn-controller installs the flow that admits packets for a router's external MAC address only on the active gateway.
These flows follow BFD immediately, whereas Port_Binding follows later, and not at all while SB is unreachable. The
datapath and port must match as well as the MAC address. Every chassis has such flows for a router's internal ports,
which may share the MAC address (Incus), and since OVN 23.09.2 there are flows without a port for "packet too big" from
tunnels. All state is discarded when the connection is lost.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from ovenbird.host.openflow.connection import Change, Connection, FlowChange
from ovenbird.model.errors import Unavailable
from ovenbird.plan.capabilities import INGRESS_TABLE
from ovenbird.plan.gateway_host.announcing.schedule import Ingress

FOLLOWED = "announce.flows_followed"
UNFOLLOWED = "announce.flows_not_followed"
RETRY_S = 0.1
BARRIER_TIMEOUT_S = 1.0

_log = logging.getLogger(__name__)


class AdmissionFlows:
    """Monitors the admission flows of one bridge. While they cannot be monitored, nothing counts as admitted."""

    def __init__(self, bridge: Path, on_change: Callable[[], None]) -> None:
        self._path = bridge
        self._on_change = on_change
        self._flows: dict[bytes, Ingress] = {}
        self._count: Counter[Ingress] = Counter()
        self._of_ovn: Counter[Ingress] = Counter()
        self._connection: Connection | None = None
        self._barriers: dict[int, asyncio.Future[None]] = {}
        self.is_followed = False
        """Whether the flows have been read completely at least once."""

    @property
    def is_connected(self) -> bool:
        """Whether the flows are being monitored right now."""
        return self._connection is not None

    @property
    def macs(self) -> set[str]:
        """The MAC addresses that this host admits packets for, at any router port."""
        return {ingress.mac for ingress in self._count}

    def admits(self, ingress: Ingress) -> bool:
        """Return whether this host admits packets for a MAC address at a router port."""
        return self._count[ingress] > 0

    def is_installed(self, ingress: Ingress) -> bool:
        """Return whether ovn-controller has installed that flow. A prepared takeover has its own."""
        return self._of_ovn[ingress] > 0

    async def refresh(self) -> bool:
        """Wait until all flow changes up to now have been received; return False if that cannot be confirmed."""
        connection = self._connection
        if connection is None:
            return False
        answered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        number = connection.send_barrier()
        self._barriers[number] = answered
        await asyncio.wait({answered}, timeout=BARRIER_TIMEOUT_S)
        self._barriers.pop(number, None)
        return answered.done() and not answered.cancelled()

    async def run(self) -> None:
        """Monitor the flows until cancelled."""
        last_error = ""
        while True:
            try:
                async with Connection(self._path) as connection:
                    connection.monitor_table(INGRESS_TABLE)
                    initial_barrier = connection.send_barrier()
                    self._connection = connection
                    _log.info(FOLLOWED, extra={"bridge": self._path.name})
                    last_error = ""
                    while True:
                        changes, barrier = await connection.next_changes()
                        self._apply(changes)
                        if barrier == initial_barrier:
                            self.is_followed = True
                            self._on_change()
                        if barrier is not None and (answered := self._barriers.pop(barrier, None)) is not None:
                            answered.set_result(None)
            except (OSError, EOFError, TimeoutError, Unavailable) as error:
                # The socket is closed while ovs-vswitchd restarts, and nothing is forwarded then either.
                if str(error) != last_error:
                    last_error = str(error)
                    _log.info(UNFOLLOWED, extra={"bridge": self._path.name, "error": last_error})
            finally:
                self._reset()
            await asyncio.sleep(RETRY_S)

    def _apply(self, changes: list[FlowChange]) -> None:
        changed = False
        for flow in changes:
            if flow.ingress is None:
                continue
            changed, is_of_ovn = True, flow.is_of_ovn
            if flow.change is Change.PRESENT and flow.identity not in self._flows:
                self._flows[flow.identity] = flow.ingress
                self._count[flow.ingress] += 1
                self._of_ovn[flow.ingress] += is_of_ovn
            elif flow.change is Change.GONE and self._flows.pop(flow.identity, None) is not None:
                self._count[flow.ingress] -= 1
                self._of_ovn[flow.ingress] -= is_of_ovn
                if not self._count[flow.ingress]:
                    del self._count[flow.ingress], self._of_ovn[flow.ingress]
        if changed:
            self._on_change()

    def _reset(self) -> None:
        self._connection = None
        for answered in self._barriers.values():
            answered.cancel()
        self._barriers.clear()
        self._flows.clear()
        self._count.clear()
        self._of_ovn.clear()
        self._on_change()
