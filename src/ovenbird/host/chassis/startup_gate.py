"""Keeps the tunnels of a newly started ovs-vswitchd closed until ovn-controller has installed its flows.

Open vSwitch brings up BFD on its tunnels automatically, so a restarted gateway would attract traffic before it has
flows. There are two ways to keep BFD down. `flow-restore-wait` (ovs-vswitchd.conf.db(5), Open_vSwitch.other_config)
stops ovs-vswitchd from processing any packet on any bridge. If the host's own traffic may pass through Open vSwitch,
only the tunnels are blocked instead. A boot never uses `flow-restore-wait`:
`packaging/open-vswitch` disables BFD before ovs-vswitchd starts, and leaves a file that requests the tunnel block.

A gateway is released in two steps: first the tunnels to the other gateways open, then all others. If it saw a compute
host before a router's current active gateway, it would consider itself the best live gateway and answer for the router
too. The same would happen if it saw only some of the other gateways. Their sessions come up one at a time within a
second, so ovn-controller is paused until all are up. A chassis that is not a host of this cluster may be a gateway too:
during an adoption it has the other SB, and would never notice that its addresses were announced elsewhere.

A gateway without flows is useless, so it waits for them indefinitely. A host that has its own workloads, or no other
gateways, waits only a few seconds.

If there are other gateways, `flow-restore-wait` is set again as soon as ovs-vswitchd is in service. The running process
ignores it, but one that its monitor restarts is held too.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass

from ovenbird.host.switch.database import bfd_interfaces, remote_address, remote_chassis, root_row
from ovenbird.host.switch.pause import paused
from ovenbird.host.wire.openflow import ANY_OPENFLOW
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.chassis.switch import MAPPINGS
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec, Running
from ovenbird.process.system.ruleset import ManagedTable
from ovenbird.process.waiting import async_attempts

_log = logging.getLogger(__name__)

GENEVE_PORT = 6081
LIFETIME_S = 10
"""The block expires after this time, so the tunnels open even if the agent dies."""
COOKIE = "0x6f76656e"
TABLE = ("inet", "ovenbird_tunnels")


@dataclass(frozen=True, slots=True)
class FlowBlock:
    """Blocks with OpenFlow on the bridge that has the host's address: the userspace datapath bypasses netfilter."""

    bridge: str
    """The bridge's management socket."""

    async def block(self, but: Iterable[str] = ()) -> None:
        """Block all tunnels except those to these addresses. Raises `OvenbirdError`."""
        match = f"cookie={COOKIE},hard_timeout={LIFETIME_S},udp,tp_dst={GENEVE_PORT}"
        flows = [f"{match},priority=65000,actions=drop"]
        flows += [
            f"{match},priority=65001,{field}={one},actions=NORMAL" for one in but for field in ("nw_src", "nw_dst")
        ]
        await run("ovs-ofctl", ANY_OPENFLOW, "add-flows", self.bridge, "-", stdin="\n".join(flows) + "\n", timeout_s=5)

    async def open(self) -> None:
        """Remove the block. Raises `OvenbirdError`."""
        await run("ovs-ofctl", ANY_OPENFLOW, "del-flows", self.bridge, f"cookie={COOKIE}/-1", timeout_s=5)


class FilterBlock:
    """Blocks the kernel's tunnels with nftables. BFD needs both directions, so filtering input is enough."""

    async def block(self, but: Iterable[str] = ()) -> None:
        """Block all tunnels except those to these addresses. Raises `OvenbirdError`."""
        lines = (
            f"set ports {{ type inet_service; flags timeout; elements = {{ {GENEVE_PORT} timeout {LIFETIME_S}s }}; }}",
            "chain input {",
            "type filter hook input priority filter; policy accept;",
            *(f"ip saddr {address} accept" for address in but),
            "udp dport @ports drop",
            "}\n",
        )
        await ManagedTable(*TABLE).ensure("\n".join(lines))

    async def open(self) -> None:
        """Remove the block. Raises `OvenbirdError`."""
        await ManagedTable(*TABLE).drop()


