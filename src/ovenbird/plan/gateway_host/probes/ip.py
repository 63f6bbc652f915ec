"""Schedules a gateway's IP probes on one physical network, and judges the replies (ADR 0055). Pure.

A gateway probes each path on which it serves a router, once in a round. After a missed round it tries its other
routers' addresses and the other targets too, and watches whether any other IP packet arrives.

While another gateway gets replies on the same path, an overdue reply starts extra rounds. They show a silence sooner,
but that result stands only as long as the other gateway's replies continue. Times are monotonic.
"""

import math
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.gateway_host.probes.messages import IpNews
from ovenbird.plan.gateways.health.trials import TRIAL_S
from ovenbird.plan.gateways.requirements import BY_IPV6

ROUND_S, JITTER_S = 0.5, 0.2
"""Without jitter, one gateway could always be just ahead of another at a rate limiter."""
REPLY_S = 0.6
EXTRA_ROUND_S = 0.06
SILENT_ROUNDS, ANSWERED_ROUNDS = 5, 3
MAX_SOURCES = 4
"""Only the latest arrivals are probed."""
PATHS_PER_ROUND = 8
"""Further paths take turns."""
TRAFFIC_S = 3.0
"""For this long, another packet explains a silence. Retransmissions keep arriving for a while after a real failure."""
RECOVERED_S = 3.0
"""For this long, the end of a failure is reported to the other gateways."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """What a gateway knows about a path now."""

    targets: tuple[str, ...]
    sources: tuple[str, ...]
    """Addresses of all routers that it serves there, the latest arrival first."""
    can_probe: bool
    """False while another check explains any silence, and during a planned move."""
    has_traffic: bool = False
    """Whether other IP packets have arrived in this network since the last round. Only watched paths need it."""
    answers_host: bool | None = None
    """Whether a target answers the host's own pings now. Only a BGP neighbor is asked, and only while it is watched."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """An ICMP echo request to send."""

    path: str
    source: str
    target: str
    number: int


@dataclass(slots=True, eq=False)
class _Round:
    """The probes of one path that were sent together. A reply to any of them is enough."""

    sent_s: float
    probes: Sequence[Probe]
    is_extra: bool
    answered: set[int] = field(default_factory=set)
    is_prompt: bool = False
    """Whether it was answered before an extra round could follow it."""


