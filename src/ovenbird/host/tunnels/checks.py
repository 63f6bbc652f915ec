"""Probes a chassis' tunnels, continuously and on request. The decisions are in `plan.chassis.tunnels`."""

import asyncio
import logging
import math
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.openflow.connection import change_flows
from ovenbird.host.openflow.tunnel_probe import ProbeConnection, flows
from ovenbird.host.switch.database import per_version, tunnel_interfaces
from ovenbird.host.switch.underlay import find_interface
from ovenbird.model.cluster import INTEGRATION_BRIDGE, Host, Role
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.heartbeat import LARGE_CLUSTER
from ovenbird.model.reports.sections import TunnelFault, TunnelsReport
from ovenbird.ovsdb import Replica
from ovenbird.plan.chassis import tunnels as plan
from ovenbird.plan.chassis.tunnels import Tunnel
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S
from ovenbird.process.system.addresses import is_local

FAULTS_CHANGED = "tunnels.faults_changed"
HARMLESS_GAP_S = plan.FAILED_LOSSES * plan.ROUND_S / 2
"""A host may return no probes for this long before its peers report a fault."""
INSTALL_S = 5.0
CHECK_ROUNDS, CHECK_ROUND_S = 8, 0.3
"""Rounds of an on-demand check: enough to find any path MTU."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelPort:
    """A tunnel port created by ovn-controller."""

    number: int
    """The OpenFlow port number; 0 if it has none yet."""
    has_bfd: bool
    error: str


class TunnelProbes:
    """Probes the tunnels continuously; `report` returns the results."""

    def __init__(self, host: Host, chassis: Chassis, layout: Layout, underlay_mtu: int) -> None:
        self._host = host
        self._chassis = chassis
        self._layout = layout
        self._mtu = underlay_mtu
        self._interface: str | None = None
        self._tunnels: dict[str, Tunnel] = {}
        self._faults: tuple[TunnelFault, ...] = ()
        self._silent: tuple[str, ...] | None = None
        self._round = 0
        self._round_s = -math.inf
        """When the last round ended."""
        self._complete_s = time.monotonic()
        """End of the last round in which every tunnel port was usable."""
        self._answers_from_s = 0.0
        self._obstacle = ""
        self._has_address = True

    def report(self) -> TunnelsReport:
        """Return the current results."""
        now_s = time.monotonic()
        is_overdue = now_s - self._complete_s > UNKNOWN_GRACE_S
        return TunnelsReport(
            interface=self._interface or "",
            interface_mtu=_mtu_of(self._interface),
            answers=self._answers_from_s <= now_s <= self._round_s + HARMLESS_GAP_S,
            unmeasured=(self._obstacle or "Open vSwitch is not set up yet") if is_overdue else "",
            faults=self._faults if now_s - self._round_s <= UNKNOWN_GRACE_S else (),
            silent=self._silent if now_s - self._round_s <= HARMLESS_GAP_S else None,
            has_address=self._has_address if self._host.has_tunnel_network else None,
        )

    def is_silent(self, peer: str) -> bool:
        """Return whether all of the last probes to a host were lost."""
        return peer in self._tunnels and self._tunnels[peer].silences > 0

    async def run(self) -> None:
        """Probe until cancelled. While Open vSwitch is down, retry every round."""
        await self._chassis.settled.wait()
        while True:
            try:
                async with ProbeConnection(self._layout.openflow_socket(INTEGRATION_BRIDGE)) as bridge:
                    await self._probe(bridge)
            except OSError, EOFError:  # TimeoutError is an OSError
                self._obstacle = "ovs-vswitchd does not respond"
            except OvenbirdError as error:
                self._obstacle = error.message
            await asyncio.sleep(plan.ROUND_S)

    async def _find_interface(self) -> None:
        endpoint = self._host.endpoint
        self._has_address = is_local(endpoint)
        if self._interface is None and self._has_address:
            remembered = self._layout.state_dir / "underlay.json"
            self._interface = self._chassis.addresses.moved_from(endpoint) or await find_interface(endpoint, remembered)

    def _silent_hosts(self) -> tuple[str, ...] | None:
        cluster = self._chassis.cluster
        if self._host.is_compute_only and len(cluster.hosts) >= LARGE_CLUSTER:
            return None
        others = [host.name for host in cluster.hosts if host.is_chassis and host.name != self._host.name]
        return plan.silent_hosts(self._tunnels, others)

    async def _probe(self, bridge: ProbeConnection) -> None:
        # The startup gate would mistake the probe flows for ovn-controller's flows.
        if self._chassis.held is not False:
            raise Unavailable("ovs-vswitchd is waiting for ovn-controller's flows")
        await bridge.listen()
        if not self._round and await bridge.has_flows():
            self._round_s = time.monotonic()  # only the agent was restarted: the flows have kept answering
        while True:
            await change_flows(self._layout, INTEGRATION_BRIDGE, flows(self._host.endpoint), timeout_s=INSTALL_S)
            while await self._one_round(bridge):
                pass
            self._obstacle = f"the probe flows keep disappearing from {INTEGRATION_BRIDGE}"

    async def _one_round(self, bridge: ProbeConnection) -> bool:
        """Probe the tunnels that are due. Return False, and discard the round, if the probe flows are gone."""
        self._round += 1
        await self._find_interface()
        found = tunnel_ports(self._chassis)
        ports = {peer: port for peer, port in found.items() if port.number}
        tunnels = {peer: self._tunnels.get(peer) or Tunnel() for peer in ports}
        # Where a gateway has no BFD session, load balancers rely on its probes to notice a lost host.
        is_gateway = Role.GATEWAY in self._host.roles
        watched = {peer for peer, port in ports.items() if is_gateway and not port.has_bfd}
        due = {peer: tunnels[peer] for peer in plan.due(tunnels, self._round, watched)}
        results = await _probe_round(bridge, ports, due, self._mtu, self._round, plan.ROUND_S)
        if results is None:
            return False
        self._tunnels = tunnels | results
        if peer := plan.to_look_up(self._tunnels, self._round):
            is_used = await _is_used(bridge, ports[peer])
            self._tunnels[peer] = replace(self._tunnels[peer], is_used=is_used, looked_up_round=self._round)
        self._end_round(found)
        return True

    def _end_round(self, ports: Mapping[str, TunnelPort]) -> None:
        now_s = time.monotonic()
        if now_s - self._round_s > HARMLESS_GAP_S:  # every peer needs time to probe this host again
            self._answers_from_s = now_s + (plan.FAILED_LOSSES + len(ports) // plan.PEERS_PER_ROUND) * plan.ROUND_S
        self._round_s = now_s
        if broken := min((peer for peer, port in ports.items() if not port.number), default=""):
            self._obstacle = f"the tunnel port to {broken} is not open: {ports[broken].error or 'no error is given'}"
        else:
            self._complete_s, self._obstacle = now_s, "probing is stuck"
        if (faults := plan.faults(self._tunnels)) != self._faults:
            self._faults = faults
            _log.info(FAULTS_CHANGED, extra={"path_mtu": {fault.peer: fault.path_mtu for fault in faults}})
            self._chassis.news.set()
        if (silent := self._silent_hosts()) != self._silent:
            self._silent = silent
            self._chassis.news.set()


async def check_tunnels(chassis: Chassis, layout: Layout, peers: Collection[str], mtu: int) -> tuple[TunnelFault, ...]:
    """Probe some tunnels now, and return those in use that fail. Raises OSError, EOFError or `OvenbirdError`."""
    ports = {peer: port for peer, port in tunnel_ports(chassis).items() if peer in peers and port.number}
    failing = dict.fromkeys(ports, Tunnel())
    async with ProbeConnection(layout.openflow_socket(INTEGRATION_BRIDGE)) as bridge:
        await bridge.listen()
        for this_round in range(CHECK_ROUNDS):
            results = await _probe_round(bridge, ports, failing, mtu, this_round, CHECK_ROUND_S)
            if results is None:
                raise Unavailable(f"the probe flows are missing from {INTEGRATION_BRIDGE}")
            if not (failing := {peer: tunnel for peer, tunnel in results.items() if tunnel.losses}):
                break
        used = [peer for peer in sorted(failing) if await _is_used(bridge, ports[peer])]
    return tuple(TunnelFault(peer=peer, path_mtu=failing[peer].passes_bytes) for peer in used)


def tunnel_ports(chassis: Chassis) -> dict[str, TunnelPort]:
    """Return the tunnel ports by remote chassis."""
    ports = _ports_by_chassis(chassis.replica) if chassis.replica is not None else {}
    return {chassis.host_of(remote): port for remote, port in ports.items()}


@per_version
def _ports_by_chassis(replica: Replica) -> Mapping[str, TunnelPort]:
    found = {}
    for remote, row in tunnel_interfaces(replica):
        number = row["ofport"] if isinstance(row["ofport"], int) and row["ofport"] > 0 else 0
        found[remote] = TunnelPort(number=number, has_bfd=bool(row["bfd_status"]), error=row["error"] or "")
    return found


async def _probe_round(
    bridge: ProbeConnection,
    ports: Mapping[str, TunnelPort],
    tunnels: Mapping[str, Tunnel],
    mtu: int,
    this_round: int,
    wait_s: float,
) -> dict[str, Tunnel] | None:
    """Run one round of probes and return the updated tunnels, or None if this host's probe flows are gone."""
    returned = await bridge.probe({ports[peer].number: plan.sizes(one, mtu) for peer, one in tunnels.items()}, wait_s)
    if returned is None:
        return None
    return {peer: plan.probed(one, mtu, returned[ports[peer].number], this_round) for peer, one in tunnels.items()}


async def _is_used(bridge: ProbeConnection, port: TunnelPort) -> bool:
    """Return whether OVN uses the tunnel. BFD counts too: gateways are reached by `bundle`, not by an output action."""
    return port.has_bfd or await bridge.outputs_to(port.number)


def _mtu_of(interface: str | None) -> int:
    with suppress(OSError):
        return int(Path("/sys/class/net", interface, "mtu").read_text(encoding="ascii")) if interface else 0
    return 0