SWITCH_RELEASED = "switch.released"
SWITCH_NOT_HELD = "switch.not_held"
KEY = "flow-restore-wait"
MAX_WAIT_S = 10.0
"""The maximum wait for flows if no other gateway can serve in the meantime."""
POLL_S = 0.05
RENEW_S = 3.0
"""Renewal interval of the tunnel block."""
BRIDGES_S = 3.0
"""How long a new ovs-vswitchd may take to create its bridges."""
STABLE_POLLS = 4
"""The flows are considered complete when their count is unchanged for this many polls."""
GATEWAYS_FIRST_S = 2.5
"""How long to wait for BFD with the other gateways. A down session sends once a second (RFC 5880, 6.8.3)."""
SERVING = "ovenbird-serving"
"""The external_ids key that identifies the released ovs-vswitchd, so that a restarted agent does not hold it again."""
_FLOW_COUNT = re.compile(r"flow_count=(\d+)")


class StartupGate:
    """The startup gate of one host's ovs-vswitchd.

    `underlay_bridge` is the bridge with the host's cluster address, or "". On a gateway, `other_hosts` returns the
    cluster's other hosts. `has_host_addresses` means that some host address is on a bridge, possibly the one that SSH
    uses.
    """

    def __init__(
        self,
        client: Client,
        replica: Replica,
        layout: Layout,
        controller: DaemonSpec,
        *,
        underlay_bridge: str,
        other_hosts: Callable[[], Iterable[Host]] | None,
        has_host_addresses: bool = False,
    ) -> None:
        self._other_hosts = other_hosts
        self._has_host_addresses = has_host_addresses
        others = other_hosts() if other_hosts else ()
        self._gateways = {host.chassis_name: host.address for host in others if Role.GATEWAY in host.roles}
        self._renewed_s = 0.0
        self._tunnels_blocked = False
        """Whether the tunnels are blocked while all other traffic passes."""
        self._client = client
        self._replica = replica
        self._layout = layout
        self._controller = controller
        self._underlay_bridge = underlay_bridge
        self._tunnels = FlowBlock(self._bridge(underlay_bridge)) if underlay_bridge else FilterBlock()

    async def prepare(self) -> None:
        """Make the next ovs-vswitchd wait, if conf.db still contains tunnels from the previous run."""
        ports = self._replica.table("Port").values()
        if any("ovn-chassis-id" in port["external_ids"] for port in ports):
            await self._set_wait(True)

    def is_serving(self, running: Running | None) -> bool:
        """Return whether this process was already released. If so, `flow-restore-wait` is meant for its successor."""
        root = root_row(self._replica)
        return running is not None and root is not None and root["external_ids"].get(SERVING) == _process_id(running)

    async def rearm(self, running: Running | None) -> None:
        """Make the next ovs-vswitchd wait, however it is started, if another gateway can serve in the meantime."""
        root = root_row(self._replica)
        if running is None or root is None or not self._gateways:
            return
        txn = Transaction("ovenbird agent: hold the next ovs-vswitchd")
        txn.mutate("Open_vSwitch", "external_ids", "delete", [SERVING], uuid=root.uuid)
        txn.mutate("Open_vSwitch", "external_ids", "insert", {SERVING: _process_id(running)}, uuid=root.uuid)
        txn.mutate("Open_vSwitch", "other_config", "delete", [KEY], uuid=root.uuid)
        txn.mutate("Open_vSwitch", "other_config", "insert", {KEY: "true"}, uuid=root.uuid)
        await self._client.transact(txn)

    async def block_tunnels_only(self) -> None:
        """Block only the tunnels: after a boot, or if `flow-restore-wait` would stop the host's own traffic."""
        self._tunnels_blocked = False
        stops_host_traffic = self._is_waiting and (
            self._underlay_bridge or self._has_host_addresses or self._has_other_bridges
        )
        if not (stops_host_traffic or self._layout.hold_tunnels.exists()):
            return
        # An ovs-vswitchd that its monitor has just restarted has no bridges yet, and drops everything.
        async for _ in async_attempts(BRIDGES_S, POLL_S):
            try:
                await self._tunnels.block()
            except OvenbirdError as error:
                why = str(error)
            else:
                self._tunnels_blocked, self._renewed_s = True, time.monotonic()
                break
        else:
            _log.warning(SWITCH_NOT_HELD, extra={"error": why})
        await self._set_wait(False)

    async def _try_to_block(self, but: Iterable[str] = ()) -> None:
        try:
            await self._tunnels.block(but)
            self._renewed_s = time.monotonic()
        except OvenbirdError as error:
            _log.warning(SWITCH_NOT_HELD, extra={"error": str(error)})

    async def release(self, held: Running | None) -> None:
        """Open the tunnels once the switch has its flows. Do nothing if the held process has exited.

        If no other gateway can serve, the tunnels are opened after `MAX_WAIT_S` regardless.
        """
        if not (self._is_waiting or self._tunnels_blocked or self._underlay_bridge):
            return
        began = time.monotonic()
        is_spare = self._gateways and self._is_held and not self._has_workloads
        last = await self._wait_for_flows(held, longest_s=math.inf if is_spare else MAX_WAIT_S)
        if not _is_running(held):
            return
        if self._is_held and (first := self._undeclared_peers() | self._gateways):
            async with paused(self._controller):
                await (self._try_to_block(first.values()) if self._tunnels_blocked else self._open())
                await self._wait_for_gateways(first)
        await self._open()
        took_ms = round((time.monotonic() - began) * 1000)
        _log.info(SWITCH_RELEASED, extra={"flows": last, "took_ms": took_ms})

    async def _wait_for_flows(self, held: Running | None, *, longest_s: float) -> int:
        """Wait until the flows are complete, the process exits or the time is up; return the number of flows."""
        last, stable = 0, 0
        async for _ in async_attempts(longest_s, POLL_S, strict=True):
            if stable >= STABLE_POLLS or not _is_running(held):
                break
            count = await self._flow_count()
            stable = stable + 1 if count == last and count > 0 else 0
            last = count
            await self._renew()
        return last

    async def keep_blocked(self) -> None:
        """Renew the tunnel block until cancelled, because setting up the links can take longer than it lasts."""
        while True:
            await asyncio.sleep(RENEW_S / 3)
            await self._renew()

    async def _renew(self) -> None:
        if self._tunnels_blocked and time.monotonic() - self._renewed_s >= RENEW_S:
            await self._try_to_block()

    def _undeclared_peers(self) -> dict[str, str]:
        """Return the tunnel endpoints of the chassis that may be gateways, although they are not declared."""
        if self._other_hosts is None:
            return {}
        declared = {host.chassis_name for host in self._other_hosts()}
        peers = {remote_chassis(port): remote_address(port) for port in self._replica.table("Port").values()}
        return {peer: address for peer, address in peers.items() if address and peer not in declared}

    async def _wait_for_gateways(self, gateways: Collection[str]) -> None:
        """Wait until BFD is up with all other gateways, or until the timeout."""
        async for _ in async_attempts(GATEWAYS_FIRST_S, POLL_S):
            if not self._gateways_down(gateways):
                return

    def _gateways_down(self, gateways: Collection[str]) -> frozenset[str]:
        """Return the other gateways whose BFD session is enabled but not up."""
        sessions = bfd_interfaces(self._replica)
        return frozenset(peer for peer, row in sessions if peer in gateways and row["bfd_status"].get("state") != "up")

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
        """Whether there are bridges that do not belong to OVN. The operator may reach the host through one."""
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
        txn = Transaction("ovenbird agent: hold the switch" if wait else "ovenbird agent: release the switch")
        txn.mutate("Open_vSwitch", "other_config", "delete", [KEY], uuid=root.uuid)
        if wait:
            txn.mutate("Open_vSwitch", "other_config", "insert", {KEY: "true"}, uuid=root.uuid)
        await self._client.transact(txn)

    async def _flow_count(self) -> int:
        """Return the number of flows in br-int, or 0 if it cannot be queried."""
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
