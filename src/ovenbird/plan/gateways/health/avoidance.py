"""Judges the evidence about the gateways on one path, and decides which of them its routers avoid (ADR 0061). Pure.

1. **The wait.** A finding counts once it has lasted for its `wait_s`, and a shared one once it has settled.
2. **The comparison.** A gateway is avoided only if another one lacks the finding, and has milder faults overall.
3. **The hold-down.** It is used again after it has been no worse than the others for a time that grows with relapses.
4. **The last resort.** If only avoided gateways are better than the one that fails, the best of them is used at once.
5. **Futile moves.** If partial loss follows a router from gateway to gateway, moves for it stop for a while.

A measurement without a result neither blames nor clears a gateway. Times are monotonic.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from ovenbird.model.reports.loss import CLEARLY, Loss
from ovenbird.plan.gateways.health.evidence import Evidence, Finding
from ovenbird.plan.gateways.hysteresis import HoldDown, held_since
from ovenbird.plan.gateways.values import Fault

FOLLOWS_S = 45.0
"""A move has not helped if the next gateway turns lossy within this time."""
FUTILE_MOVES = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Wait:
    """A current finding, and how long it has lasted."""

    finding: Finding
    since_s: float | None = None
    is_confirmed: bool = False
    """Whether it has counted. That remains true for as long as the source reports it."""

    @property
    def is_fault(self) -> bool:
        """Whether it is more than a suspicion."""
        return self.is_confirmed or self.finding.is_certain

    @property
    def due_s(self) -> float:
        """When it will have lasted long enough."""
        return math.inf if self.since_s is None else self.since_s + self.finding.wait_s


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """All that is kept for one gateway on one path."""

    waits: Mapping[str, Wait] = field(default_factory=dict)
    """By the name of the finding."""
    settled_s: Mapping[str, float] = field(default_factory=dict)
    """Finding that the gateways have shared -> when it may count again; infinite while that lasts."""
    reason: Finding | None = None
    """Why it is avoided; None if it is not."""
    recovered_since_s: float | None = None
    """When its hold-down began."""
    failures_s: tuple[float, ...] = ()
    """The recent times at which it became avoided."""

    @property
    def faults(self) -> list[Finding]:
        """What is wrong with it now."""
        return [wait.finding for wait in self.waits.values() if wait.is_fault]

    @property
    def confirmed(self) -> list[Finding]:
        """The current findings that have counted."""
        return [wait.finding for wait in self.waits.values() if wait.is_confirmed]

    def counts_at_s(self, wait: Wait) -> float:
        """Return when a finding counts, if nothing changes."""
        finding = wait.finding
        settled_s = self.settled_s.get(finding.name, -math.inf) if finding.settle_s else -math.inf
        return max(wait.due_s, settled_s) if finding.better else math.inf


@dataclass(frozen=True, slots=True, kw_only=True)
class LossMoves:
    """The moves for partial loss that have quickly followed each other."""

    count: int = 0
    at_s: float = -math.inf
    gateway: str = ""
    """The one that the last move has left."""
    most_percent: float = 0.0
    are_futile: bool = False


@dataclass(frozen=True, kw_only=True, eq=False)
class Record:
    """All that is kept for one path. It is compared by identity, so that ports can share it cheaply."""

    standings: Mapping[str, Standing] = field(default_factory=dict)
    """By gateway. One with nothing to remember is omitted."""
    loss_moves: LossMoves = LossMoves()

    @cached_property
    def reasons(self) -> dict[str, Finding]:
        """Each avoided gateway, and the worst reason."""
        return {
            gateway: max((standing.reason, *standing.confirmed), key=lambda finding: finding.fault)
            for gateway, standing in self.standings.items()
            if standing.reason
        }

    @cached_property
    def names(self) -> frozenset[str]:
        """The findings whose timers are running."""
        return frozenset(
            name
            for standing in self.standings.values()
            for name in (*standing.waits, *standing.settled_s, *([standing.reason.name] if standing.reason else []))
        )

    @cached_property
    def latest_s(self) -> float:
        """When a gateway last became avoided."""
        return max((at_s for standing in self.standings.values() for at_s in standing.failures_s), default=-math.inf)

    @cached_property
    def avoided(self) -> frozenset[str]:
        """The gateways that are not used while another one is available."""
        return frozenset(self.reasons)

    @cached_property
    def faults(self) -> dict[str, Fault]:
        """The worst fault of each gateway that does not forward as it should."""
        worst = {gateway: _severity(standing.faults)[:1] for gateway, standing in self.standings.items()}
        return {gateway: faults[0] for gateway, faults in worst.items() if any(faults)}

    @cached_property
    def due_s(self) -> float:
        """When the next finding will count, if nothing changes."""
        times_s = (
            standing.counts_at_s(wait)
            for standing in self.standings.values()
            for wait in standing.waits.values()
            if not wait.is_confirmed
        )
        return min(times_s, default=math.inf)


NOTHING = Record()
_CLEAN = Standing()


def judge(before: Record, evidence: Evidence, now_s: float, hold_down: HoldDown) -> Record:
    """Return the record after this evidence. It is `NOTHING` if there is nothing to remember."""
    moves = before.loss_moves
    if now_s - moves.at_s >= (hold_down.memory_s if moves.are_futile else FOLLOWS_S):
        moves = LossMoves()

    waited = {
        gateway: _after_waits(before.standings.get(gateway, _CLEAN), gateway, evidence, now_s)
        for gateway in evidence.findings
    }
    has_partial_loss = any(finding.partial_loss for findings in evidence.findings.values() for finding in findings)
    stays_put = moves.are_futile and has_partial_loss  # a failback would be one more move
    standings = {
        gateway: _after_hold_down(gateway, waited, evidence, now_s, hold_down, stays_put=stays_put)
        for gateway in waited
    }

    for gateway in sorted(standings, key=lambda gateway: (_first_finding_s(standings[gateway]), gateway)):
        own = standings[gateway]
        for finding, better in _reasons_to_leave(own, standings, evidence, now_s):
            if finding.partial_loss and gateway != moves.gateway:  # a relapse is for the hold-down to limit
                moves = _after_move(moves, gateway, finding.partial_loss, now_s)
                if moves.gateway != gateway:
                    continue
            standings |= _after_avoiding(gateway, finding, better, standings, now_s, hold_down)
            break

    kept = {gateway: standing for gateway, standing in standings.items() if standing != _CLEAN}
    return Record(standings=kept, loss_moves=moves) if kept or moves.count else NOTHING


def _severity(findings: Iterable[Finding]) -> tuple[Fault, ...]:
    """Return a value that is less for the milder faults. A gateway cannot be cut off more than once."""
    faults = sorted((finding.fault for finding in findings), reverse=True)
    return tuple(faults[max(0, faults.count(Fault.CUT_OFF) - 1) :])


def _first_finding_s(standing: Standing) -> float:
    return min((wait.since_s for wait in standing.waits.values() if wait.since_s is not None), default=math.inf)


def _released(standing: Standing) -> Standing:
    return replace(standing, reason=None, recovered_since_s=None)


def _after_waits(before: Standing, gateway: str, evidence: Evidence, now_s: float) -> Standing:
    """Advance the wait of each current finding."""
    findings = {finding.name: finding for finding in evidence.findings[gateway]}
    standing = replace(before, settled_s=_settled_s(before, findings, now_s))

    # The faults of an avoided gateway last until a result shows their end.
    proven = {name: wait.finding for name, wait in before.waits.items() if wait.is_confirmed}
    proven = {before.reason.name: before.reason} | proven if before.reason else {}
    waits = {
        name: Wait(finding=replace(finding, better=frozenset()), is_confirmed=True)
        for name, finding in proven.items()
        if (gateway, name) in evidence.unknown
    }
    for name, finding in findings.items():
        wait = before.waits.get(name, Wait(finding=finding, is_confirmed=name in proven))
        since_s = held_since(wait.since_s, finding.is_certain or bool(finding.better), now_s)
        wait = replace(wait, finding=finding, since_s=since_s)
        waits[name] = replace(wait, is_confirmed=wait.is_confirmed or standing.counts_at_s(wait) <= now_s)

    standing, reason = replace(standing, waits=waits), before.reason
    if reason is not None and reason.name not in waits:
        reason = max(standing.confirmed, key=lambda finding: finding.fault, default=reason)
    return replace(standing, reason=reason)


def _settled_s(before: Standing, findings: Mapping[str, Finding], now_s: float) -> dict[str, float]:
    """Return the new value of `Standing.settled_s`. It outlasts a finding, which may come and go."""
    settled_s = {
        name: now_s + before.waits[name].finding.settle_s if at_s == math.inf else at_s
        for name, at_s in before.settled_s.items()
        if at_s > now_s
    }
    return settled_s | {name: math.inf for name, finding in findings.items() if finding.is_shared}


def _after_hold_down(
    gateway: str,
    standings: Mapping[str, Standing],
    evidence: Evidence,
    now_s: float,
    hold_down: HoldDown,
    *,
    stays_put: bool,
) -> Standing:
    """Advance a gateway's hold-down, and release it at the end."""
    own = standings[gateway]
    own = replace(own, failures_s=hold_down.recent(own.failures_s, now_s))
    if own.reason is None:
        return own
    if own.reason.needs_trial and own.reason.name not in own.waits:
        return _released(own)

    in_use = {name: standing for name, standing in standings.items() if standing.reason is None}
    # A gateway without a report may be dead. It must not keep one in hold-down that is as good as all that report.
    peers = {name: standing for name, standing in in_use.items() if name not in evidence.silent} or in_use
    is_worse = any(_is_milder(name, peer, own.faults) for name, peer in peers.items())
    since_s = held_since(own.recovered_since_s, not (is_worse or (gateway, own.reason.name) in evidence.unknown), now_s)
    is_over = since_s is not None and now_s - since_s >= hold_down.duration_s(own.failures_s, now_s)
    if is_over and not (stays_put and own.reason.partial_loss):
        return _released(own)
    return replace(own, recovered_since_s=since_s)


