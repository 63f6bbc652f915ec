"""Estimates loss rates over a window, and decides which tunnels to sample. Pure; times are monotonic.

Samples are bursts of full-size probes that end with a small one. A burst counts only if that last probe arrives, so a
stalled process or an outage, which other checks cover, never looks like loss.
"""

import math
from collections import defaultdict, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from ovenbird.model.reports.loss import NO_LOSS, Loss

WINDOW_S = 30
LASTING_S = 5
"""Loss counts once it has occurred in this many different seconds."""
SIGNIFICANT_PERCENT = 2.0
ENDED_AFTER = 12
"""Loss has ended when this many further probes should have been lost, and none was."""
REPORT_EVERY_S = 2.0
BURST = 8
"""Full-size probes per round: for each suspect, and for all other tunnels together."""
MAX_SUSPECTS = 4
SUSPECT_S = 5.0
"""How long after its last loss a tunnel gets its own bursts."""
SILENT_S = 3.0
"""After this long without a burst, a gateway no longer counts as a sender."""


@dataclass(slots=True)
class _Second:
    """The probes of one second."""

    at_s: int
    sent: int = 0
    lost: int = 0


class LossWindow:
    """The recent samples of one path."""

    def __init__(self) -> None:
        self._seconds: deque[_Second] = deque()
        self._reported: Loss | None = None
        self._reported_s = -math.inf

    def add(self, sent: int, lost: int, now_s: float) -> None:
        """Record a sample."""
        if not self._seconds or self._seconds[-1].at_s != int(now_s):
            self._seconds.append(_Second(int(now_s)))
            self._expire(now_s)
        self._seconds[-1].sent += sent
        self._seconds[-1].lost += lost

    def take_back(self) -> None:
        """Forget the latest loss, because that probe was only late."""
        for second in reversed(self._seconds):
            if second.lost:
                second.lost -= 1
                return

    def loss(self, now_s: float) -> Loss | None:
        """Return the rate. It changes rarely, because each change of a host report is a database write."""
        interval_s = REPORT_EVERY_S if self._reported and self._reported.least else 1.0
        if now_s - self._reported_s >= interval_s:
            self._reported_s = now_s
            self._expire(now_s)
            estimate = self._estimate()
            if not (estimate and self._reported and _is_close(estimate, self._reported)):
                self._reported = estimate
        return self._reported

    def _expire(self, now_s: float) -> None:
        while self._seconds and self._seconds[0].at_s < now_s - WINDOW_S:
            self._seconds.popleft()

    def _estimate(self) -> Loss | None:
        seconds = list(self._seconds)
        lossy_indexes = [index for index, second in enumerate(seconds) if second.lost]
        if not lossy_indexes:
            # A gateway that has just started must not look better than one that has measured for longer.
            needed = 1 if self._reported else LASTING_S
            return NO_LOSS if len(seconds) >= needed else None
        sent = sum(second.sent for second in seconds)
        lost = sum(second.lost for second in seconds)
        # The bounds cover the whole window, so that those of two gateways can be compared.
        least = _wilson_percent(lost, sent, -3)
        most = _wilson_percent(lost, sent, 2)
        # A short burst or a slight loss is shown, but must not move routers.
        if len(lossy_indexes) < LASTING_S or least < SIGNIFICANT_PERCENT:
            return Loss(round(100 * lost / sent, 1), 0.0, most)
        clean_seconds = seconds[lossy_indexes[-1] + 1 :]
        sent_since_first_loss = sum(second.sent for second in seconds[lossy_indexes[0] :])
        sent_since_last_loss = sum(second.sent for second in clean_seconds)
        # A repaired path must not stay lossy for the rest of the window.
        expected_losses = sent_since_last_loss * lost / (sent_since_first_loss - sent_since_last_loss)
        if expected_losses >= ENDED_AFTER and len(clean_seconds) >= LASTING_S:
            self._seconds = deque(clean_seconds)
            return NO_LOSS
        return Loss(round(100 * lost / sent_since_first_loss, 1), least, most)


