"""Whether ovn-northd keeps up: the number that NB asks for (`NB_Global.nb_cfg`) against SB's own (`SB_Global.nb_cfg`).

northd calls itself active while it hangs, or tries one impossible commit for ever; in the latter case OVN 23.03 even
notes in `NB_Global.sb_cfg` that it is done. The numbers tell only if somebody raises NB's: the acting controller's host
does, once after each change. It must never be raised by looking alone, since every chassis answers with a write.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque

from ovenbird.controller.declared.nb_watch import NbChange
from ovenbird.controller.service import ControllerService

SETTLE_S = 3.0
"""Changes within this time are asked about once."""
SETTLE_PER_OBJECT_S = 0.002
"""For one question OVN 23.03's northd computes everything three times, and the next change waits for that."""
TIMEOUT_S = 15.0
TIMEOUT_PER_OBJECT_S = 0.002
"""northd computes a great network for a minute and more: 60,000 declared objects have two."""


class NorthdProgress:
    """Follows both numbers, as NB has them."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._requested_revision = 0
        self._timer: asyncio.TimerHandle | None = None
        self._lag: tuple[int, float] | None = None
        """SB's number while it is behind, and since when it has been that."""
        self.nb_cfg: int | None = None
        self._published: deque[tuple[float, int]] = deque()
        """When each recent number was first seen in SB, oldest first."""
        self.due = 0
        """The newest number that SB has had for longer than a chassis may take to confirm it."""

    def on_nb_change(self, change: NbChange) -> None:
        """Take notice of a change of NB."""
        self._follow()
        revision = change.control.revision if change.control is not None else 0
        if revision > self._requested_revision and self._service.leadership.is_leader:
            if self._timer is None:
                settle_s = SETTLE_S + SETTLE_PER_OBJECT_S * len(self._service.store.inventory)
                self._timer = asyncio.get_running_loop().call_later(settle_s, self._bump_nb_cfg)
            self._requested_revision = revision

    def _bump_nb_cfg(self) -> None:
        self._timer = None
        if self._service.leadership.is_leader:
            self._service.realisation.prompt()

    def progress(self) -> tuple[int | None, float | None]:
        """Return SB's number, and for how long northd has owed a greater one without progress; None: it does not."""
        self._follow()
        return self._service.sb.nb_cfg, None if self._lag is None else time.monotonic() - self._lag[1]

    def _follow(self) -> None:
        known = self._service.nb.synced
        row = next(iter(self._service.nb.replica.table("NB_Global").values()), None) if known else None
        self.nb_cfg = row["nb_cfg"] if row is not None else None
        there = self._service.sb.nb_cfg
        self._follow_published(there)
        if self.nb_cfg is None or there is None or there >= self.nb_cfg:
            self._lag = None
        elif self._lag is None or self._lag[0] != there:
            self._lag = (there, time.monotonic())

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
        """How long it may take."""
        return TIMEOUT_S + TIMEOUT_PER_OBJECT_S * len(self._service.store.inventory)
