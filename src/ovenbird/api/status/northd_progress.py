"""Detects a stalled ovn-northd by comparing `NB_Global.nb_cfg` with `SB_Global.nb_cfg`.

ovn-northd reports itself as active even while it hangs or endlessly retries an impossible commit. In the latter case,
OVN 23.03 even updates `NB_Global.sb_cfg` as if it had finished. The comparison works only if nb_cfg is incremented,
which the active controller's host does once after each change, unless a waiting client has done it. A status query must
never increment it, because every chassis responds with a write.
"""

import asyncio
import time
from collections import deque

from ovenbird.controller.ovn.nb_watch import NbChange
from ovenbird.controller.service import ControllerService
from ovenbird.model.reports.heartbeat import LARGE_CLUSTER

SETTLE_S = 3.0
"""Changes within this interval share one increment."""
SETTLE_PER_OBJECT_S = 0.002
"""For each increment, northd in OVN 23.03 recomputes everything three times, which delays the next change."""
PER_HOST_S = 0.04
"""Each chassis confirms an increment with a commit, which SB announces to all of them. Added to both times."""
TIMEOUT_S = 15.0
TIMEOUT_PER_OBJECT_S = 0.002
"""northd needs a minute or more for a large network, so 60,000 declared objects get two minutes."""


class NorthdProgress:
    """Tracks nb_cfg in NB and SB."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._seen_revision = self._requested_revision = 0
        self._nb_cfg_at_revision: int | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._lag: tuple[int, float] | None = None
        """While SB is behind: its nb_cfg, and since when it has had that value."""
        self.nb_cfg: int | None = None
        self._published: deque[tuple[float, int]] = deque()
        """When each recent nb_cfg was first seen in SB, oldest first."""
        self.due = 0
        """The newest nb_cfg that has been in SB for longer than a chassis may take to confirm it."""

    def on_nb_change(self, change: NbChange) -> None:
        """Handle a change in NB."""
        self._follow()
        revision = change.control.revision if change.control is not None else 0
        if revision > self._seen_revision:  # also on a standby, so that a takeover repeats no increment
            self._seen_revision, self._nb_cfg_at_revision = revision, self.nb_cfg
        if revision > self._requested_revision and self._service.leadership.is_leader:
            if self._timer is None:
                settle_s = SETTLE_S + SETTLE_PER_OBJECT_S * len(self._service.store.inventory)
                self._timer = asyncio.get_running_loop().call_later(settle_s + self._confirming_s, self._bump_nb_cfg)
            self._requested_revision = revision

    def _bump_nb_cfg(self) -> None:
        self._timer = None
        before, now = self._nb_cfg_at_revision, self.nb_cfg
        is_incremented = before is not None and now is not None and now > before
        if self._service.leadership.is_leader and not is_incremented:
            self._service.realisation.prompt()

    def progress(self) -> tuple[int | None, float | None]:
        """Return SB's nb_cfg, and how long it has been behind without progress (None if it is not behind)."""
        self._follow()
        return self._service.sb.nb_cfg, None if self._lag is None else time.monotonic() - self._lag[1]

    def _follow(self) -> None:
        known = self._service.nb.synced
        row = next(iter(self._service.nb.replica.table("NB_Global").values()), None) if known else None
        self.nb_cfg = row["nb_cfg"] if row is not None else None
        sb_nb_cfg = self._service.sb.nb_cfg
        self._follow_published(sb_nb_cfg)
        if self.nb_cfg is None or sb_nb_cfg is None or sb_nb_cfg >= self.nb_cfg:
            self._lag = None
        elif self._lag is None or self._lag[0] != sb_nb_cfg:
            self._lag = (sb_nb_cfg, time.monotonic())

    def _follow_published(self, number: int | None) -> None:
        now_s = time.monotonic()
        latest = self._published[-1][1] if self._published else self.due
        if number is None or number < latest:  # SB cannot be read, or was rebuilt
            self._published.clear()
            self.due = 0
        elif number > latest:
            self._published.append((now_s, number))
        while self._published and now_s - self._published[0][0] > self.timeout_s:
            self.due = self._published.popleft()[1]

    @property
    def timeout_s(self) -> float:
        """How long northd, or a chassis, may take to catch up."""
        return TIMEOUT_S + TIMEOUT_PER_OBJECT_S * len(self._service.store.inventory) + self._confirming_s

    @property
    def _confirming_s(self) -> float:
        hosts = len(self._service.cluster.hosts)
        return PER_HOST_S * hosts if hosts >= LARGE_CLUSTER else 0.0
