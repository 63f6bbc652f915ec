"""Sends a gateway's IP probes through its provider bridges, and reads the replies (`plan.gateway_host.probes.ip`).

A probe looks like a packet of the router itself, so it teaches the network nothing that the router's traffic does not.
It is sent only while this gateway serves that router.
"""

import asyncio
import logging
import random
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.gateways.announcing.announcer import Announcer
from ovenbird.host.gateways.probes.checks import GatewayHealthChecks
from ovenbird.host.openflow.connection import THROUGH_TABLES, Connection
from ovenbird.host.wire import ip_probe
from ovenbird.host.wire.packet_socket import Link
from ovenbird.model.cluster import Host
from ovenbird.model.errors import Unavailable
from ovenbird.model.layout import Layout
from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.chassis.switch import routed_mac
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.probes.ip import (
    EXTRA_ROUND_S,
    JITTER_S,
    ROUND_S,
    IpProber,
    Probe,
    Subject,
    latest_sources,
)
from ovenbird.plan.gateway_host.probes.ip_targets import IpTargets, sources_of
from ovenbird.plan.gateway_host.probes.messages import IpNews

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
        self._prober = IpProber(physnet)
        self._paths: Mapping[str, IpTargets] = {}
        self._answering: Collection[Announcement] = ()
        self._has_yielded = False
        self._served: dict[str, Mapping[str, Announcement]] = {}
        """Path -> the routers' own addresses, the latest arrival first."""
        self._traffic: dict[str, ip_probe.TrafficSocket] = {}
        """For each watched path."""
        self._host_pings = ip_probe.HostPings()
        self._opened = AsyncExitStack()
        self._ends: tuple[Connection, ip_probe.ReplySocket] | None = None
        self._last_error = ""

    async def run(self) -> None:
        """Probe until cancelled."""
        await self._chassis.settled.wait()
        try:
            while True:
                pause_s = ROUND_S + random.uniform(-JITTER_S, JITTER_S)
                try:
                    await self._round()
                    pause_s = await self._extra_rounds(pause_s)
                except (OSError, EOFError, TimeoutError, Unavailable) as error:
                    self._prober.interrupt()
                    await self._close()
                    if str(error) != self._last_error:
                        self._last_error = str(error)
                        _log.info(UNSENT, extra={"physnet": self._physnet, "error": self._last_error})
                await asyncio.sleep(pause_s)
        finally:
            await self._close()

    async def _extra_rounds(self, pause_s: float) -> float:
        """Spend the pause after a round on extra ones while a reply is overdue, and return what is left of it."""
        until_s = time.monotonic() + pause_s
        while self._prober.awaits_replies and time.monotonic() + EXTRA_ROUND_S < until_s:
            await asyncio.sleep(EXTRA_ROUND_S)
            if self._prober.needs_extra_round(self._replies(), time.monotonic()):
                await self._round(is_extra=True)
        return until_s - time.monotonic()

    def _replies(self) -> set[int]:
        return self._ends[1].numbers(self._health.token) if self._ends else set()

    async def _round(self, *, is_extra: bool = False) -> None:
        news = [message.ip_paths.get(self._physnet, IpNews()) for message in self._health.peers.messages.values()]
        replies, before = self._replies(), self._prober.results
        self._follow_routers()
        self._prober.set_subjects({name: self._subject(name) for name in self._paths})
        self._prober.judge(replies, news, time.monotonic())
        self._publish(before)

        self._watch(self._prober.watched)
        if probes := self._prober.due(time.monotonic(), is_extra=is_extra):
            await self._send(probes)
        elif not (self._traffic or is_extra):
            await self._close()

    async def _send(self, probes: Sequence[Probe]) -> None:
        bridge, _ = self._ends or await self._open()
        sources = [self._served[probe.path][probe.source] for probe in probes]
        frames = [self._frame(probe, source) for probe, source in zip(probes, sources, strict=True)]
        patches = await self._announcer.patches_to_send_from(sources)
        if all(patches):  # the bridge's own rules apply too, as to the router's packets
            await bridge.send(list(zip(patches, frames, strict=True)), THROUGH_TABLES)
        else:
            self._prober.interrupt()

    def _follow_routers(self) -> None:
        paths, decision = self._health.ip_targets.get(self._physnet, {}), self._chassis.forwarding.decision
        answering, has_yielded = decision.answering, decision.has_yielded
        if paths == self._paths and answering is self._answering and has_yielded == self._has_yielded:
            return
        self._paths, self._answering, self._has_yielded = paths, answering, has_yielded
        served = {address: owner for address, owner in self._announcer.known.items() if address in answering}
        before, self._served = self._served, {}
        for name, sources in sources_of(served, paths).items():
            by_address = {source.address: source for source in sources}
            in_order = latest_sources(list(before.get(name, ())), list(by_address), has_yielded=has_yielded)
            self._served[name] = {address: by_address[address] for address in in_order}

    def _subject(self, name: str) -> Subject:
        path, decision = self._paths[name], self._chassis.forwarding.decision
        is_steady = decision.may_probe and not self._chassis.bonds.is_switching(self._physnet)
        connected = self._health.connected.get(self._physnet)
        is_connected = not self._is_routed if connected is None else connected  # no session, no route
        return Subject(
            targets=path.addresses,
            sources=tuple(self._served[name]),
            can_probe=is_steady and is_connected and bool(self._next_hop_mac(name)),
            has_traffic=name in self._traffic and bool(list(self._traffic[name].frames())),
            answers_host=self._host_pings.is_answered() if path.are_neighbors and name in self._traffic else None,
        )

    def _watch(self, names: Collection[str]) -> None:
        """Look for other evidence about exactly these paths."""
        for name in self._traffic.keys() - names:
            self._traffic.pop(name).close()
        for name in set(names) - self._traffic.keys():
            path = self._paths[name]
            self._traffic[name] = ip_probe.TrafficSocket(
                self._link, vlan=path.vlan, is_ipv6=":" in path.cidr, sees_outgoing=self._is_routed
            )
        paths = (self._paths[name] for name in names)
        self._host_pings.send({address for path in paths if path.are_neighbors for address in path.addresses})

    def _next_hop_mac(self, next_hop: str) -> str:
        return routed_mac(self._physnet) if self._is_routed else self._health.mac_of(self._physnet, next_hop)

    def _frame(self, probe: Probe, source: Announcement) -> bytes:
        return ip_probe.request(
            to_mac=self._next_hop_mac(probe.path),
            from_mac=source.mac,
            vlan=source.vlan,
            source=source.address,
            target=probe.target,
            token=self._health.token,
            number=probe.number,
        )

    def _publish(self, before: Mapping[str, IpPath]) -> None:
        results = self._prober.results
        self._health.note_ip_paths(self._physnet, results, self._prober.news(time.monotonic()))
        self._health.blocked[self._physnet] = self._prober.is_blocked

        for name, result in results.items():
            earlier = before.get(name, IpPath())
            if (result.is_silent, result.is_blocked) != (earlier.is_silent, earlier.is_blocked):
                fields = {"target": result.target, "silent": result.is_silent, "blocked": result.is_blocked}
                _log.info(CHANGED, extra={"physnet": self._physnet, "what": name, **fields})
                self._chassis.news.set()
            elif (result.is_working, result.source) != (earlier.is_working, earlier.source):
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
        self._watch(())
        await self._opened.aclose()
