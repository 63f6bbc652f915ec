"""Holds a host's forwarding decision (`plan.gateway_host.forwarding.decision`) between its watchers and its writers.

| resource | writer |
|---|---|
| tunnel block | `host.chassis.startup_gate` |
| pause of ovn-controller | `host.chassis.ovn_controller.pause` |
| source of SB | `host.chassis.southbound.source` |
| rules of the provider bridges | `host.gateways.announcing.bridge_rules` |
| announcements and BGP routes | `host.gateways.announcing.announcer` |

An observation is decided at once, without I/O, so a slow writer delays no other.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ovenbird.ovsdb.signal import Signal
from ovenbird.plan.gateway_host.forwarding.decision import Decision, Snapshot, State, decide

DECIDED = "forwarding.decided"
TICK_S = 0.05
_TRANSITIONS: tuple[tuple[Callable[[State], bool], str, str], ...] = (
    (lambda state: state.isolation.blocked, "isolation.silenced", "isolation.released"),
    (lambda state: state.isolation.restricted, "isolation.wary", "isolation.trusting"),
    (lambda state: bool(state.yielding.duties), "uplink.yielded", "uplink.yield_ended"),
)

_log = logging.getLogger(__name__)


class Forwarding:
    """The snapshot and the decision of one host."""

    def __init__(self, gateways: frozenset[str] = frozenset()) -> None:
        self._state = State(seen=Snapshot(gateways=gateways))
        self._changed = Signal()
        self.decision = Decision()

    @property
    def seen(self) -> Snapshot:
        """The latest observations."""
        return self._state.seen

    def observe(self, **fields: Any) -> Decision:
        """Replace fields of the snapshot, and decide again."""
        state, decision = self._state, self.decision
        self._state, self.decision = decide(state, replace(state.seen, **fields), time.monotonic())
        for holds, begins, ends in _TRANSITIONS:
            if holds(state) != holds(self._state):
                _log.warning(ends if holds(state) else begins)
        if self.decision.reason != decision.reason:
            _log.info(DECIDED, extra={"reason": self.decision.reason or "it forwards"})
        has_news = self.seen.known is not state.seen.known or self.seen.sessions != state.seen.sessions
        if self.decision != decision or has_news:
            self._changed.fire()
        return self.decision

    async def until(self, condition: Callable[[Decision], object], timeout_s: float | None = None) -> None:
        """Wait until the decision meets a condition, or for the timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition(self.decision):
                    await self._changed.wait()

    async def change_from(self, known: Decision, timeout_s: float | None = None) -> None:
        """Wait until the decision differs from one that was applied, which it may already do."""
        await self.until(lambda decision: decision != known, timeout_s)

    async def run(self) -> None:
        """Let time pass until cancelled. Longer timers advance with the watchers' polls."""
        while True:
            await self.until(lambda decision: decision.has_timers)
            await asyncio.sleep(TICK_S)
            self.observe()
