"""Sends the latest state of some ports to one other gateway, and tracks how much of it that gateway has."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.host.wire.replication_protocol import BROKEN, LINES_PER_UPDATE, Channel, Result, Round, Update
from ovenbird.model.cluster import REPLICATION_PORT
from ovenbird.model.reports.replication import PortReplication
from ovenbird.ovsdb.remotes import describe
from ovenbird.plan.replication.replicas import Connections, Journal
from ovenbird.process.tasks import batches

ROUND_S, ROUND_PER_ENTRY_S = 5.0, 0.002
"""The time that a standby may take for a round."""
MAX_LAG_S = 15.0
MAX_PROBLEM = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """What one peer should have."""

    taken_s: float = 0.0
    ports: Mapping[str, Connections] = field(default_factory=dict)
    """They go on changing, so a round may send a later state."""
    moving: frozenset[str] = frozenset()
    keys: frozenset[str] = frozenset()
    """The controller's requests that this snapshot answers."""


class Peer:
    """One other gateway. A slow one skips snapshots, so nothing queues up."""

    def __init__(
        self,
        name: str,
        connect: Callable[[], Awaitable[Channel]],
        is_active: Callable[[str], bool],
        answered: Callable[[frozenset[str]], None],
    ) -> None:
        self._name = name
        self._connect = connect
        self._is_active = is_active
        self._answered = answered
        self.latest = Snapshot()
        self._offered = asyncio.Event()
        self._channel: Channel | None = None
        self._sent: dict[str, Connections] = {}
        """The ports that the peer has, apart from their journals."""
        self._confirmed: dict[str, tuple[float, PortReplication]] = {}
        """Port -> the time of the last snapshot that the peer has answered, and the result."""
        self._problem = ""

    def offer(self, snapshot: Snapshot) -> None:
        """Replace the snapshot that is sent next."""
        self.latest = snapshot
        self._offered.set()

    def state(self, port: str) -> PortReplication:
        """Return how far the replication of a port of the latest snapshot is."""
        connections = len(self.latest.ports[port].lines)
        if port not in self._confirmed:
            return PortReplication(standby=self._name, connections=connections, problem=self._problem)
        taken_s, state = self._confirmed[port]
        lag_s = max(state.lag_s or 0, round(time.monotonic() - taken_s))
        if self._problem:
            return replace(state, connections=connections, lag_s=lag_s, problem=self._problem)
        late = f"the copy is more than {MAX_LAG_S:g} s old: a gateway is overloaded" if lag_s > MAX_LAG_S else ""
        return replace(state, lag_s=lag_s, problem=state.problem or late)

    async def run(self) -> None:
        """Send snapshots until cancelled."""
        try:
            while True:
                await self._offered.wait()
                self._offered.clear()
                snapshot, began_s = self.latest, time.monotonic()
                await self._send(snapshot)
                self._answered(snapshot.keys)
                if not snapshot.ports:
                    self._disconnect()
                # Leave the standby half of its time, unless a move is waiting.
                rested_s = 2 * time.monotonic() - began_s
                while not self.latest.keys and (left_s := rested_s - time.monotonic()) > 0:
                    await asyncio.sleep(min(left_s, 0.2))
        finally:
            self._disconnect()

    async def _send(self, snapshot: Snapshot) -> None:
        self._confirmed = {port: each for port, each in self._confirmed.items() if port in snapshot.ports}
        while snapshot.ports or self._sent:
            is_new = self._channel is None
            try:
                self._channel = self._channel or await self._connect()
                self._confirm(snapshot, *await self._round(self._channel, snapshot))
            except BROKEN as error:
                self._disconnect()
                why = "no response" if isinstance(error, TimeoutError) else str(error)
                why = describe(error) if isinstance(error, OSError) and error.errno else why
                self._problem = f"cannot send to TCP port {REPLICATION_PORT} of {self._name}: {why}"
                if not is_new and not isinstance(error, TimeoutError):
                    continue  # its agent may have restarted
            return

    async def _round(self, channel: Channel, snapshot: Snapshot) -> tuple[dict[str, int], Result]:
        """Return the number of lines that each port has at the peer, and the peer's answer."""
        entries = sum(len(each.lines) for each in (*snapshot.ports.values(), *self._sent.values()))
        ended = [port for port, each in self._sent.items() if snapshot.ports.get(port) is not each]
        # Replicas that are no longer updated would become stale, unless their port has moved there.
        withdrawn, counts = [port for port in ended if port in snapshot.ports or self._is_active(port)], {}
        async with asyncio.timeout(ROUND_S + ROUND_PER_ENTRY_S * entries):
            for port in withdrawn:
                await _send_lines(channel, port, ((line, False) for _, line in self._sent[port].lines.items()))
                await _send_lines(channel, port, ((line, False) for line in self._sent[port].journals[self._name]))
            for port in ended:
                del self._sent.pop(port).journals[self._name]
            for port, each in snapshot.ports.items():
                if port not in self._sent:
                    self._sent[port], each.journals[self._name] = each, Journal()
                    await _send_lines(channel, port, ((line, True) for _, line in each.lines.items()))
                journal, each.journals[self._name], counts[port] = each.journals[self._name], Journal(), len(each.lines)
                await _send_lines(channel, port, journal.items())
            await channel.send(Round(ports=tuple({*withdrawn, *snapshot.ports}), moving=tuple(snapshot.moving)))
            result = await channel.receive()
        if not isinstance(result, Result):
            raise ValueError("invalid message")
        return counts, result

    def _confirm(self, snapshot: Snapshot, counts: Mapping[str, int], result: Result) -> None:
        self._problem, now_s = "", time.monotonic()
        for port, count in counts.items():
            before_s = self._confirmed[port][0] if port in self._confirmed else snapshot.taken_s
            state = PortReplication(
                standby=self._name,
                connections=count,
                replicated=result.replicated.get(port, 0),
                lag_s=round(now_s - before_s),
                problem=result.problems.get(port, "")[:MAX_PROBLEM],
            )
            self._confirmed[port] = (snapshot.taken_s, state)

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
        for each in self._sent.values():
            del each.journals[self._name]
        self._channel, self._sent = None, {}


async def _send_lines(channel: Channel, port: str, lines: Iterable[tuple[str, bool]]) -> None:
    """Send lines, each with whether it exists."""
    async for batch in batches(lines, LINES_PER_UPDATE):
        add, remove = (tuple(line for line, exists in batch if exists == wanted) for wanted in (True, False))
        await channel.send(Update(port=port, add=add, remove=remove))
