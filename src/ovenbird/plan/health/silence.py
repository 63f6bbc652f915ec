"""Decides whether an old heartbeat is evidence about its host, or only about the observer. Pure.

Heartbeats travel through the Ovenbird database. While it is down or hangs, or the observer is away, all of them age
together. So a host counts as silent only if it has missed a whole timeout during which other heartbeats arrived.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from ovenbird.model.heartbeat import HEARTBEAT_STALE_S

MAX_GAP_S = 7.5
"""The observer's own agent sends a heartbeat every 5 to 6 s, so a longer gap between any two is an outage."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reception:
    """When heartbeats have reached an observer. Times are from a monotonic clock."""

    since_s: float = -math.inf
    """The start of the latest period without an outage."""
    latest_s: float = -math.inf
    proven_s: float = -math.inf
    """A host that was last heard before this time has missed a whole timeout, in this period or an earlier one."""

    def heard(self, now_s: float, *, is_new_session: bool = False) -> Reception:
        """Return the state after the arrival of any host's heartbeat. After an election, all hosts must reconnect."""
        if is_new_session or now_s - self.latest_s > MAX_GAP_S:
            return Reception(since_s=now_s, latest_s=now_s, proven_s=self.proven_s)
        return Reception(since_s=self.since_s, latest_s=now_s, proven_s=self._proven_s(now_s))

    def age_s(self, age_s: float, now_s: float) -> float | None:
        """Return a heartbeat's age if it is recent or proves that its host is silent, otherwise None."""
        return age_s if age_s <= HEARTBEAT_STALE_S or now_s - age_s < self._proven_s(now_s) else None

    def _proven_s(self, now_s: float) -> float:
        is_proof = now_s - self.latest_s <= MAX_GAP_S and now_s - self.since_s >= HEARTBEAT_STALE_S
        return now_s - HEARTBEAT_STALE_S if is_proof else self.proven_s
