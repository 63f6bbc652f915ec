"""Uses a gateway's tunnels to sample their loss, and to exchange messages with the other gateways (ADR 0048).

Both rely on the flows of `host.openflow.tunnel_probe`, so they need no port in a firewall and no central host.
"""

import asyncio
import json
import os
import time
import zlib
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.openflow.tunnel_probe import ProbeConnection
from ovenbird.host.tunnels.checks import tunnel_ports
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.chassis.tunnels import SMALL_BYTES
from ovenbird.plan.gateway_host.forwarding.returning import Grants, Heard
from ovenbird.plan.gateway_host.probes.loss import TunnelSampler
from ovenbird.plan.gateway_host.probes.messages import ROUND_S, VALID_S, Message
from ovenbird.process.tasks import first_of

MESSAGE = b"gateway1"
"""The token of a message, with the version of its format."""
MAX_MESSAGE_BYTES = 1 << 16


class Peers:
    """One gateway's side. `on_news` is called when another gateway says something new."""

    def __init__(self, chassis: Chassis, layout: Layout, on_news: Callable[[], None]) -> None:
        self.sampler = TunnelSampler()
        self._chassis = chassis
        self._socket = layout.openflow_socket(INTEGRATION_BRIDGE)
        self._on_news = on_news
        self._bridge: ProbeConnection | None = None
        self._gateways: dict[int, str] = {}
        """Tunnel port -> gateway."""
        self.grants: Mapping[str, Grants] = {}
        """Gateway -> the ports for which this one does not outrank it."""
        self.heard_grants: dict[str, Heard] = {}
        self.sb = ""
        self.outdated_at: int | None = None
        self.gives_flows = False
        self._own = Message()
        self._told_s = 0.0
        self._heard: dict[str, tuple[float, bytes, Message]] = {}
        self._returned = Counter[tuple[int, bytes]]()

    @property
    def messages(self) -> dict[str, Message]:
        """What the other gateways have recently said."""
        now_s = time.monotonic()
        return {peer: message for peer, (at_s, _, message) in self._heard.items() if now_s - at_s < VALID_S}

    def tell(self, message: Message) -> None:
        """Send this gateway's state if it has changed or is due.

        A gateway whose session is down gets it every time, because it must have it before that comes up.
        """
        if self._bridge is None:
            return
        message = replace(message, sb=self.sb, outdated_at=self.outdated_at, gives_flows=self.gives_flows)
        is_due = message != self._own or time.monotonic() - self._told_s >= ROUND_S
        if is_due:
            self._own, self._told_s = message, time.monotonic()
        for port, peer in self._gateways.items():
            if is_due or peer in message.unreached:
                heard = self._heard[peer][2] if peer in self._heard else Message()
                sent = message.addressed(heard, self.grants.get(peer), time.monotonic())
                self._bridge.send_message(port, MESSAGE, zlib.compress(json.dumps(to_json(sent)).encode()))

    async def run(self) -> None:
        """Run until cancelled, across restarts of ovs-vswitchd."""
        while True:
            with suppress(OSError, EOFError, OvenbirdError):
                async with ProbeConnection(self._socket) as bridge:
                    await bridge.listen()
                    self._bridge = bridge
                    await first_of(self._receive(bridge), self._sample(bridge))
            self._bridge = None
            await asyncio.sleep(ROUND_S)

    async def _receive(self, bridge: ProbeConnection) -> None:
        while True:
            port, token, payload = await bridge.receive()
            if token != MESSAGE:
                self._returned[port, token] += 1
            elif peer := self._gateways.get(port):
                _, before, message = self._heard.get(peer, (0.0, b"", Message()))
                self._heard[peer] = time.monotonic(), payload, message if payload == before else _parse(payload)
                latest = self._heard[peer][2]
                self.heard_grants[peer] = self.heard_grants.get(peer, Heard()).after(latest.grants, latest.grants_page)
                if (latest.request, latest.outdated_at) != (message.request, message.outdated_at):
                    self._told_s = 0.0
                if payload != before:
                    self._on_news()

    async def _sample(self, bridge: ProbeConnection) -> None:
        while True:
            ports = {peer: port for peer, port in tunnel_ports(self._chassis).items() if port.number}
            gateways = self._chassis.forwarding.seen.gateways
            self._gateways = {ports[peer].number: peer for peer in gateways & ports.keys()}
            asked = {host for message in self.messages.values() for host in message.lossy_hosts}
            watched = asked.union(self.sampler.lossy)  # a gateway that has left the groups has no BFD
            used = [peer for peer, port in ports.items() if port.has_bfd or peer in watched]
            bursts, full, last = self.sampler.due(used, asked, time.monotonic()), os.urandom(8), os.urandom(8)
            self._returned.clear()
            for peer, count in bursts.items():
                for _ in range(count):
                    bridge.send_request(ports[peer].number, full, self._chassis.cluster.underlay_mtu)
                bridge.send_request(ports[peer].number, last, SMALL_BYTES)
            await asyncio.sleep(ROUND_S)
            for peer, count in bursts.items():
                if self._returned[ports[peer].number, last]:
                    self.sampler.add(peer, count, self._returned[ports[peer].number, full], time.monotonic())


def _parse(payload: bytes) -> Message:
    try:
        text = zlib.decompressobj().decompress(payload, MAX_MESSAGE_BYTES).decode(errors="replace")
    except zlib.error:
        return Message()
    return from_json(Message, read_object(text)) or Message()
