"""Decides whether an old heartbeat is evidence about its host, or only about the observer. Pure.

Heartbeats travel through the Ovenbird database. While it is down or hangs, or the observer is away, all of them age
together. So a host counts as silent only if it has missed a whole timeout during which other heartbeats arrived. In a
large cluster, a slow server needs longer than that to admit all hosts, so the timeout begins at the last return.
"""

import math
from dataclasses import dataclass, replace

from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S

MAX_GAP_S = 7.5
"""The observer's own agent sends a heartbeat every 5 to 6 s, so a longer gap between any two is an outage."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reception:
    """When heartbeats have reached an observer. Times are from a monotonic clock."""

    since_s: float = -math.inf
    """The start of the latest period without an outage, or the last return of a host from that outage."""
    latest_s: float = -math.inf
    proven_s: float = -math.inf
    """A host that was last heard before this time has missed a whole timeout, in this period or an earlier one."""
    returned: frozenset[str] = frozenset()
    """The hosts that have prolonged the latest outage. Each does so once, or a flapping host could hide all others."""
    unchecked: frozenset[str] = frozenset()
    """The hosts whose heartbeat lock the observer is still asking about."""

    def heard(self, now_s: float, *, is_new_session: bool = False) -> Reception:
        """Return the state after the arrival of any host's heartbeat. After an election, all hosts must reconnect."""
        if is_new_session or now_s - self.latest_s > MAX_GAP_S:
            return replace(self, since_s=now_s, latest_s=now_s, returned=frozenset())
        return replace(self, latest_s=now_s, proven_s=self._proven_s(now_s))

    def checked_locks(self, now_s: float, *, held: frozenset[str], unchecked: frozenset[str]) -> Reception:
        """Return the state after a look at the heartbeat locks: those that are held, and those without an answer."""
        if now_s - self.since_s < HEARTBEAT_STALE_S and not held <= self.returned:
            return replace(self, since_s=now_s, returned=self.returned | held, unchecked=unchecked)
        return replace(self, unchecked=unchecked)

    def age_s(self, age_s: float, now_s: float, host: str = "") -> float | None:
        """Return a heartbeat's age if it is recent or proves that its host is silent, otherwise None."""
        is_proven = host not in self.unchecked and now_s - age_s < self._proven_s(now_s)
        return age_s if age_s <= HEARTBEAT_STALE_S or is_proven else None

    def _proven_s(self, now_s: float) -> float:
        is_proof = now_s - self.latest_s <= MAX_GAP_S and now_s - self.since_s >= HEARTBEAT_STALE_S
        return now_s - HEARTBEAT_STALE_S if is_proof else self.proven_s