@dataclass(slots=True, eq=False)
class _Path:
    subject: Subject
    target: str
    source: str = ""
    source_count: int = 0
    has_answered: bool = False
    is_silent: bool = False
    is_provisional: bool = False
    """Whether the silence rests on extra rounds."""
    is_blocked: bool = False
    works_elsewhere: bool = False
    is_prompt: bool = False
    """Whether the replies come so soon and so reliably that a missing one can be noticed early."""
    is_overdue: bool = False
    pending: deque[_Round] = field(default_factory=deque)
    outcomes: deque[bool] = field(default_factory=lambda: deque(maxlen=SILENT_ROUNDS))
    """Whether each recent round was answered, without the extra rounds that were not."""
    misses: int = 0
    """The rounds since the last reply, including extra ones."""
    rounds: int = 0
    probed_s: float = -math.inf
    has_failed: bool = False
    """Whether it has been silent since it last worked, also with a router that has been away for a trial."""
    failed_s: float = -math.inf
    traffic_s: float = -math.inf
    """When another packet last arrived since the last reply."""

    @property
    def is_active(self) -> bool:
        return bool(self.subject.sources)

    @property
    def is_answered(self) -> bool:
        return list(self.outcomes)[-ANSWERED_ROUNDS:] == [True] * ANSWERED_ROUNDS

    @property
    def has_missed_a_round(self) -> bool:
        return self.is_silent or self.is_overdue or (bool(self.outcomes) and not self.outcomes[-1])

    @property
    def awaits_reply(self) -> bool:
        """Whether its state may change before the next regular round."""
        is_unanswered = bool(self.pending) and not self.pending[-1].answered
        return self.is_provisional or (is_unanswered and not self.is_silent)

    def interrupt(self) -> None:
        """Discard the probes whose silence would prove nothing."""
        self.pending.clear()
        self.outcomes.clear()
        self.misses, self.is_overdue = 0, False

    def forget(self) -> None:
        """Start a new measurement."""
        self.interrupt()
        self.is_silent = self.is_provisional = self.is_blocked = self.is_prompt = False

    def note_replies(self, numbers: Collection[int]) -> None:
        for sent in self.pending:
            sent.answered.update(probe.number for probe in sent.probes if probe.number in numbers)

    def count(self, sent: _Round) -> None:
        """Record a round that is over."""
        if sent.answered or not sent.is_extra:
            self.outcomes.append(bool(sent.answered))
        self.misses = 0 if sent.answered else self.misses + 1
        if answered := next((probe for probe in sent.probes if probe.number in sent.answered), None):
            self.source = (
                answered.source if answered.source in self.subject.sources else self.source
            )  # it may have left
            self.target = answered.target
            self.has_answered, self.traffic_s = True, -math.inf
            self.is_prompt = sent.is_prompt and self.is_answered
            self.is_silent = self.is_provisional = self.is_overdue = False
        elif len(self.outcomes) == SILENT_ROUNDS and not any(self.outcomes):
            self.is_silent, self.is_provisional = True, False
        elif self.misses >= SILENT_ROUNDS and not self.is_silent:
            self.is_silent = self.is_provisional = True

    def compare(self, *, works_elsewhere: bool) -> None:
        """Record whether another gateway gets replies. If not, only the regular rounds count."""
        self.works_elsewhere = works_elsewhere
        if self.is_provisional and self.is_active and not works_elsewhere:
            self.is_silent = self.is_provisional = False
        self.is_overdue &= works_elsewhere and not self.is_silent

    def update_times(self, now_s: float) -> None:
        """Record when it last failed, and when other packets last arrived."""
        if self.is_active:
            self.has_failed = self.is_silent or (self.has_failed and not self.is_answered)
            self.failed_s = now_s if self.has_failed else self.failed_s
        elif now_s - self.failed_s >= TRIAL_S:
            self.has_failed = False
        self.traffic_s = now_s if self.subject.has_traffic else self.traffic_s

    def next_pairs(self) -> list[tuple[str, str]]:
        """Return the source and the target of each probe of the next round, the preferred one first."""
        sources, targets = self.subject.sources[:MAX_SOURCES], self.subject.targets
        self.rounds += 1
        if not self.has_missed_a_round:
            # The latest arrival may be the router of a trial, for which only its own replies count.
            return [(source, self.target) for source in dict.fromkeys((sources[0], self.source))]
        count = max(len(sources), len(targets))
        return [(sources[at % len(sources)], targets[(at + self.rounds) % len(targets)]) for at in range(count)]

    def result(self, physnet: str) -> IpPath:
        return IpPath(
            physnet=physnet,
            target=self.target,
            source=self.source,
            source_count=self.source_count,
            is_active=self.is_active,
            is_answered=self.is_answered,
            is_silent=self.is_silent,
            is_blocked=self.is_blocked,
            has_answered=self.has_answered,
        )


