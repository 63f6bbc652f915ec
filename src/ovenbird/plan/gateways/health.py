"""Which gateways are fit to carry a router: what BFD between tunnels cannot see, judged from what agents measured.

A pure function of what was told, of its own last answer and of a time that comes in. Each router is judged by what it
needs (`Need`), not by what others on the same wire lack. Rules, in order of weight: unknown moves nothing; a gateway is
left only for one that lacks less; bad news counts once it has stood long enough, good news only after a hold-down that
grows with every relapse. Must never look at a clock.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import GatewayTimes
from ovenbird.model.facts import Finding, State
from ovenbird.plan.gateways.hold_down import HoldDown

OVN_CONTROLLER = "ovn-controller"
OVS_VSWITCHD = "ovs-vswitchd"
UPLINK = "uplink"
BRIDGE = "bridge"
NEXT_HOP = "next hop of "
BY_IPV6 = " by IPv6"
"""Behind the name of a network: its IPv6 next hop."""
ROUTE = "route via "
FRESH_S = 12.0
"""An agent that gave no sign for this long (two heartbeats and some) tells nothing any more."""

_CUT_OFF = frozenset({UPLINK, BRIDGE, OVS_VSWITCHD})
"""Where one of them is bad, nothing passes."""
_ALWAYS = _CUT_OFF | {OVN_CONTROLLER}


def hop_name(network: str, gateways: Collection[str | None], address: str) -> str:
    """Return what the measurement of a next hop in an ExternalNetwork is called; `gateways`: its own next hops."""
    if address in gateways:
        return f"{NEXT_HOP}{network}{BY_IPV6 if ':' in address else ''}"
    return f"{ROUTE}{address} in {network}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """What is known of one gateway."""

    name: str
    is_fresh: bool
    """Whether its agent was heard of lately; what a silent one told last counts for nothing."""
    physnets: Mapping[str, Mapping[str, Finding]] = field(default_factory=dict)
    """Physical network -> measurement -> what it says. Those of the whole host are in every network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What a router's leg needs of the gateway that carries it, beside the daemons."""

    physnets: frozenset[str]
    """Physical networks with an uplink and a bridge."""
    next_hops: frozenset[str] = frozenset()
    """Measurements of the next hops that lead on from its external network."""
    routes: frozenset[str] = frozenset()
    """Measurements of its static routes' next hops."""

    def __or__(self, other: Requirements) -> Requirements:
        """Return the need of routers that move together."""
        return Requirements(
            physnets=self.physnets | other.physnets,
            next_hops=self.next_hops | other.next_hops,
            routes=self.routes | other.routes,
        )

    @property
    def measured(self) -> frozenset[str]:
        """All measurements that matter."""
        return _ALWAYS | self.next_hops | self.routes

    def weight(self, what: str) -> int:
        """Return how much it matters that a measurement is bad, 0 the most."""
        if what in _CUT_OFF:
            return 0
        if what == OVN_CONTROLLER:
            return 3  # what it has made goes on working
        return 1 if what in self.next_hops else 2


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthPolicy:
    """How long news must stand. Seconds."""

    patience_s: Mapping[str, float] = field(default_factory=lambda: {OVN_CONTROLLER: 2.0})
    """Before this, the host's own agent repairs by itself what it found; others count at once, as agents debounce."""
    next_hop_s: float = 0.2
    """Agents do not lose a next hop that died in the same instant: wait until the others could have told, too."""
    settle_s: float = 1.5
    """When most gateways say the same at once, it is probably not theirs: wait whether all do."""
    hold_down: HoldDown = field(default_factory=lambda: HoldDown.of(GatewayTimes()))


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthStatus:
    """What is thought of one gateway for one need."""

    cause: str = ""
    """Measurement for which it was found unfit; "": it is fit."""
    why: str = ""
    """The cause with its evidence, for people."""
    failing_since_s: Mapping[str, float] = field(default_factory=dict)
    """Bad measurement -> since when it has been told."""
    recovered_since_s: float | None = None
    """While unfit: since when it lacks no more than those that are fit."""
    failures_s: tuple[float, ...] = ()
    """When it was found unfit, lately."""

    @property
    def is_healthy(self) -> bool:
        """Whether it may carry routers."""
        return not self.cause


HealthKey = tuple[str, Requirements]
"""(gateway, what is needed of it)"""
HealthStatuses = Mapping[HealthKey, HealthStatus]
Findings = Mapping[str, Mapping[str, Finding]]
"""Gateway -> measurement that matters -> what it says. Empty for one that is silent."""
_HEALTHY = HealthStatus()


