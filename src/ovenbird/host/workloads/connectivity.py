"""Sends test packets on behalf of workloads for a cluster-wide request, and reports which got a reply or arrived.

A packet is injected at the workload's own port and follows the path of its real traffic, so no access to the virtual
machine is needed. The workload receives an unsolicited reply and drops it.
"""

import asyncio
import random
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path

from ovenbird.host.chassis.chassis import Chassis
from ovenbird.host.openflow.connection import THROUGH_TABLES, Connection
from ovenbird.host.tunnels.checks import check_tunnels
from ovenbird.host.wire.echo import MIN_PING_BYTES, EchoListener, arrival_filters, reply_filters, request
from ovenbird.host.workloads.requests import RequestHandler
from ovenbird.model.cluster import INTEGRATION_BRIDGE
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.connectivity import Echo, EchoBatchRequest, EchoReport
from ovenbird.plan.chassis.tunnels import SMALL_BYTES

TRIES, TRY_S = 3, 0.8
"""The first packet may be lost while a MAC address on the path is being resolved."""
LATE_S = 1.0
"""Other hosts may start or finish this much later than this one."""
MAX_ECHOES = 400
"""The maximum number of echoes in one request; any more are ignored."""
MAX_BYTES = 9216
HIGH_PORTS = range(1 << 15, 60999)
"""The ephemeral port range. Pings use the same numbers as identifiers."""


class EchoSender(RequestHandler[EchoBatchRequest, EchoReport]):
    """Handles echo requests on one host."""

    def __init__(self, node: str, chassis: Chassis, layout: Layout) -> None:
        super().__init__(EchoBatchRequest, chassis.news)
        self._node = node
        self._chassis = chassis
        self._layout = layout
        self._bridge: Path = layout.openflow_socket(INTEGRATION_BRIDGE)

    async def _execute(self, order: EchoBatchRequest) -> EchoReport | None:
        valid = [echo for echo in order.echoes[:MAX_ECHOES] if _is_valid(echo)]
        own = [echo for echo in valid if echo.host == self._node]
        awaited = [echo for echo in valid if echo.udp and echo.to_host == self._node]
        peers = order.tunnels.get(self._node, ()) if SMALL_BYTES < order.underlay_mtu <= MAX_BYTES else ()
        if not own and not awaited and not peers:
            return None
        exchange = Exchange(order.id, self._chassis.ports.workloads(), own, awaited)
        try:
            if peers:
                faults = await check_tunnels(self._chassis, self._layout, peers, order.underlay_mtu)
                return EchoReport(id=order.id, tunnels=faults)
            await self._exchange(exchange)
        except (OvenbirdError, OSError, EOFError, TimeoutError) as error:
            return EchoReport(id=order.id, trouble=str(error) or type(error).__name__)
        return EchoReport(id=order.id, answered=exchange.answered, arrived=tuple(sorted(exchange.arrived)))

    async def _exchange(self, exchange: Exchange) -> None:
        """Send the unanswered echoes up to `TRIES` times, and collect the replies."""
        with ExitStack() as stack:
            exchange.listen(stack)
            async with Connection(self._bridge) as bridge:
                for attempt in range(TRIES):
                    frames = [(self._chassis.ports.number(name), frame) for name, frame in exchange.frames()]
                    if frames:
                        await bridge.send(frames, THROUGH_TABLES)
                    until_s = (
                        time.monotonic() + TRY_S + (LATE_S if attempt == TRIES - 1 and exchange.is_awaiting else 0)
                    )
                    while time.monotonic() < until_s and not exchange.is_complete():
                        await asyncio.sleep(0.02)
                        exchange.receive()


class Exchange:
    """The packets that one host sends and receives for a request."""

    def __init__(self, order: str, interfaces: Mapping[str, str], own: Iterable[Echo], awaited: Iterable[Echo]) -> None:
        """`interfaces` has the ports that are plugged in here. Echoes of other ports are ignored."""
        self._order = order
        self._interfaces = interfaces
        self._own = [echo for echo in own if echo.port in interfaces]
        self._awaited = [echo for echo in awaited if echo.to_port in interfaces]
        senders = {echo.port for echo in self._own}
        self._identifiers = dict(zip(senders, random.sample(HIGH_PORTS, len(senders)), strict=True))
        self._reply_listeners: list[EchoListener] = []
        self._arrival_listeners: list[EchoListener] = []
        self.answered: dict[str, int] = {}
        """Echo number -> the largest size that got a reply."""
        self.arrived: set[int] = set()

    @property
    def is_awaiting(self) -> bool:
        """Whether an expected datagram has not arrived yet."""
        return len(self.arrived) < len(self._awaited)

    def is_complete(self) -> bool:
        """Return whether all expected replies and datagrams have arrived."""
        return not self.is_awaiting and not self._missing()

    def frames(self) -> list[tuple[str, bytes]]:
        """Return the frames to send now, each with its workload's interface."""
        return [
            (self._interfaces[echo.port], request(echo, self._identifiers[echo.port], size, self._order))
            for echo, size in self._missing()
        ]

    def listen(self, stack: ExitStack) -> None:
        """Open the listeners; `stack` closes them."""
        for port, identifier in self._identifiers.items():
            for wanted in reply_filters([echo for echo in self._own if echo.port == port], identifier):
                self._reply_listeners.append(stack.enter_context(EchoListener(self._interfaces[port], *wanted)))
        for port in {echo.to_port for echo in self._awaited}:
            for wanted in arrival_filters([echo for echo in self._awaited if echo.to_port == port], self._order):
                self._arrival_listeners.append(stack.enter_context(EchoListener(self._interfaces[port], *wanted)))

    def receive(self) -> None:
        """Record the replies and datagrams received so far."""
        for number, size in (each for listener in self._reply_listeners for each in listener.received()):
            self.answered[str(number)] = max(size, self.answered.get(str(number), 0))
        self.arrived.update(number for listener in self._arrival_listeners for number, _ in listener.received())

    def _missing(self) -> list[tuple[Echo, int]]:
        return [
            (echo, size) for echo in self._own for size in echo.sizes if self.answered.get(str(echo.number), 0) < size
        ]


def _is_valid(echo: Echo) -> bool:
    port = echo.tcp or echo.udp
    is_in_range = port < 1 << 16 if port else all(MIN_PING_BYTES <= size <= MAX_BYTES for size in echo.sizes)
    return 0 <= echo.number < 1 << 16 and is_in_range
