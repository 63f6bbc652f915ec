"""Keeps the routers of two gateways in service when one fails and the other has no BFD peer left.

Each gateway's provider bridges answer probes to a MAC address of their own with an OpenFlow rule, so the answer
does not depend on the agent. `ovenbird.plan.gateway_host.forwarding.pair` interprets the probes. The rule answers ARP
too, with which version 0.2.0 probes until it has heard this host's agent.

On a routed network, the agents send each other beacons through their BGP neighbors instead.
"""

import asyncio
import logging
import time
from collections.abc import Iterable

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.chassis.southbound.rows import SouthboundRows
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
from ovenbird.host.openflow.connection import change_flows
from ovenbird.host.wire.routed_beacon import ALIVE, RoutedBeacons
from ovenbird.host.wire.vlan_beacon import ETHERTYPE, PeerSocket
from ovenbird.model.addresses import derived_mac
from ovenbird.model.cluster import Host
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.plan.gateway_host.announcing.schedule import lowest_vlans
from ovenbird.plan.gateway_host.forwarding.pair import PROBE_INTERVAL_MS, Round
from ovenbird.plan.gateway_host.probes.messages import Message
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
                flows = _responder_flows(responder_mac(host, physnet))
                try:
                    await change_flows(layout, host.bridge(physnet), flows, timeout_s=CHANGE_TIMEOUT_S)
                except OvenbirdError as error:
                    _log.info(RESPONDER_FAILED, extra={"physnet": physnet, "error": str(error)})
        await asyncio.sleep(POLL_S)


def _responder_flows(mac: str) -> list[str]:
    back = f"move:eth_src[]->eth_dst[],set_field:{mac}->eth_src"
    actions = (
        f"{back},set_field:2->arp_op,"
        f"move:arp_sha[]->arp_tha[],set_field:{mac}->arp_sha,"
        f"move:arp_spa[]->arp_tpa[],set_field:{DUMMY_ADDRESS}->arp_spa,in_port"
    )
    match = f"add cookie={COOKIE},priority=63000,dl_dst={mac}"
    return [f"{match},arp,arp_op=1,actions={actions}", f"{match},dl_type={ETHERTYPE:#x},actions={back},in_port"]


class PeerWatch:
    """Probes the other gateway while it is the only BFD peer."""

    def __init__(
        self,
        host: Host,
        peer: Host,
        chassis: Chassis,
        rows: SouthboundRows,
        announcer: Announcer,
        health: GatewayHealthChecks,
    ) -> None:
        self._detect_ms = chassis.cluster.bfd.detect_ms
        self._host = host
        self._peer = peer
        self._bonds = chassis.bonds
        self._settled = chassis.settled
        self._forwarding = chassis.forwarding
        self._rows = rows
        self._announcer = announcer
        self._health = health
        self._sockets: dict[str, PeerSocket] = {}
        self._beacons = RoutedBeacons(host.bgp, ALIVE)
        self._told = Message()
        """The peer's last message, which is needed after the tunnel has failed."""
        self._vlans: dict[str, int] = {}
        """Physical network with routers that both gateways are connected to -> the VLAN to probe."""

    async def run(self) -> None:
        """Watch until cancelled."""
        await self._settled.wait()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_routers())
                while True:
                    self._round()
                    is_probing = self._forwarding.decision.probes_peer or self._sends_beacons
                    await asyncio.sleep(PROBE_INTERVAL_MS / 1000 if is_probing else POLL_S)
        finally:
            self._forwarding.observe(peer_round=None)
            self._close(tuple(self._sockets))
            self._beacons.close()

    async def _watch_routers(self) -> None:
        async for _ in self._rows.changes("Port_Binding", "HA_Chassis_Group", "HA_Chassis", with_claims=True):
            await asyncio.sleep(POLL_S)  # limits the work, and lets the announcer read the same change
            known = [one for one in self._forwarding.seen.known if one.physnet in self._peer.physnets]
            self._vlans = lowest_vlans(known)
            self._bonds.unlearned = {net: (vlan, responder_mac(self._host, net)) for net, vlan in self._vlans.items()}
            ports = set(map(self._announcer.gateway_port, known))
            both = self._host.chassis_name, self._peer.chassis_name
            self._forwarding.observe(shares_routers=self._rows.share_a_router(both, ports))

    def _round(self) -> None:
        before = self._forwarding.decision
        # An answer from the peer's switch is better evidence than a beacon from its agent.
        answered = {physnet: self._has_answer(physnet) for physnet in self._vlans.keys() & self._host.uplinks.keys()}
        has_beacon = self._exchange_beacons()
        seen = Round(
            peer=self._peer.name,
            answered=answered or dict.fromkeys(self._vlans, has_beacon),
            has_uplinks=before.probes_peer and self._has_uplinks(),
            detect_ms=self._detect_ms,
        )
        now = self._forwarding.observe(peer_round=seen)
        if now.failed_peer != before.failed_peer:
            _log.warning(PEER_FAILED if now.failed_peer else PEER_RETURNED, extra={"peer": self._peer.name})
        probed = self._vlans if now.probes_peer else {}
        self._close(self._sockets.keys() - probed.keys())
        for physnet in probed.keys() & self._host.uplinks.keys():
            self._probe(physnet)

    @property
    def _sends_beacons(self) -> bool:
        """The peer must hear this gateway for as long as it could take over, whatever this one has concluded."""
        seen = self._forwarding.seen
        is_routed = bool(self._vlans) and self._vlans.keys().isdisjoint(self._host.uplinks)
        return is_routed and seen.startup is None and set(seen.sessions or ()) <= {self._peer.name}

    def _exchange_beacons(self) -> bool:
        """Send a beacon, and return whether one of the peer's has arrived."""
        if not self._sends_beacons:
            self._beacons.close()
            return False
        self._told = self._health.peers.messages.get(self._peer.name, self._told)
        return bool(self._beacons.exchange(self._told.link_addresses))

    def _has_uplinks(self) -> bool:
        return all(self._health.connected.get(physnet) for physnet in self._vlans)

    def _has_answer(self, physnet: str) -> bool:
        try:
            frames = list(self._sockets[physnet].frames()) if physnet in self._sockets else []
        except OSError:
            self._close([physnet])
            return False
        return responder_mac(self._peer, physnet) in {frame[6:12].hex(":") for frame, _, _ in frames}

    def _probe(self, physnet: str) -> None:
        mac = bytes.fromhex(responder_mac(self._peer, physnet).replace(":", ""))
        try:
            if physnet not in self._sockets:
                self._sockets[physnet] = PeerSocket(self._bonds.link(physnet))
            self._sockets[physnet].send(mac, self._vlans[physnet], b"ovenbird gateway check")
        except OSError:  # the health checks report the uplink
            self._close([physnet])

    def _close(self, physnets: Iterable[str]) -> None:
        for physnet in physnets:
            if (uplink := self._sockets.pop(physnet, None)) is not None:
                uplink.close()