def _wilson_percent(lost: int, sent: int, z: float) -> float:
    """Return a bound of the Wilson score interval, `z` standard deviations away."""
    spread = z * math.sqrt(lost * (sent - lost) / sent + z * z / 4)
    return round(100 * (lost + z * z / 2 + spread) / (sent + z * z), 1)


def _is_close(loss: Loss, reported: Loss) -> bool:
    pairs = (loss.percent, reported.percent), (loss.least, reported.least), (loss.most, reported.most)
    return all(bool(new) == bool(old) and math.isclose(new, old, rel_tol=0.2, abs_tol=1) for new, old in pairs)


class InboundLoss:
    """The loss of the frames that the other gateways send to this one through their uplinks."""

    def __init__(self) -> None:
        self._windows = defaultdict[str, LossWindow](LossWindow)
        self._heard_s: dict[str, float] = {}

    def add(self, peer: str, sent: int, lost: int, now_s: float) -> None:
        """Record a burst whose last frame has arrived."""
        self._windows[peer].add(sent, lost, now_s)
        self._heard_s[peer] = now_s

    def report(self, now_s: float) -> dict[str, Loss]:
        """Return the loss by sender."""
        losses = {}
        for peer, window in self._windows.items():
            loss = window.loss(now_s)
            is_sending = now_s - self._heard_s[peer] < SILENT_S
            # The last frames of a gateway that has died must not vouch for an uplink that has turned lossy since.
            if loss is not None and (is_sending or loss.least):
                losses[peer] = loss
        return losses


class TunnelSampler:
    """Samples a gateway's tunnels at a rate that does not depend on their number."""

    def __init__(self) -> None:
        self._pool = LossWindow()
        self._suspects: dict[str, LossWindow] = {}
        self._lost_s: dict[str, float] = {}
        self._turn = 0

    @property
    def lossy(self) -> tuple[str, ...]:
        """The hosts that have just lost probes. The other gateways sample them too, for comparison."""
        return tuple(sorted(self._lost_s))

    def due(self, peers: Sequence[str], asked: Collection[str], now_s: float) -> dict[str, int]:
        """Return how many full-size probes to send to each host in this round."""
        self._lost_s = {peer: at_s for peer, at_s in self._lost_s.items() if now_s - at_s < SUSPECT_S}
        lasting = (peer for peer, window in self._suspects.items() if (window.loss(now_s) or NO_LOSS).least)
        # In this order, so that new suspects cannot displace a tunnel whose loss is established.
        wanted = [peer for peer in dict.fromkeys((*lasting, *self._lost_s, *sorted(asked))) if peer in peers]
        self._suspects = {peer: self._suspects.get(peer) or LossWindow() for peer in wanted[:MAX_SUSPECTS]}
        others = [peer for peer in peers if peer not in self._suspects]
        self._turn += BURST
        chosen = [others[(self._turn + offset) % len(others)] for offset in range(min(BURST, len(others)))]
        if not chosen:  # there are no other tunnels, so they lose nothing
            self._pool.add(0, 0, now_s)
        return {peer: BURST // len(chosen) for peer in chosen} | dict.fromkeys(self._suspects, BURST)

    def add(self, peer: str, sent: int, returned: int, now_s: float) -> None:
        """Record a burst whose last probe has returned."""
        lost = max(0, sent - returned)
        if lost and (peer in self._suspects or len(self._suspects) < MAX_SUSPECTS):
            self._suspects.setdefault(peer, LossWindow())
            self._lost_s[peer] = now_s
        self._suspects.get(peer, self._pool).add(sent, lost, now_s)

    def report(self, now_s: float) -> tuple[Loss | None, Mapping[str, Loss]]:
        """Return the loss of the tunnels in general, and of those that differ."""
        pool = self._pool.loss(now_s)
        suspects = {peer: window.loss(now_s) for peer, window in self._suspects.items()}
        return pool, {peer: loss for peer, loss in suspects.items() if loss and loss != pool}
