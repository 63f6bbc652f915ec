"""Schedules a gateway's IP probes on one physical network, and judges the replies (ADR 0055). Pure.

A gateway probes each path on which it serves a router, from that router's address. If it loses its routers while a path
is failing, it keeps probing from the same address. The replies then arrive at the gateway that serves the address,
which relays them. That shows when the outbound direction works again, without a router's traffic at stake.

The rate is constant, so that a target that limits ICMP treats all gateways alike. Times are monotonic.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.gateway_host.loss import BURST, LossWindow
from ovenbird.plan.gateway_host.peers import IpNews
from ovenbird.plan.gateways.health import BY_IPV6

ROUND_S, JITTER_S = 0.5, 0.2
"""Without jitter, one gateway could always be just ahead of another at a rate limiter."""
REPLY_S = 0.6
RELAYED_REPLY_S = 1.8
SILENT_ROUNDS = 5
ANSWERED_ROUNDS, ANSWERED_SHARE = 3, 0.75
PATHS_PER_ROUND = 8
"""Further paths take turns."""
RECOVERED_S = 3.0
"""For this long, the end of a failure is reported to the other gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """What a gateway knows about a path now."""

    targets: tuple[str, ...]
    is_active: bool
    """Whether it serves a router on this path."""
    can_probe: bool
    """False while another check explains any silence, and during a planned move."""


@dataclass(frozen=True, slots=True)
class Probe:
    """An ICMP echo request to send."""

    path: str
    target: str
    number: int
    is_full_size: bool = False


@dataclass(slots=True, eq=False)
class _Round:
    """The probes of one path that were sent together."""

    sent_s: float
    probes: Sequence[Probe]
    is_burst: bool
    """Whether all go to one target, to measure the loss. Otherwise a reply to any of them is enough."""
    answered: set[int] = field(default_factory=set)

    def is_over(self, now_s: float, timeout_s: float) -> bool:
        return len(self.answered) == len(self.probes) or now_s - self.sent_s >= timeout_s


@dataclass(slots=True, eq=False)
class _Path:
    subject: Subject
    target: str
    has_answered: bool = False
    is_silent: bool = False
    pending: deque[_Round] = field(default_factory=deque)
    shares: deque[float] = field(default_factory=lambda: deque(maxlen=SILENT_ROUNDS))
    """The share of each recent round that was answered."""
    window: LossWindow = field(default_factory=LossWindow)
    probed_s: float = -math.inf
    failed_s: float = -math.inf
    """When it was last failing while it was active."""

    def interrupt(self) -> None:
        """Discard the probes whose silence would prove nothing."""
        self.pending.clear()
        self.shares.clear()

    def forget(self) -> None:
        """Start a new measurement."""
        self.interrupt()
        self.is_silent = False
        self.window = LossWindow()
        self.failed_s = -math.inf

    @property
    def has_missed_a_round(self) -> bool:
        return self.is_silent or (bool(self.shares) and self.shares[-1] == 0)

    def result(self, physnet: str, now_s: float) -> IpPath:
        latest = list(self.shares)[-ANSWERED_ROUNDS:]
        return IpPath(
            physnet=physnet,
            target=self.target,
            is_active=self.subject.is_active,
            is_answered=sum(latest) >= ANSWERED_SHARE * ANSWERED_ROUNDS,
            is_silent=self.is_silent,
            has_answered=self.has_answered,
            loss=self.window.loss(now_s),
        )


