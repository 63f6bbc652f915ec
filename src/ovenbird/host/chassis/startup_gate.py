"""Closes the tunnels while ovs-vswitchd starts (`plan.gateway_host.forwarding.gate`), and while a gateway yields.

There are two ways to keep BFD down. `flow-restore-wait` (ovs-vswitchd.conf.db(5), Open_vSwitch.other_config)
stops ovs-vswitchd from processing any packet on any bridge. If the host's own traffic may pass through Open vSwitch,
only the tunnels are blocked instead. The same holds if ovn-controller manages that key itself, as OVN 24.03.8, 25.03.3,
25.09.3 and 26.03.1 do. A boot never uses `flow-restore-wait`:
`packaging/open-vswitch` disables BFD before ovs-vswitchd starts, and leaves a file that requests the tunnel block.

A chassis that is not a host of this cluster may be a gateway too: during an adoption it has the other SB, and would
never notice that its addresses were announced elsewhere.

If there are other gateways, `flow-restore-wait` is set again as soon as ovs-vswitchd is in service. The running process
ignores it, but one that its monitor restarts is held too.
"""

import asyncio
import logging
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.ipsec_hold import IpsecHold
from ovenbird.host.openflow.connection import ANY_OPENFLOW
from ovenbird.host.switch.database import remote_address, remote_chassis, root_row
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.ovsdb import Client, Replica, Transaction
from ovenbird.plan.chassis.switch import MAPPINGS
from ovenbird.plan.gateway_host.forwarding.decision import Tunnels
from ovenbird.plan.gateway_host.forwarding.gate import Startup
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import Running
from ovenbird.process.system.ruleset import ManagedTable
from ovenbird.process.task_health import task_health
from ovenbird.process.waiting import async_attempts

_log = logging.getLogger(__name__)

GENEVE_PORT = 6081
LIFETIME_S = 10
"""The block expires after this time, so the tunnels open even if the agent dies."""
COOKIE = "0x6f76656e"
TABLE = ("inet", "ovenbird_tunnels")


@dataclass(frozen=True, slots=True)
class FlowBlock:
    """Blocks with OpenFlow on the bridge that has the tunnel endpoint: the userspace datapath bypasses netfilter."""

    bridge: str
    """The bridge's management socket."""
    port: str = "LOCAL"

    async def block(self, but: Iterable[str] = ()) -> None:
        """Block all tunnels except those to these addresses. Raises `OvenbirdError`."""
        match = f"cookie={COOKIE},hard_timeout={LIFETIME_S},udp,tp_dst={GENEVE_PORT}"
        flows = [f"{match},priority=65000,actions=drop"]
        flows += [
            f"{match},priority=65001,{field}={one},actions=NORMAL" for one in but for field in ("nw_src", "nw_dst")
        ]
        await run("ovs-ofctl", ANY_OPENFLOW, "add-flows", self.bridge, "-", stdin="\n".join(flows) + "\n", timeout_s=5)

    async def block_output(self) -> None:
        """Block what this host sends. Raises `OvenbirdError`."""
        flow = f"cookie={COOKIE},hard_timeout={LIFETIME_S},priority=65000,in_port={self.port},udp,tp_dst={GENEVE_PORT}"
        await run("ovs-ofctl", ANY_OPENFLOW, "add-flow", self.bridge, f"{flow},actions=drop", timeout_s=5)

    async def open(self) -> None:
        """Remove the block. Raises `OvenbirdError`."""
        await run("ovs-ofctl", ANY_OPENFLOW, "del-flows", self.bridge, f"cookie={COOKIE}/-1", timeout_s=5)