def corroborated(sights: Sequence[Measurements]) -> tuple[Measurements, ...]:
    """Return the sights, with a next hop that has never answered one gateway as bad if it answers another one.

    On its own such silence proves nothing: the next hop may ignore probes. Beside an answer it shows a wrong uplink.
    """
    answered = {
        (physnet, what): sight.name
        for sight in sights
        for physnet, findings in sight.physnets.items()
        for what, finding in findings.items()
        if sight.is_fresh and finding.state is State.OK
    }

    def judged(physnet: str, what: str, finding: Finding) -> Finding:
        if finding.unanswered_probes is None or (physnet, what) not in answered:
            return finding
        return Finding(State.BAD, f"{finding.evidence}, but answers {answered[physnet, what]}", finding.since_s)

    def of(sight: Measurements) -> dict[str, dict[str, Finding]]:
        return {
            net: {what: judged(net, what, one) for what, one in all_.items()} for net, all_ in sight.physnets.items()
        }

    return tuple(replace(sight, physnets=of(sight)) for sight in sights)


def evaluate(
    sights: Sequence[Measurements],
    needs: Iterable[Requirements],
    before: HealthStatuses,
    now_s: float,
    policy: HealthPolicy | None = None,
) -> dict[HealthKey, HealthStatus]:
    """Return the verdicts on gateways, need by need; those that are fit and were all the time are left out.

    `now_s` is any clock that only goes forward.
    """
    policy = policy or HealthPolicy()
    bad = {what for sight in sights for findings in sight.physnets.values() for what in _failing(findings)}
    remembered = {need for _, need in before}
    found: dict[HealthKey, HealthStatus] = {}
    for need in needs:
        if need not in remembered and need.measured.isdisjoint(bad):
            continue
        told = {
            sight.name: _relevant_findings(sight, need) for sight in sights if need.physnets <= sight.physnets.keys()
        }
        judged = _evaluate_all(told, {name: before.get((name, need), _HEALTHY) for name in told}, need, now_s, policy)
        found |= {(name, need): verdict for name, verdict in judged.items() if verdict != _HEALTHY}
    return found


def unhealthy_gateways(verdicts: HealthStatuses) -> dict[Requirements, frozenset[str]]:
    """Return, by need, the gateways that must not carry such routers while another one can."""
    found: dict[Requirements, set[str]] = {}
    for (name, need), verdict in verdicts.items():
        if not verdict.is_healthy:
            found.setdefault(need, set()).add(name)
    return {need: frozenset(names) for need, names in found.items()}


def failed_checks(sight: Measurements, need: Requirements) -> tuple[str, ...]:
    """Return what a gateway lacks of what is needed, the worst first, each with its evidence."""
    told = _relevant_findings(sight, need)
    return tuple(
        f"{what}: {told[what].evidence}" for what in sorted(_failing(told), key=lambda what: _order(need, what))
    )


def is_waiting(verdicts: HealthStatuses, now_s: float, policy: HealthPolicy) -> bool:
    """Whether something bad may not have stood for long enough yet: look again soon."""
    longest_s = 1.0 + max(policy.settle_s, policy.next_hop_s, *policy.patience_s.values())
    return any(
        verdict.is_healthy and any(now_s - seen_s < longest_s for seen_s in verdict.failing_since_s.values())
        for verdict in verdicts.values()
    )


def _relevant_findings(sight: Measurements, need: Requirements) -> dict[str, Finding]:
    """Return the measurements that matter; of the same one on several physical networks, the worst."""
    found: dict[str, Finding] = {}
    for physnet in sorted(need.physnets) if sight.is_fresh else ():
        findings = sight.physnets.get(physnet, {})
        for what in need.measured & findings.keys():
            if what not in found or found[what].state is not State.BAD:
                found[what] = findings[what]
    return found


def _failing(findings: Mapping[str, Finding]) -> list[str]:
    return [what for what, finding in findings.items() if finding.state is State.BAD]


def _order(need: Requirements, what: str) -> tuple[int, str]:
    return (need.weight(what), what)


Score = tuple[int, int, int, int]
"""How many measurements of each weight are bad: of two gateways, the one with the lesser lacks less."""


def _score(need: Requirements, bad: Iterable[str]) -> Score:
    weights = [need.weight(what) for what in bad]
    return (min(1, weights.count(0)), weights.count(1), weights.count(2), weights.count(3))