class IpProber:
    """The paths of one physical network. In each round, call `set_subjects`, `judge` and `due`."""

    def __init__(self, physnet: str, *, sends_full_size: bool = False) -> None:
        self.results: Mapping[str, IpPath] = {}
        self.has_traffic = False
        """Whether other IP packets have arrived since `watches_traffic` began. The caller sets it."""
        self._sends_full_size = sends_full_size
        self._has_full_size_reply = False
        self._peers: Sequence[IpNews] = ()
        self._physnet = physnet
        self._paths: dict[str, _Path] = {}
        self._number = 0

    def set_subjects(self, subjects: Mapping[str, Subject]) -> None:
        """Set the paths. Those with the same targets keep their state."""
        paths = {}
        for name, subject in subjects.items():
            path = self._paths.get(name)
            if path is None or path.subject.targets != subject.targets:
                path = _Path(subject, subject.targets[0])
                self._has_full_size_reply = False
            has_new_role = subject.is_active != path.subject.is_active
            if has_new_role and subject.is_active:
                path.forget()
            elif has_new_role or not subject.can_probe:
                path.interrupt()
            path.subject = subject
            paths[name] = path
        self._paths = paths

    def interrupt(self) -> None:
        """Discard the pending probes, because they or their replies may have been lost in this host."""
        for path in self._paths.values():
            path.interrupt()

    def judge(self, replies: Collection[int], relayed: Collection[int], peers: Sequence[IpNews], now_s: float) -> None:
        """Update `results` with the numbers of the replies that have arrived here, and at other gateways."""
        self._peers = peers
        recovered = {name for peer in peers for name in peer.recovered}
        self._count_rounds(replies, relayed, now_s)
        results = {}
        for name, path in self._paths.items():
            result = path.result(self._physnet, now_s)
            if result.is_active and result.is_failing:
                path.failed_s = now_s
            # A failure that the active gateway had too was not this one's. Its own probes may be unable to show the
            # end, because a router upstream may drop packets from an address that it routes elsewhere.
            if not result.is_active and (name in recovered or not result.is_failing):
                path.forget()
                result = path.result(self._physnet, now_s)
            if result.is_active or result.is_failing or result.has_answered:
                results[name] = result
        self.results = results
        self.has_traffic &= self._has_stopped

    @property
    def _has_stopped(self) -> bool:
        active = [path for path in self._paths.values() if path.subject.is_active and path.has_answered]
        return bool(active) and all(path.has_missed_a_round for path in active)

    @property
    def watches_traffic(self) -> bool:
        """Whether the replies have stopped, and nothing has shown yet that only the targets are the cause."""
        return self._has_stopped and not self.has_traffic

    @property
    def is_blocked(self) -> bool:
        """Whether each network with routers here has a silent path, and a failover would help or cost nothing."""
        active = {name: result for name, result in self.results.items() if result.is_active}
        silent = {name for name, result in active.items() if result.is_silent}
        if not silent or _networks(silent) != _networks(active):
            return False
        return self.watches_traffic or any(silent.intersection(peer.working) for peer in self._peers)

    def news(self, now_s: float) -> IpNews:
        """Return what the other gateways need to know, apart from their relayed replies."""
        results = self.results.items()
        serving = (name for name, result in results if result.is_active and not result.is_failing)
        was_blocked = any(result.is_silent and result.has_answered and not result.is_active for _, result in results)
        return IpNews(
            lossy=tuple(name for name, result in results if result.is_lossy),
            recovered=tuple(name for name in serving if now_s - self._paths[name].failed_s < RECOVERED_S),
            working=tuple(name for name, result in results if result.is_working)[:PATHS_PER_ROUND],
            is_blocked=self.is_blocked or was_blocked,
            has_full_size_reply=self._has_full_size_reply,
        )

    def _count_rounds(self, replies: Collection[int], relayed: Collection[int], now_s: float) -> None:
        limited_s = set()
        complete = []
        for path in self._paths.values():
            arrived = replies if path.subject.is_active else relayed
            for sent in path.pending:
                sent.answered.update(probe.number for probe in sent.probes if probe.number in arrived)
                self._has_full_size_reply |= sent.probes[0].is_full_size and sent.probes[0].number in sent.answered
                if sent.is_burst and 0 < len(sent.answered) < self._expected_replies(sent):
                    limited_s.add(sent.sent_s)
            timeout_s = REPLY_S if path.subject.is_active else RELAYED_REPLY_S
            while path.pending and path.pending[0].is_over(now_s, timeout_s):
                complete.append((path, path.pending.popleft()))
        for path, sent in complete:
            # A rate limiter that has dropped part of the burst may have dropped a single probe for the same reason.
            if sent.answered or sent.sent_s not in limited_s:
                _count(path, sent, self._expected_replies(sent), now_s)

    def _expected_replies(self, sent: _Round) -> int:
        """Count a full-size probe only once some gateway has had a reply to one, because some targets ignore them."""
        is_answerable = self._has_full_size_reply or any(peer.has_full_size_reply for peer in self._peers)
        return sum(is_answerable or not probe.is_full_size for probe in sent.probes)

    def due(self, now_s: float) -> list[Probe]:
        """Return the probes of this round, and record them as sent. Send them in random order."""
        probed = [name for name, result in self.results.items() if result.is_active or result.is_failing]
        probed = [name for name in probed if self._paths[name].subject.can_probe]
        sentinel = self._sentinel(probed, {name for peer in self._peers for name in peer.lossy})
        in_turn = sorted(probed, key=lambda name: (name != sentinel, self._paths[name].probed_s))
        probes = []
        for name in in_turn[:PATHS_PER_ROUND]:
            path = self._paths[name]
            if name == sentinel:
                targets = (path.target,) * BURST
            elif path.has_missed_a_round:
                targets = path.subject.targets
            else:
                targets = (path.target,)
            sent = [Probe(name, target, self._next_number()) for target in targets]
            if name == sentinel and self._sends_full_size:
                sent[0] = replace(sent[0], is_full_size=True)
            path.pending.append(_Round(now_s, sent, is_burst=name == sentinel))
            path.probed_s = now_s
            probes += sent
        return probes

    def _sentinel(self, names: Collection[str], lossy_elsewhere: Collection[str]) -> str | None:
        """Return the path whose loss is measured. One that is lossy on any gateway is preferred, for a comparison."""

        def rank(name: str) -> tuple[bool, bool, str]:
            return not self.results[name].is_lossy, name not in lossy_elsewhere, name

        return min((name for name in names if not self._paths[name].has_missed_a_round), key=rank, default=None)

    def _next_number(self) -> int:
        self._number = (self._number + 1) % (1 << 16)
        return self._number


def _networks(paths: Collection[str]) -> set[str]:
    return {name.removesuffix(BY_IPV6) for name in paths}


def _count(path: _Path, sent: _Round, expected: int, now_s: float) -> None:
    """Record a round. One without any reply is an outage, which says nothing about loss."""
    if not sent.answered:
        path.shares.append(0.0)
        path.is_silent |= len(path.shares) == SILENT_ROUNDS and not any(path.shares)
        return
    path.has_answered = True
    path.is_silent = False
    path.target = next(probe.target for probe in sent.probes if probe.number in sent.answered)
    if sent.is_burst:
        path.window.add(expected, expected - len(sent.answered), now_s)
    path.shares.append(len(sent.answered) / expected if sent.is_burst else 1.0)