class FilterBlock:
    """Blocks the kernel's tunnels with nftables. BFD needs both directions, so filtering input is enough."""

    async def block(self, but: Iterable[str] = ()) -> None:
        """Block all tunnels except those to these addresses. Raises `OvenbirdError`."""
        await self._filter("input", but)

    async def block_output(self) -> None:
        """Block what this host sends. Raises `OvenbirdError`."""
        await self._filter("output", ())

    async def _filter(self, hook: str, but: Iterable[str]) -> None:
        lines = (
            f"set ports {{ type inet_service; flags timeout; elements = {{ {GENEVE_PORT} timeout {LIFETIME_S}s }}; }}",
            f"chain {hook} {{",
            f"type filter hook {hook} priority filter; policy accept;",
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
POLL_S = 0.05
RENEW_S = 3.0
"""Renewal interval of the tunnel block."""
BRIDGES_S = 3.0
"""How long a new ovs-vswitchd may take to create its bridges."""
STABLE_POLLS = 4
"""The flows are considered complete when their count is unchanged for this many polls."""
MANAGED_BY_OVN = "ovn-managed-flow-restore-wait"
"""The external_ids key with which some releases of ovn-controller claim `flow-restore-wait`, and later clear it."""
SERVING = "ovenbird-serving"
"""The external_ids key that identifies the released ovs-vswitchd, so that a restarted agent does not hold it again."""
_FLOW_COUNT = re.compile(r"flow_count=(\d+)")


class StartupGate:
    """The startup gate of one host's ovs-vswitchd.

    `endpoint_ports` is `Chassis.endpoint_ports`. On a gateway, `other_hosts` returns the
    cluster's other hosts. `has_host_addresses` means that some host address is on a bridge, possibly the one that SSH
    uses.
    """

    def __init__(
        self,
        client: Client,
        replica: Replica,
        layout: Layout,
        forwarding: Forwarding,
        *,
        endpoint_ports: Callable[[], Mapping[str, str]],
        other_hosts: Callable[[], Iterable[Host]] | None,
        has_host_addresses: bool = False,
        ipsec: IpsecHold | None = None,
    ) -> None:
        self._ipsec = ipsec or IpsecHold()
        self._other_hosts = other_hosts
        self._has_host_addresses = has_host_addresses
        others = other_hosts() if other_hosts else ()
        self._gateways = {host.name: host.endpoint for host in others if Role.GATEWAY in host.roles}
        self._uses_block = False
        """Whether a starting switch has its tunnels blocked while all other traffic passes."""
        self._has_block = False
        self._writing = asyncio.Lock()
        self._client = client
        self._replica = replica
        self._layout = layout
        self._forwarding = forwarding
        self._endpoint_ports = endpoint_ports

    @property
    def _is_bridged(self) -> bool:
        return bool(self._endpoint_ports())

    @property
    def _tunnels(self) -> FlowBlock | FilterBlock:
        if self._ipsec.is_used:  # a bridge sees only ESP
            return FilterBlock()
        for port, bridge in self._endpoint_ports().items():
            return FlowBlock(self._bridge(bridge), "LOCAL" if port == bridge else f'"{port}"')
        return FilterBlock()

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

    async def run(self) -> None:
        """Apply the forwarding decision until cancelled, and renew a block before it expires."""
        while True:
            await self._keep(self._forwarding.decision.tunnels)

    async def _keep(self, wanted: Tunnels) -> None:
        try:
            await self._write()
        except OvenbirdError as error:
            _log.warning(SWITCH_NOT_HELD, extra={"error": str(error)})
        timeout_s = RENEW_S if self._has_block or wanted is not Tunnels.OPEN else None
        await self._forwarding.until(lambda decision: decision.tunnels is not wanted, timeout_s)

    async def _write(self) -> None:
        async with self._writing:
            wanted = self._forwarding.decision.tunnels
            if wanted is Tunnels.OPEN:
                if self._has_block:
                    await self._tunnels.open()
                self._has_block = False
            elif wanted is Tunnels.RECEIVE_ONLY:
                self._has_block = True
                await self._tunnels.block_output()
            elif self._uses_block:
                self._has_block = True
                await self._tunnels.block(self._first_peers().values() if wanted is Tunnels.GATEWAYS_ONLY else ())
            elif wanted is Tunnels.GATEWAYS_ONLY:
                await self._set_wait(False)

    async def admit(self, running: Running, set_up_links: Callable[[], Awaitable[None]]) -> bool:
        """Watch a new process until its tunnels are open. Return False if it exits first."""
        startup = Startup(process=_process_id(running))
        self._uses_block = False
        self._forwarding.observe(startup=startup)
        await self._block_tunnels_only()
        await set_up_links()
        began = time.monotonic()
        if self._is_waiting or self._uses_block or self._is_bridged:
            keys = "" if self._ipsec.has_keys else ", and strongSwan its keys"
            with task_health.step(f"ovn-controller to install its flows{keys}; the tunnels stay closed until then"):
                flows = await self._watch_flows(running, replace(startup, has_links=True))
            self._uses_block = False
            if not _is_running(running):
                self._forwarding.observe(startup=Startup())
                return False
            await self._write()
            self._layout.hold_tunnels.unlink(missing_ok=True)
            if self._is_waiting:
                await self._set_wait(False)
            _log.info(SWITCH_RELEASED, extra={"flows": flows, "took_ms": round((time.monotonic() - began) * 1000)})
        return _is_running(running)

    async def _block_tunnels_only(self) -> None:
        """Block only the tunnels: after a boot, or if `flow-restore-wait` is harmful or not ours to clear."""
        self._has_block |= self._is_bridged  # an earlier agent may have left one
        stops_host_traffic = self._is_waiting and (
            self._is_bridged or self._has_host_addresses or self._has_other_bridges
        )
        # ovn-controller would release all tunnels at once, before it has been paused for the other gateways' sessions.
        ends_early = self._is_waiting and self._is_wait_managed_by_ovn
        if not (stops_host_traffic or ends_early or self._layout.hold_tunnels.exists()):
            return
        self._uses_block = True
        # An ovs-vswitchd that its monitor has just restarted has no bridges yet, and drops everything.
        async for _ in async_attempts(BRIDGES_S, POLL_S):
            try:
                await self._write()
            except OvenbirdError as error:
                why = str(error)
            else:
                break
        else:
            self._uses_block, self._has_block = False, self._is_bridged
            _log.warning(SWITCH_NOT_HELD, extra={"error": why})
        await self._set_wait(False)

    async def _watch_flows(self, running: Running, startup: Startup) -> int:
        """Report on the flows until the tunnels are to open or the process exits; return their number."""
        is_held = self._uses_block or not self._is_bridged
        startup = replace(startup, is_spare=bool(self._gateways) and is_held and not self._has_workloads)
        last = stable = 0
        while _is_running(running):
            gateways = frozenset(self._first_peers() if is_held else ())
            startup = replace(startup, has_flows=stable >= STABLE_POLLS and self._ipsec.has_keys, gateways=gateways)
            if self._forwarding.observe(startup=startup).tunnels is Tunnels.OPEN:
                break
            await asyncio.sleep(POLL_S)
            if stable < STABLE_POLLS:
                count = await self._flow_count()
                last, stable = count, stable + 1 if count == last and count > 0 else 0
        return last

    def _first_peers(self) -> dict[str, str]:
        return self._undeclared_peers() | self._gateways

    def _undeclared_peers(self) -> dict[str, str]:
        """Return the tunnel endpoints of the chassis that may be gateways, although they are not declared."""
        if self._other_hosts is None:
            return {}
        declared = {host.chassis_name for host in self._other_hosts()}
        peers = {remote_chassis(port): remote_address(port) for port in self._replica.table("Port").values()}
        return {peer: address for peer, address in peers.items() if address and peer not in declared}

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

    @property
    def _is_wait_managed_by_ovn(self) -> bool:
        root = root_row(self._replica)
        return root is not None and root["external_ids"].get(MANAGED_BY_OVN) == "true"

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
        return f"unix:{self._layout.openflow_socket(name)}"


def _is_running(running: Running | None) -> bool:
    now = daemon.process_of(running.pid) if running is not None else None
    return running is not None and now is not None and now.started == running.started


def _process_id(running: Running) -> str:
    return f"{running.pid} {running.started}"
