"""Sends a gateway's IP probes through its provider bridges, and reads the replies (`plan.gateway_host.ip_probing`).

A probe has a router's IP address, but the bridge's own MAC address. No switch therefore learns a router's location from
it, not even from a gateway that has just lost the router. The reply takes the path of the router's inbound traffic.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.announcer import Announcer
from ovenbird.host.gateways.health import GatewayHealthChecks
from ovenbird.host.wire import ip_probe
from ovenbird.host.wire.openflow import CONTROLLER, LOCAL, THROUGH_TABLES, Connection
from ovenbird.host.wire.packet_socket import Link
from ovenbird.model.addresses import geneve_mtu
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.chassis.switch import routed_mac
from ovenbird.plan.gateway_host.announcing import Announcement, Owner
from ovenbird.plan.gateway_host.ip_probing import JITTER_S, ROUND_S, IpProber, Probe, Subject
from ovenbird.plan.gateway_host.ip_targets import IpTargets, sources_of
from ovenbird.plan.gateway_host.peers import MAX_RELAYED, IpNews

CHANGED = "ip_path.changed"
UNSENT = "ip_path.not_probed"

_log = logging.getLogger(__name__)


class IpProbes:
    """The IP probes on one physical network."""

    def __init__(
        self,
        physnet: str,
        host: Host,
        chassis: Chassis,
        layout: Layout,
        announcer: Announcer,
        health: GatewayHealthChecks,
    ) -> None:
        self._physnet = physnet
        self._bridge_name = host.bridge(physnet)
        self._is_routed = physnet in host.routed
        self._chassis = chassis
        self._layout = layout
        self._announcer = announcer
        self._health = health
        # On other uplinks, the gateways send each other full-size frames, which also measure the standbys.
        self._prober = IpProber(physnet, sends_full_size=self._is_routed)
        self._traffic: ip_probe.TrafficSocket | None = None
        self._paths: Mapping[str, IpTargets] = {}
        self._known: Mapping[Announcement, Owner] = {}
        self._candidates: Mapping[str, Sequence[Announcement]] = {}
        self._sources: dict[str, Announcement] = {}
        """Next hop -> the address from which its path is probed."""
        self._opened = AsyncExitStack()
        self._ends: tuple[Connection, ip_probe.ReplySocket] | None = None
        self._for_peers: deque[tuple[int, int]] = deque(maxlen=MAX_RELAYED)
        self._last_error = ""

    async def run(self) -> None:
        """Probe until cancelled."""
        await self._chassis.settled.wait()
        try:
            while True:
                try:
                    await self._round()
                except (OSError, EOFError, TimeoutError, Unavailable) as error:
                    self._prober.interrupt()
                    await self._close()
                    if str(error) != self._last_error:
                        self._last_error = str(error)
                        _log.info(UNSENT, extra={"physnet": self._physnet, "error": self._last_error})
                await asyncio.sleep(ROUND_S + random.uniform(-JITTER_S, JITTER_S))
        finally:
            await self._close()

    async def _round(self) -> None:
        news = [message.ip_paths.get(self._physnet, IpNews()) for message in self._health.peers.messages.values()]
        token = self._health.token
        relayed = {number for peer in news for number in peer.relayed.get(str(token), ())}

        before = self._prober.results
        self._prober.set_subjects(self._subjects())
        self._prober.judge(self._read_replies(), relayed, news, time.monotonic())
        self._publish(before)

        probes = self._prober.due(time.monotonic())
        if not probes:
            await self._close()
            return
        self._watch_traffic()
        frames = [self._frame(probe) for probe in random.sample(probes, len(probes))]
        bridge, _ = self._ends or await self._open()
        # The flows of a routed network hand everything to the kernel, unless it comes from there.
        in_port = CONTROLLER if self._is_routed else LOCAL
        await bridge.send([(in_port, frame) for frame in frames], THROUGH_TABLES)

    def _watch_traffic(self) -> None:
        if not self._prober.watches_traffic:
            self._close_traffic()
        elif self._traffic is None:
            self._traffic = ip_probe.TrafficSocket(self._link, sees_outgoing=self._is_routed)
        else:
            self._prober.has_traffic = any(self._traffic.frames())

    def _subjects(self) -> dict[str, Subject]:
        paths, known = self._health.ip_targets.get(self._physnet, {}), self._announcer.known
        if paths != self._paths or known is not self._known:
            self._paths, self._known = paths, known
            self._candidates = sources_of(known, paths)
            self._sources = {}
        decision = self._chassis.forwarding.decision
        is_steady = decision.may_probe and not self._chassis.bonds.is_switching(self._physnet)
        is_connected = self._health.connected.get(self._physnet) is not False

        subjects = {}
        for name, path in paths.items():
            if source := self._choose_source(name, decision.answering):
                can_probe = is_steady and is_connected and all(self._macs(name))
                is_active = source in decision.answering
                subjects[name] = Subject(targets=path.addresses, is_active=is_active, can_probe=can_probe)
        return subjects

    def _choose_source(self, next_hop: str, answering: Collection[Announcement]) -> Announcement | None:
        """Return an address that this gateway serves, or else the one that it has used last."""
        candidates = self._candidates[next_hop]
        source = self._sources.get(next_hop) or next(iter(candidates), None)
        if answering and source not in answering:
            source = next((candidate for candidate in candidates if candidate in answering), source)
        if source is not None:
            self._sources[next_hop] = source
        return source

    def _macs(self, next_hop: str) -> tuple[str, str]:
        """Return the destination and source of a probe's frame. Either is "" while it is unknown."""
        if self._is_routed:
            return routed_mac(self._physnet), self._sources[next_hop].mac
        return self._health.macs_towards(self._physnet, next_hop)

    def _frame(self, probe: Probe) -> bytes:
        to_mac, from_mac = self._macs(probe.path)
        # This is the largest packet of a workload. OVN would answer a larger reply with "packet too big".
        full_bytes = min(self._paths[probe.path].mtu, geneve_mtu(self._chassis.cluster.underlay_mtu))
        return ip_probe.request(
            to_mac=to_mac,
            from_mac=from_mac,
            vlan=self._paths[probe.path].vlan,
            source=self._sources[probe.path].address,
            target=probe.target,
            token=self._health.token,
            number=probe.number,
            packet_bytes=full_bytes if probe.is_full_size else 0,
        )

    def _read_replies(self) -> set[int]:
        """Return the numbers of this gateway's replies, and keep those of the others for relaying."""
        if self._ends is None:
            return set()
        replies = list(self._ends[1].replies())
        peers = {message.token for message in self._health.peers.messages.values()}
        for_peers = [(token, number) for token, number in replies if token in peers]
        self._for_peers.extend(for_peers)
        # Each reply is relayed more than once, because a message may be lost. Old ones go before the numbers repeat.
        if self._for_peers and not for_peers:
            self._for_peers.popleft()
        return {number for token, number in replies if token == self._health.token}

    def _publish(self, before: Mapping[str, IpPath]) -> None:
        results = self._prober.results
        relayed: dict[str, tuple[int, ...]] = {}
        for token, number in self._for_peers:
            relayed[str(token)] = (*relayed.get(str(token), ()), number)
        news = replace(self._prober.news(time.monotonic()), relayed=relayed)
        self._health.note_ip_paths(self._physnet, results, news)
        self._health.blocked[self._physnet] = self._prober.is_blocked

        for name, result in results.items():
            earlier = before.get(name, IpPath())
            if (result.is_silent, result.is_lossy) != (earlier.is_silent, earlier.is_lossy):
                fields = {"target": result.target, "silent": result.is_silent, "lossy": result.is_lossy}
                _log.info(CHANGED, extra={"physnet": self._physnet, "what": name, **fields})
                self._chassis.news.set()
            elif result.is_working != earlier.is_working:
                self._chassis.news.set()

    @property
    def _link(self) -> Link:
        """On a routed network, a packet has passed the host's forwarding once the kernel sends it to the bridge."""
        return self._bridge_name if self._is_routed else self._chassis.bonds.link(self._physnet)

    async def _open(self) -> tuple[Connection, ip_probe.ReplySocket]:
        replies = ip_probe.ReplySocket(self._link, sees_outgoing=self._is_routed)
        self._opened.callback(replies.close)
        bridge = await self._opened.enter_async_context(Connection(self._layout.openflow_socket(self._bridge_name)))
        self._ends = bridge, replies
        return self._ends

    async def _close(self) -> None:
        self._ends = None
        self._close_traffic()
        await self._opened.aclose()

    def _close_traffic(self) -> None:
        if self._traffic is not None:
            self._traffic.close()
            self._traffic = None
