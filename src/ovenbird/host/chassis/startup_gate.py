"""Holds a started ovs-vswitchd back from the tunnels until ovn-controller has given it its flows.

Open vSwitch brings its tunnels' BFD up by itself, so a gateway that came back would draw traffic that it has no flows
for. Two means keep BFD down meanwhile. `flow-restore-wait` (ovs-vswitchd.conf.db(5), Open_vSwitch.other_config) makes
ovs-vswitchd process no packet at all, on any bridge. Where the host's own traffic may go through Open vSwitch, only the
tunnels are blocked instead (`host.chassis.tunnel_block`). A boot never waits: `packaging/open-vswitch` disables BFD
before ovs-vswitchd starts, and leaves a file that asks for the block.

A gateway is let go in two steps: first it hears the other gateways, then everybody. One that sees a workload's host
before it sees the gateway that carries a router by now would take itself for the best that lives, and answer as well.
So would one that sees one of the other gateways before the rest: sessions come up one by one, within a second, and
ovn-controller is paused until all of them are there.
Without flows it is of no use to anybody, so it waits for them as long as it takes. A host with workloads of its own, or
without other gateways, waits a few seconds only.
And on a gateway that is not the only one the next ovs-vswitchd is told to wait as soon as this one works, so that
one that its own monitor has restarted is held as well. A running one does not read it again.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress

from ovenbird.host.chassis.pause import paused
from ovenbird.host.chassis.switch import root_row
from ovenbird.host.chassis.tunnel_block import FilterBlock, FlowBlock
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.host.switch import INTEGRATION_BRIDGE, MAPPINGS
from ovenbird.process import daemon
from ovenbird.process.command import run
from ovenbird.process.daemon import DaemonSpec, Running

SWITCH_RELEASED = "switch.released"
SWITCH_NOT_HELD = "switch.not_held"
KEY = "flow-restore-wait"
MAX_WAIT_S = 10.0
"""The longest wait for flows where no other gateway can carry on meanwhile."""
POLL_S = 0.05
RENEW_S = 3.0
"""The block of the tunnels is renewed this often."""
BRIDGES_S = 3.0
"""How long a new ovs-vswitchd may take to have its bridges."""
STABLE_POLLS = 4
"""The flows are complete when their number stayed the same this many times."""
GATEWAYS_FIRST_S = 2.5
"""How long other gateways may take to be seen: BFD sends once a second while a session is down (RFC 5880, 6.8.3)."""
SERVING = "ovenbird-serving"
"""external_ids key: the ovs-vswitchd that has been let go, so that a restarted agent does not hold it once more."""
_FLOW_COUNT = re.compile(r"flow_count=(\d+)")

_log = logging.getLogger(__name__)


class StartupGate:
    """Holds one host's ovs-vswitchd; `underlay_bridge` carries the host's own address, "" if none does.

    `gateways`: the other gateways, by name, with their addresses; none if this host is no gateway.
    `has_host_addresses`: any address of the host is on a bridge, perhaps the one that SSH uses.
    """

    def __init__(
        self,
        client: Client,
        replica: Replica,
        layout: Layout,
        controller: DaemonSpec,
        *,
        underlay_bridge: str,
        gateways: Mapping[str, str],
        has_host_addresses: bool = False,
    ) -> None:
        self._has_host_addresses = has_host_addresses
        self._gateways = dict(gateways)
        self._renewed_s = 0.0
        self._tunnels_blocked = False
        """Whether the tunnels are blocked, and everything else passes."""
        self._client = client
        self._replica = replica
        self._layout = layout
        self._controller = controller
        self._underlay_bridge = underlay_bridge
        self._tunnels = FlowBlock(self._bridge(underlay_bridge)) if underlay_bridge else FilterBlock()

    async def prepare(self) -> None:
        """Have the next ovs-vswitchd wait, if conf.db still holds tunnels from before."""
        ports = self._replica.table("Port").values()
        if any("ovn-chassis-id" in port["external_ids"] for port in ports):
            await self._set_wait(True)

    def is_serving(self, running: Running | None) -> bool:
        """Whether this very process was let go before: what is asked of the next one does not concern it."""
        root = root_row(self._replica)
        return running is not None and root is not None and root["external_ids"].get(SERVING) == _process_id(running)

    async def rearm(self, running: Running | None) -> None:
        """Have the next ovs-vswitchd wait, however it is started, where another gateway can carry on meanwhile."""
        root = root_row(self._replica)
        if running is None or root is None or not self._gateways:
            return
        txn = Transaction("ovenbird agent: the next ovs-vswitchd is to wait")
        txn.mutate("Open_vSwitch", "external_ids", "delete", [SERVING], uuid=root.uuid)
        txn.mutate("Open_vSwitch", "external_ids", "insert", {SERVING: _process_id(running)}, uuid=root.uuid)
        txn.mutate("Open_vSwitch", "other_config", "delete", [KEY], uuid=root.uuid)
        txn.mutate("Open_vSwitch", "other_config", "insert", {KEY: "true"}, uuid=root.uuid)
        await self._client.transact(txn)

    async def block_tunnels_only(self) -> None:
        """Block only the tunnels: after a boot, and where a waiting switch would stop the host's own traffic."""
        self._tunnels_blocked = False
        is_in_the_way = self._is_waiting and (
            self._underlay_bridge or self._has_host_addresses or self._has_other_bridges
        )
        if not (is_in_the_way or self._layout.hold_tunnels.exists()):
            return
        began = time.monotonic()
        while not self._tunnels_blocked:
            try:
                await self._tunnels.block()
                self._tunnels_blocked, self._renewed_s = True, time.monotonic()
            except OvenbirdError as error:
                # One that its own monitor has just started has no bridges yet; it drops everything meanwhile.
                if time.monotonic() - began > BRIDGES_S:
                    _log.warning(SWITCH_NOT_HELD, extra={"error": str(error)})
                    break
                await asyncio.sleep(POLL_S)
        await self._set_wait(False)

    async def _try_to_block(self, but: Iterable[str] = ()) -> None:
        try:
            await self._tunnels.block(but)
            self._renewed_s = time.monotonic()
        except OvenbirdError as error:
            _log.warning(SWITCH_NOT_HELD, extra={"error": str(error)})

    async def release(self, held: Running | None) -> None:
        """Open the tunnels as soon as the switch has its flows and may serve; not at all if that process is gone.

        Without other gateways that can carry on it is opened after the longest time, whatever it has.
        """
        if not (self._is_waiting or self._tunnels_blocked or self._underlay_bridge):
            return
        began = time.monotonic()
        is_spare = self._gateways and self._is_held and not self._has_workloads
        last = await self._wait_for_flows(held, longest_s=math.inf if is_spare else MAX_WAIT_S)
        if not _is_running(held):
            return
        if self._gateways and self._is_held:
            async with paused(self._controller):
                await (self._try_to_block(self._gateways.values()) if self._tunnels_blocked else self._open())
                await self._wait_for_gateways()
        await self._open()
        took_ms = round((time.monotonic() - began) * 1000)
        _log.info(SWITCH_RELEASED, extra={"flows": last, "took_ms": took_ms})

    async def _wait_for_flows(self, held: Running | None, *, longest_s: float) -> int:
        """Return how many flows there are when they are complete; when the process is gone, or after the time."""
        began = time.monotonic()
        last, calm = 0, 0
        while calm < STABLE_POLLS and time.monotonic() - began < longest_s and _is_running(held):
            count = await self._flow_count()
            calm = calm + 1 if count == last and count > 0 else 0
            last = count
            if self._tunnels_blocked and time.monotonic() - self._renewed_s >= RENEW_S:
                await self._try_to_block()
            await asyncio.sleep(POLL_S)
        return last

    async def _wait_for_gateways(self) -> None:
        """Return when BFD is up with the other gateways, or cannot be expected any more."""
        deadline_s = time.monotonic() + GATEWAYS_FIRST_S
        while self._gateways_down() and time.monotonic() < deadline_s:
            await asyncio.sleep(POLL_S)

    def _gateways_down(self) -> frozenset[str]:
        """Return the other gateways with which BFD should run and is not up."""
        interfaces = self._replica.table("Interface")
        unseen = set()
        for port in self._replica.table("Port").values():
            peer = port["external_ids"].get("ovn-chassis-id", "").partition("@")[0]
            for uuid in port["interfaces"] if peer in self._gateways else ():
                status = row["bfd_status"] if (row := interfaces.get(uuid)) is not None else {}
                if status and status.get("state") != "up":
                    unseen.add(peer)
        return frozenset(unseen)

    async def _open(self) -> None:
        if self._tunnels_blocked or self._underlay_bridge:
            await self._tunnels.open()
        self._layout.hold_tunnels.unlink(missing_ok=True)
        if self._is_waiting:
            await self._set_wait(False)

    @property
    def _is_held(self) -> bool:
        return self._tunnels_blocked or not self._underlay_bridge

    @property
    def _has_other_bridges(self) -> bool:
        """Whether there are bridges that are not OVN's: the operator may reach the host through one."""
        root = root_row(self._replica)
        mappings = root["external_ids"].get(MAPPINGS, "").split(",") if root is not None else ()
        ours = {INTEGRATION_BRIDGE, *(mapping.partition(":")[2] for mapping in mappings)}
        return any(row["name"] not in ours for row in self._replica.table("Bridge").values())

    @property
    def _has_workloads(self) -> bool:
        return any("iface-id" in row["external_ids"] for row in self._replica.table("Interface").values())

    @property
    def _is_waiting(self) -> bool:
        root = root_row(self._replica)
        return root is not None and root["other_config"].get(KEY) == "true"

    async def _set_wait(self, wait: bool) -> None:
        root = root_row(self._replica)
        if root is None:
            return
        txn = Transaction("ovenbird agent: hold the switch" if wait else "ovenbird agent: let the switch go")
        txn.mutate("Open_vSwitch", "other_config", "delete", [KEY], uuid=root.uuid)
        if wait:
            txn.mutate("Open_vSwitch", "other_config", "insert", {KEY: "true"}, uuid=root.uuid)
        await self._client.transact(txn)

    async def _flow_count(self) -> int:
        """Return how many flows br-int has; 0 when it cannot be asked."""
        with suppress(OvenbirdError):
            words = ("ovs-ofctl", "dump-aggregate", self._bridge(INTEGRATION_BRIDGE))
            match = _FLOW_COUNT.search(await run(*words, timeout_s=2))
            return int(match[1]) if match else 0
        return 0

    def _bridge(self, name: str) -> str:
        return f"unix:{self._layout.ovs_run / name}.mgmt"


def _is_running(running: Running | None) -> bool:
    now = daemon.process_of(running.pid) if running is not None else None
    return running is not None and now is not None and now.started == running.started


def _process_id(running: Running) -> str:
    return f"{running.pid} {running.started}"