def _is_milder(gateway: str, standing: Standing, than: list[Finding]) -> bool:
    """Whether a gateway's faults are milder than these. Where their source has found it better, that holds."""
    compared = {finding.name for finding in than if gateway in finding.better}
    return _severity(finding for finding in standing.faults if finding.name not in compared) < _severity(than)


def _after_avoiding(
    gateway: str,
    finding: Finding,
    better: list[str],
    standings: Mapping[str, Standing],
    now_s: float,
    hold_down: HoldDown,
) -> dict[str, Standing]:
    """Return the standings that change: this gateway's, and that of the last resort if one is needed."""
    own = standings[gateway]
    failures_s = own.failures_s if finding.needs_trial else hold_down.add_failure(own.failures_s, now_s)
    changed = {gateway: replace(own, reason=finding, failures_s=failures_s)}
    if all(standings[other].reason for other in better):
        last_resort = min(better, key=lambda other: _severity(standings[other].faults))
        changed[last_resort] = _released(standings[last_resort])
    return changed


def _reasons_to_leave(
    own: Standing, standings: Mapping[str, Standing], evidence: Evidence, now_s: float
) -> Iterator[tuple[Finding, list[str]]]:
    """Yield the findings for which a gateway must now be avoided, the worst first, each with the better gateways."""
    if own.reason is not None:
        return
    lasting = [
        wait.finding for wait in own.waits.values() if wait.is_confirmed or (wait.is_fault and wait.due_s <= now_s)
    ]
    counting = [wait.finding for wait in own.waits.values() if own.counts_at_s(wait) <= now_s]
    for finding in sorted(counting, key=lambda finding: (-finding.fault, finding.name)):
        candidates = sorted(finding.better.intersection(standings) - evidence.unable)
        if better := [other for other in candidates if _is_milder(other, standings[other], lasting)]:
            yield finding, better


def _after_move(before: LossMoves, gateway: str, loss: Loss, now_s: float) -> LossMoves:
    """Count a move away from a gateway, unless it would be futile."""
    # The estimate from a few probes can double by chance, so its lower bound must have risen too.
    has_doubled = loss.percent >= CLEARLY * before.most_percent and loss.least > before.most_percent
    if before.count >= FUTILE_MOVES and not has_doubled:
        return replace(before, are_futile=True)
    most_percent = max(before.most_percent, loss.percent)
    return replace(before, count=before.count + 1, at_s=now_s, gateway=gateway, most_percent=most_percent)