def _evaluate_all(
    told: Findings, before: Mapping[str, HealthStatus], need: Requirements, now_s: float, policy: HealthPolicy
) -> dict[str, HealthStatus]:
    lacks = {name: _score(need, _failing(findings)) for name, findings in told.items()}
    least = min((lacks[name] for name, verdict in before.items() if verdict.is_healthy), default=(9, 0, 0, 0))
    judged = {}
    for name, verdict in before.items():
        # What all others lack as well holds nobody down.
        noted = _update_timestamps(verdict, told[name], now_s, policy, as_good=lacks[name] <= least)
        judged[name] = _recover(noted, told[name], now_s, policy, is_best=lacks[name] < least)
    return _mark_unhealthy(told, judged, need, now_s, policy)


def _update_timestamps(
    verdict: HealthStatus, findings: Mapping[str, Finding], now_s: float, policy: HealthPolicy, *, as_good: bool
) -> HealthStatus:
    """Note since when what is bad has been bad, and since when one that is unfit is as good as the others."""
    seen = {what: verdict.failing_since_s.get(what, now_s) for what in _failing(findings)}
    falls_s = tuple(at_s for at_s in verdict.failures_s if at_s > now_s - policy.hold_down.memory_s)
    # A measurement that is no longer made (its network is gone) holds nobody down; one that failed does.
    cause = findings.get(verdict.cause, Finding(State.OK))
    good = not verdict.is_healthy and bool(findings) and as_good and cause.state is not State.UNKNOWN
    since_s = (now_s if verdict.recovered_since_s is None else verdict.recovered_since_s) if good else None
    return replace(verdict, failing_since_s=seen, failures_s=falls_s, recovered_since_s=since_s)


def _recover(
    verdict: HealthStatus, findings: Mapping[str, Finding], now_s: float, policy: HealthPolicy, *, is_best: bool
) -> HealthStatus:
    """Let one return that has been good for long enough, or at once if all others are worse."""
    if verdict.is_healthy or not findings:
        return verdict
    known = findings.get(verdict.cause, Finding(State.OK)).state is not State.UNKNOWN
    hold_down_s = policy.hold_down.duration_s(verdict.failures_s, now_s)
    stood = verdict.recovered_since_s is not None and now_s - verdict.recovered_since_s >= hold_down_s
    if stood or (is_best and known and OVN_CONTROLLER not in _failing(findings)):
        return replace(verdict, cause="", why="", recovered_since_s=None)
    return verdict


def _mark_unhealthy(
    told: Findings, judged: Mapping[str, HealthStatus], need: Requirements, now_s: float, policy: HealthPolicy
) -> dict[str, HealthStatus]:
    """Find those unfit whose bad news has stood, as long as one stays that lacks less."""
    found = dict(judged)
    for name in sorted(judged, key=lambda name: min(judged[name].failing_since_s.values(), default=now_s)):
        verdict = judged[name]
        if not verdict.is_healthy:
            continue
        stood = [what for what in verdict.failing_since_s if _has_persisted(what, need, verdict, told, now_s, policy)]
        others = [told[other] for other, its in found.items() if other != name and its.is_healthy and told[other]]
        if cause := next(filter(None, (_reason(need, stood, other) for other in others)), ""):
            why = f"{cause}: {told[name][cause].evidence}"
            falls_s = policy.hold_down.add_failure(verdict.failures_s, now_s)
            found[name] = replace(verdict, cause=cause, why=why, failures_s=falls_s, recovered_since_s=None)
    return found


def _reason(need: Requirements, stood: Sequence[str], other: Mapping[str, Finding]) -> str:
    """Return the worst of what a gateway lacks and another one has; "" if that one is no better place to go to."""
    bad = _failing(other)
    if OVN_CONTROLLER in bad or _score(need, bad) >= _score(need, stood):
        return ""
    better = [what for what in stood if other.get(what, Finding()).state is State.OK]
    return min(better, key=lambda what: _order(need, what), default="")


def _has_persisted(
    what: str, need: Requirements, verdict: HealthStatus, told: Findings, now_s: float, policy: HealthPolicy
) -> bool:
    """Whether one bad measurement is a reason to move: when most say the same, it is waited whether all do."""
    states = [finding.state for findings in told.values() if (finding := findings.get(what)) is not None]
    own_s = policy.next_hop_s if what in need.next_hops else policy.patience_s.get(what, 0.0)
    if what in need.routes:
        own_s = policy.settle_s  # where another route leads there, this one is out by then
    wait_s = max(own_s, policy.settle_s if states.count(State.BAD) > states.count(State.OK) else 0.0)
    return now_s - verdict.failing_since_s[what] >= wait_s
