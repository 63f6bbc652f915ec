"""Keeps the routers of two gateways in service when one fails and the other has no BFD peer left.

Each gateway's provider bridges answer ARP probes to a MAC address of their own with an OpenFlow rule, so the answer
does not depend on the agent. `ovenbird.plan.gateway_host.pair` interprets the probes.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterable, Mapping

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound import Southbound
from ovenbird.host.chassis.southbound_rows import SouthboundRows
from ovenbird.host.gateways.announcer import Announcer
from ovenbird.host.gateways.health import GatewayHealthChecks
from ovenbird.host.gateways.isolation import bfd_sessions
from ovenbird.host.wire.arp_probe import ArpSocket, Target
from ovenbird.host.wire.openflow import change_flows
from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Cluster, Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.gateway_host.announcing import lowest_vlans
from ovenbird.plan.gateway_host.pair import PROBE_INTERVAL_MS, PairState, Phase, Round, next_state
from ovenbird.plan.gateways.health import NEXT_HOP, UPLINK
from ovenbird.process.daemons import daemon

PEER_FAILED = "pair.peer_failed"
PEER_RETURNED = "pair.peer_returned"
RESPONDER_FAILED = "pair.responder_not_installed"
COOKIE = "0x6f766970"
DUMMY_ADDRESS = "192.0.0.8"
"""The target of the probes, which no machine uses (RFC 7600)."""
POLL_S = 0.5
RENEW_S = 30.0
"""How soon the rule is restored if someone deletes it."""
CHANGE_TIMEOUT_S = 2.0

_log = logging.getLogger(__name__)


def responder_mac(host: Host, physnet: str) -> str:
    """Return the MAC address at which a gateway's provider bridge answers probes."""
    return derived_mac("responder", host.name, host.address, physnet)


async def run_responder(host: Host, chassis: Chassis, layout: Layout) -> None:
    """Keep the rule that answers the other gateway's probes on each provider bridge."""
    await chassis.settled.wait()
    installed, installed_s = None, 0.0
    while True:
        running = daemon.find(chassis.vswitchd_spec)
        if (running != installed or time.monotonic() - installed_s > RENEW_S) and chassis.held is False:
            installed, installed_s = running, time.monotonic()
            for physnet in host.uplinks:
                flow = _responder_flow(responder_mac(host, physnet))
                try:
                    await change_flows(layout, host.bridge(physnet), [flow], timeout_s=CHANGE_TIMEOUT_S)
                except OvenbirdError as error:
                    _log.info(RESPONDER_FAILED, extra={"physnet": physnet, "error": str(error)})
        await asyncio.sleep(POLL_S)


def _responder_flow(mac: str) -> str:
    actions = (
        f"move:eth_src[]->eth_dst[],set_field:{mac}->eth_src,set_field:2->arp_op,"
        f"move:arp_sha[]->arp_tha[],set_field:{mac}->arp_sha,"
        f"move:arp_spa[]->arp_tpa[],set_field:{DUMMY_ADDRESS}->arp_spa,in_port"
    )
    return f"add cookie={COOKIE},priority=63000,arp,arp_op=1,dl_dst={mac},actions={actions}"


class PeerWatch:
    """Probes the other gateway while it is the only BFD peer, and tells `Southbound` when it has failed."""

    def __init__(
        self,
        cluster: Cluster,
        host: Host,
        peer: Host,
        chassis: Chassis,
        southbound: Southbound,
        rows: SouthboundRows,
        announcer: Announcer,
        health: GatewayHealthChecks,
    ) -> None:
        self._detect_ms = cluster.bfd.detect_ms
        self._host = host
        self._peer = peer
        self._chassis = chassis
        self._southbound = southbound
        self._rows = rows
        self._announcer = announcer
        self._health = health
        self._state = PairState()
        self._sockets: dict[str, ArpSocket] = {}
        self._vlans: dict[str, int] = {}
        """Physical network with routers that both gateways are connected to -> the VLAN to probe."""
        self._is_shared = False
        """Whether a router still has both gateways in its group. The controller changes only managed routers."""

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._chassis.settled.wait()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_routers())
                while True:
                    self._round()
                    await asyncio.sleep(POLL_S if self._state.phase is Phase.IDLE else PROBE_INTERVAL_MS / 1000)
        finally:
            self._southbound.work_without("")
            self._close(tuple(self._sockets))

    async def _watch_routers(self) -> None:
        async for _ in self._rows.changes("Port_Binding", "HA_Chassis_Group", "HA_Chassis"):
            await asyncio.sleep(POLL_S)  # limits the work, and lets the announcer read the same change
            known = [one for one in self._announcer.known if one.physnet in self._peer.physnets]
            self._vlans = lowest_vlans(known)
            ports = set(map(self._announcer.gateway_port, known))
            self._is_shared = self._rows.share_a_router((self._host.chassis_name, self._peer.chassis_name), ports)

    def _round(self) -> None:
        before = self._state.phase
        seen = Round(
            peer=self._peer.name,
            sessions=bfd_sessions(self._chassis),
            answered={physnet: self._has_answer(physnet) for physnet in self._vlans},
            has_uplinks=before is not Phase.IDLE and self._has_uplinks(),
            detect_ms=self._detect_ms,
        )
        self._state = next_state(self._state, seen)
        is_alone = self._state.phase is Phase.ALONE
        self._southbound.work_without(self._peer.name if is_alone else "", needs_copy=is_alone and self._is_shared)
        if is_alone != (before is Phase.ALONE):
            _log.warning(PEER_FAILED if is_alone else PEER_RETURNED, extra={"peer": self._peer.name})
        probed = {} if self._state.phase is Phase.IDLE else self._vlans
        self._close(self._sockets.keys() - probed.keys())
        for physnet in probed.keys() & self._host.uplinks.keys():  # a routed network cannot be probed
            self._probe(physnet)

    def _has_uplinks(self) -> bool:
        found = self._health.report().physnets
        return all(_is_connected(found.get(physnet, {})) for physnet in self._vlans)

    def _has_answer(self, physnet: str) -> bool:
        try:
            answers = self._sockets[physnet].answers() if physnet in self._sockets else []
        except OSError:
            self._close([physnet])
            return False
        return responder_mac(self._peer, physnet) in {mac.hex(":") for _, mac in answers}

    def _probe(self, physnet: str) -> None:
        mac = bytes.fromhex(responder_mac(self._peer, physnet).replace(":", ""))
        try:
            if physnet not in self._sockets:
                self._sockets[physnet] = ArpSocket(self._host.uplinks[physnet])
            self._sockets[physnet].send(Target(DUMMY_ADDRESS, self._vlans[physnet]), mac)
        except OSError:  # the health checks report the uplink
            self._close([physnet])

    def _close(self, physnets: Iterable[str]) -> None:
        for physnet in physnets:
            if (uplink := self._sockets.pop(physnet, None)) is not None:
                uplink.close()


def _is_connected(findings: Mapping[str, CheckResult]) -> bool:
    """Return whether a physical network has a carrier, and not only dead next hops."""
    hops = {finding.state for name, finding in findings.items() if name.startswith(NEXT_HOP)}
    return findings.get(UPLINK, CheckResult()).state is State.OK and hops != {State.BAD}
