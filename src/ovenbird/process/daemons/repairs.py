"""Makes the repairs that `plan.repairs.policy` allows, and remembers them for its budgets and for the host report."""

import asyncio
import logging
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

from ovenbird.plan.repairs.activity import Liveness
from ovenbird.plan.repairs.policy import STALE_FLOWS, Action, Case, Rule, Verdict, decide
from ovenbird.process.agent_state import repair_pause
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.task_supervisor import tolerating

REPAIR_WITHHELD = "repair.withheld"
RECOMPUTE = "inc-engine/recompute"
RECOMPUTE_TIMEOUT_S = 30.0
MAX_ATTEMPTS = 50
"""More than any budget counts."""
CURRENT_S = 20.0
"""A withheld repair that nobody has asked for within this time is no longer needed."""
RETRY_S = 0.25

_log = logging.getLogger(__name__)


async def _no_peers(_daemon: str) -> Sequence[bool]:
    return ()


class Repairs:
    """The repairs of one agent process. Daemons are identified by their pid files."""

    def __init__(self) -> None:
        self.hung_peers: Callable[[str], Awaitable[Sequence[bool]]] = _no_peers
        """Returns `Case.peers` for a daemon's name."""
        self._attempts_s: dict[tuple[Path, Rule], deque[float]] = defaultdict(lambda: deque(maxlen=MAX_ATTEMPTS))
        self._withheld: dict[tuple[Path, Rule], tuple[Verdict, float]] = {}

    async def allows(
        self, rule: Rule, spec: DaemonSpec, lasted_s: float = 0.0, liveness: Liveness | None = None
    ) -> bool:
        """Ask the policy, and count the attempt if it agrees."""
        key, now_s = (spec.pidfile, rule), time.monotonic()
        case = Case(
            now_s=now_s,
            lasted_s=lasted_s,
            liveness=liveness,
            attempts_s=self._attempts_s[key],
            is_paused=repair_pause.is_active,
        )
        if (verdict := decide(rule, case)) is Verdict.ACT and rule.needs_hang:
            with tolerating("hung-peers"):
                verdict = decide(rule, replace(case, peers=await self.hung_peers(spec.name)))
        before, _ = self._withheld.pop(key, (None, 0.0))
        if verdict is Verdict.ACT:
            self._attempts_s[key].append(now_s)
        elif verdict in (Verdict.HARMFUL, Verdict.SHARED, Verdict.GIVEN_UP):
            self._withheld[key] = verdict, now_s
            if verdict is not before:
                _log.error(REPAIR_WITHHELD, extra={"daemon": spec.name, "why": self.withheld(spec)})
        return verdict is Verdict.ACT

    async def make(self, rule: Rule, spec: DaemonSpec, lasted_s: float = 0.0) -> bool:
        """Make a repair if the policy allows it, and return whether it did. Raises what the action raises."""
        if not await self.allows(rule, spec, lasted_s):
            return False
        if rule.action is Action.RECOMPUTE:
            await daemon.appctl(spec, RECOMPUTE)
        else:
            await {Action.KILL: daemon.kill, Action.RESTART: daemon.stop}[rule.action](spec)
        return True

    async def recompute(self, controller: DaemonSpec, delay_s: float = 0.0) -> None:
        """Have ovn-controller recompute after a delay. Callers that wait for the budget share one recompute.

        Raises `OvsdbError` or `OSError`.
        """
        await asyncio.sleep(delay_s)
        asked_s = time.monotonic()
        while not self.attempts_since(STALE_FLOWS, controller, asked_s):
            if await self.allows(STALE_FLOWS, controller):
                await daemon.appctl_patiently(controller, RECOMPUTE, idle_s=RECOMPUTE_TIMEOUT_S)
                return
            await asyncio.sleep(RETRY_S)

    def attempts_since(self, rule: Rule, spec: DaemonSpec, since_s: float) -> int:
        """Return how often a repair was made after a monotonic time."""
        return sum(at_s > since_s for at_s in self._attempts_s[spec.pidfile, rule])

    def withheld(self, spec: DaemonSpec) -> str:
        """Return what is wrong with a daemon and why it is not repaired, or ""."""
        for (pidfile, rule), (verdict, at_s) in self._withheld.items():
            if pidfile == spec.pidfile and time.monotonic() - at_s < CURRENT_S:
                return f"{rule.symptom}, but is not restarted: {verdict.value}"
        return ""


repairs = Repairs()