class IpProber:
    """The paths of one physical network. In each round, call `set_subjects`, `judge` and `due`.

    Between two rounds, call `needs_extra_round` every `EXTRA_ROUND_S` while `awaits_replies` is true.
    """

    def __init__(self, physnet: str) -> None:
        self.results: Mapping[str, IpPath] = {}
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
            # A router that arrives needs a result of its own: the address of the others may be blocked.
            if set(subject.sources) - set(path.subject.sources) and (path.is_silent or not path.is_active):
                if path.is_active:
                    path.has_failed, path.failed_s = False, -math.inf
                path.forget()
            elif not (subject.sources and subject.can_probe):
                path.interrupt()
            if subject.sources:
                path.source = path.source if path.source in subject.sources else subject.sources[0]
                # A router that leaves for a trial must not make the silence of the others weaker evidence.
                probed_count = min(len(subject.sources), MAX_SOURCES)
                path.source_count = max(probed_count, path.source_count if path.is_silent else 0)
            path.subject = subject
            paths[name] = path
        self._paths = paths

    def interrupt(self) -> None:
        """Discard the pending probes, because they or their replies may have been lost in this host."""
        for path in self._paths.values():
            path.interrupt()

    def judge(self, replies: Collection[int], peers: Sequence[IpNews], now_s: float) -> None:
        """Update `results` with the numbers of the replies that have arrived."""
        working_elsewhere = {name for peer in peers for name in peer.working}
        for name, path in self._paths.items():
            path.note_replies(replies)
            while path.pending and (path.pending[0].answered or now_s - path.pending[0].sent_s >= REPLY_S):
                path.count(path.pending.popleft())
            path.compare(works_elsewhere=name in working_elsewhere)
            path.update_times(now_s)

        active = [path for path in self._paths.values() if path.is_active]
        # If all targets stop together while traffic arrives in one network, the others are merely idle.
        with_traffic = [path for path in active if now_s - path.traffic_s < TRAFFIC_S]
        are_targets_silent = bool(with_traffic) and all(path.has_missed_a_round for path in active)
        for path in active:
            path.has_answered |= bool(path.subject.answers_host)
            is_explained = are_targets_silent or path in with_traffic or path.subject.answers_host is False
            path.is_blocked = path.is_silent and not is_explained

        # A failure that the next gateway had too was not this one's.
        for name in {name for peer in peers for name in peer.recovered} & self._paths.keys():
            if not self._paths[name].is_active:
                self._paths[name].forget()
        known = ((name, path) for name, path in self._paths.items())
        self.results = {
            name: path.result(self._physnet)
            for name, path in known
            if path.is_active or path.is_silent or path.has_answered
        }

    @property
    def awaits_replies(self) -> bool:
        """Whether a reply, or its absence, should be noticed before the next regular round."""
        return any(path.is_active and path.awaits_reply for path in self._paths.values())

    def needs_extra_round(self, replies: Collection[int], now_s: float) -> bool:
        """Record the replies that have arrived, and return whether there is anything to judge or to repeat.

        Another gateway may rely on this one's replies, so a missed round is judged at once, even if none is repeated.
        """
        active = [path for path in self._paths.values() if path.is_active]
        for path in active:
            path.note_replies(replies)
            if path.pending and path.pending[-1].answered:
                path.pending[-1].is_prompt |= now_s - path.pending[-1].sent_s < 2 * EXTRA_ROUND_S
            # While other packets arrive, the controller waits much longer anyway.
            may_repeat = path.works_elsewhere and path.is_prompt and path.traffic_s == -math.inf
            path.is_overdue = may_repeat and path.awaits_reply and not path.is_silent
        has_expired = any(path.pending and now_s - path.pending[0].sent_s >= REPLY_S for path in active)
        return has_expired or any(path.is_overdue or path.is_provisional for path in active)

    @property
    def watched(self) -> frozenset[str]:
        """The paths whose replies have stopped. The caller looks for other evidence about them."""
        return frozenset(name for name, path in self._paths.items() if path.is_active and path.has_missed_a_round)

    @property
    def is_blocked(self) -> bool:
        """Whether no network with routers here passes IP packets, so that a failover helps or costs nothing."""
        active = {name: result for name, result in self.results.items() if result.is_active}
        working_elsewhere = {name for name, path in self._paths.items() if path.works_elsewhere}
        # This failover copies no connections, so neither a pause in the traffic nor an early result is enough for it.
        is_idle = {name: path.traffic_s == -math.inf and not path.is_provisional for name, path in self._paths.items()}
        blocked = [name for name, result in active.items() if result.is_blocked and is_idle.get(name)]
        is_proven = any(active[name].has_answered or name in working_elsewhere for name in blocked)
        has_alternative = blocked == list(active) or not working_elsewhere.isdisjoint(blocked)
        return is_proven and has_alternative and _networks(blocked) == _networks(active)

    def news(self, now_s: float) -> IpNews:
        """Return what the other gateways need to know."""
        results = self.results.items()
        working = [name for name, result in results if result.is_working]
        was_blocked = any(result.is_blocked and result.has_answered and not result.is_active for _, result in results)
        return IpNews(
            recovered=tuple(name for name in working if now_s - self._paths[name].failed_s < RECOVERED_S),
            working=tuple(working[:PATHS_PER_ROUND]),
            is_blocked=self.is_blocked or was_blocked,
        )

    def due(self, now_s: float, *, is_extra: bool = False) -> list[Probe]:
        """Return the probes of this round, and record them as sent."""
        wanted = ((name, path) for name, path in self._paths.items() if path.is_overdue or not is_extra)
        probed = [name for name, path in wanted if path.is_active and path.subject.can_probe]
        probes = []
        for name in sorted(probed, key=lambda name: self._paths[name].probed_s)[:PATHS_PER_ROUND]:
            path = self._paths[name]
            sent = [
                Probe(path=name, source=source, target=target, number=self._next_number())
                for source, target in path.next_pairs()
            ]
            path.pending.append(_Round(now_s, sent, is_extra))
            path.probed_s = now_s
            probes += sent
        return probes

    def _next_number(self) -> int:
        self._number = (self._number + 1) % (1 << 16)
        return self._number


def latest_sources(before: Sequence[str], served: Sequence[str], *, has_yielded: bool = False) -> tuple[str, ...]:
    """Return the served addresses with the new ones first. `before` is the previous result.

    A gateway that has yielded briefly claims other routers while its sessions go down. They would start a new
    measurement, which ends the yield.
    """
    known, remaining = set(before), set(served)
    new = () if has_yielded else (address for address in served if address not in known)
    return (*new, *(one for one in before if one in remaining))


def _networks(paths: Collection[str]) -> set[str]:
    return {name.removesuffix(BY_IPV6) for name in paths}
