"""Evaluates gateway health from the agents' checks, which cover failures that tunnel BFD cannot detect.

The result is a pure function of the measurements, the previous result and the given time. Each router is evaluated
against its own `Requirements`, not against those of other routers on the same network. The rules, by precedence:

1. Unknown state moves nothing.
2. A router leaves a gateway only for one with fewer or less severe failures.
3. A failure counts once it has persisted. A recovery counts after a hold-down that grows with every relapse.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import GatewaySettings
from ovenbird.model.reports.facts import CheckResult, GatewayHealthReport, State
from ovenbird.plan.gateways.hysteresis import HoldDown

OVN_CONTROLLER = "ovn-controller"
OVS_VSWITCHD = "ovs-vswitchd"
UPLINK = "uplink"
BRIDGE = "bridge"
FLOWS = "flows"
TUNNELS = "tunnels"
IP_PROBES = "IP forwarding"
NEXT_HOP = "next hop of "
BY_IPV6 = " by IPv6"
"""The suffix after a network's name for its IPv6 next hop."""
ROUTE = "route via "

_CUT_OFF = frozenset({UPLINK, BRIDGE, FLOWS, OVS_VSWITCHD})
"""If one of these checks fails, no traffic passes."""
_ALWAYS = _CUT_OFF | {OVN_CONTROLLER}


def hop_name(network: str, gateways: Collection[str | None], address: str) -> str:
    """Return the measurement name of a next hop in an ExternalNetwork. `gateways` are the network's own next hops."""
    if address in gateways:
        return f"{NEXT_HOP}{network}{BY_IPV6 if ':' in address else ''}"
    return f"{ROUTE}{address} in {network}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """The health check results of one gateway."""

    name: str
    is_fresh: bool
    """Whether its agent has a recent heartbeat. Otherwise the results are ignored."""
    physnets: Mapping[str, Mapping[str, CheckResult]] = field(default_factory=dict)
    """Physical network -> measurement -> result. Host-wide measurements appear under every network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What a gateway port requires of its active gateway, in addition to working daemons."""

    physnets: frozenset[str]
    """The physical networks that need a working uplink and bridge."""
    next_hops: frozenset[str] = frozenset()
    """The measurements of the default next hops in its external network."""
    routes: frozenset[str] = frozenset()
    """The measurements of its static routes' next hops."""

    def __or__(self, other: Requirements) -> Requirements:
        """Return the combined requirements of routers that move together."""
        return Requirements(
            physnets=self.physnets | other.physnets,
            next_hops=self.next_hops | other.next_hops,
            routes=self.routes | other.routes,
        )

    @property
    def measured(self) -> frozenset[str]:
        """All relevant measurements."""
        return _ALWAYS | self.next_hops | self.routes

    def weight(self, what: str) -> int:
        """Return the severity of a failed measurement; 0 is the most severe."""
        if what in _CUT_OFF:
            return 0
        if what == OVN_CONTROLLER:
            return 3  # its installed flows keep working
        return 1 if what in self.next_hops else 2


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthPolicy:
    """How long a change in health must persist before it counts, in seconds."""

    grace_s: Mapping[str, float] = field(default_factory=lambda: {OVN_CONTROLLER: 2.0})
    """Time for the local agent to repair a failure. Other checks count immediately, because agents debounce them."""
    next_hop_s: float = 0.2
    """Gateways notice a dead next hop at slightly different times, so wait until all could have reported it."""
    settle_s: float = 1.5
    """If most gateways report the same failure, the cause is probably external, so wait to see whether all do.

    It is also longer than the second by which gateways differ in noticing that a next hop is back.
    """
    hold_down: HoldDown = field(default_factory=lambda: HoldDown.of(GatewaySettings()))


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthStatus:
    """The health of one gateway for one set of requirements."""

    cause: str = ""
    """The measurement that made it unhealthy; "" if it is healthy."""
    why: str = ""
    """The cause and its evidence, as text for users."""
    failing_since_s: Mapping[str, float] = field(default_factory=dict)
    """Failing measurement -> when it was first reported."""
    shared_until_s: Mapping[str, float] = field(default_factory=dict)
    """Next hop that all gateways lost -> when another gateway first reached it again; infinite until then."""
    recovered_since_s: float | None = None
    """While it is unhealthy: since when it has been no worse than the healthy gateways."""
    failures_s: tuple[float, ...] = ()
    """The recent times at which it became unhealthy."""

    @property
    def is_healthy(self) -> bool:
        """Whether routers may be active on it."""
        return not self.cause

    @property
    def is_unverified(self) -> bool:
        """Whether the check that it has failed has no result now, as after a restart of its agent."""
        return bool(self.cause) and self.recovered_since_s is None and not self.failing_since_s


HealthKey = tuple[str, Requirements]
"""(gateway, requirements)"""
HealthStatuses = Mapping[HealthKey, HealthStatus]
Findings = Mapping[str, Mapping[str, CheckResult]]
"""Gateway -> relevant measurement -> result. Empty for a gateway without a recent heartbeat."""
_HEALTHY = HealthStatus()


def corroborated(gateways: Sequence[Measurements]) -> tuple[Measurements, ...]:
    """Mark a next hop that has never answered a gateway as failed there, if it answers another gateway.

    Alone, the missing reply proves nothing, because the next hop may ignore probes. If another gateway gets replies, it
    shows a miswired uplink.
    """
    answered = {
        (physnet, what): gateway.name
        for gateway in gateways
        for physnet, findings in gateway.physnets.items()
        for what, finding in findings.items()
        if gateway.is_fresh and finding.state is State.OK
    }

    def judged(physnet: str, what: str, finding: CheckResult) -> CheckResult:
        if finding.unanswered_probes is None or (physnet, what) not in answered:
            return finding
        return replace(finding, state=State.BAD, evidence=f"{finding.evidence}, but answers {answered[physnet, what]}")

    corrected = []
    for gateway in gateways:
        physnets = {}
        for physnet, findings in gateway.physnets.items():
            physnets[physnet] = {what: judged(physnet, what, finding) for what, finding in findings.items()}
        corrected.append(replace(gateway, physnets=physnets))
    return tuple(corrected)


def evaluate(
    gateways: Sequence[Measurements],
    needs: Iterable[Requirements],
    before: HealthStatuses,
    now_s: float,
    policy: HealthPolicy | None = None,
) -> dict[HealthKey, HealthStatus]:
    """Return each gateway's status for each set of requirements, omitting gateways without recent failures.

    `now_s` is from any monotonic clock.
    """
    policy = policy or HealthPolicy()
    bad = {what for gateway in gateways for findings in gateway.physnets.values() for what in _failing(findings)}
    remembered = {need for _, need in before}
    statuses: dict[HealthKey, HealthStatus] = {}
    for need in needs:
        if need not in remembered and need.measured.isdisjoint(bad):
            continue
        reported = {
            gateway.name: _relevant_findings(gateway, need)
            for gateway in gateways
            if need.physnets <= gateway.physnets.keys()
        }
        evaluated = _evaluate_all(
            reported, {name: before.get((name, need), _HEALTHY) for name in reported}, need, now_s, policy
        )
        statuses |= {(name, need): status for name, status in evaluated.items() if status != _HEALTHY}
    return statuses


def unhealthy_gateways(statuses: HealthStatuses) -> dict[Requirements, frozenset[str]]:
    """Return, for each set of requirements, the gateways to avoid while another one is available."""
    by_need: dict[Requirements, set[str]] = {}
    for (name, need), status in statuses.items():
        if not status.is_healthy:
            by_need.setdefault(need, set()).add(name)
    return {need: frozenset(names) for need, names in by_need.items()}


def failed_checks(gateway: Measurements, need: Requirements) -> tuple[str, ...]:
    """Return a gateway's failed checks for these requirements, most severe first, each with its evidence."""
    reported = _relevant_findings(gateway, need)
    return tuple(
        f"{what}: {reported[what].evidence}" for what in sorted(_failing(reported), key=lambda what: _order(need, what))
    )


def severity(gateway: Measurements, need: Requirements) -> Score:
    """Return how badly a gateway fails these requirements now."""
    return _score(need, _failing(_relevant_findings(gateway, need)))


def is_impaired(report: GatewayHealthReport) -> bool:
    """Return whether a gateway has any evidence that it does not forward."""
    for findings in report.by_physnet().values():
        for what, finding in findings.items():
            if what != OVN_CONTROLLER and (finding.state is State.BAD or finding.unanswered_probes is not None):
                return True
    return any(path.is_blocked and path.has_answered for path in report.ip_paths.values())


def is_connected(findings: Mapping[str, CheckResult]) -> bool | None:
    """Return whether a physical network has a carrier, and not only dead next hops; None if that is in doubt."""
    link = findings.get(UPLINK, CheckResult()).state
    hops = [finding for what, finding in findings.items() if what.startswith((NEXT_HOP, ROUTE))]
    known = [hop for hop in hops if hop.state is not State.UNKNOWN]
    if link is State.BAD or (known and all(hop.state is State.BAD for hop in known)):
        return False
    reaches_a_hop = not known or any(_state(hop) is State.OK for hop in known)
    return True if link is State.OK and reaches_a_hop else None


def _state(finding: CheckResult) -> State:
    """Return the state for a comparison. A gateway waits longer before it reports a failure that others share."""
    return State.BAD if finding.missed_probes else finding.state


def is_waiting(statuses: HealthStatuses, now_s: float, policy: HealthPolicy) -> bool:
    """Return whether a recent failure may not have persisted long enough yet, so that a recheck is due soon."""
    longest_s = 1.0 + max(policy.settle_s, policy.next_hop_s, *policy.grace_s.values())
    return any(
        0 <= now_s - seen_s < longest_s
        for status in statuses.values()
        if status.is_healthy
        for seen_s in (*status.failing_since_s.values(), *status.shared_until_s.values())
    )


def _relevant_findings(gateway: Measurements, need: Requirements) -> dict[str, CheckResult]:
    """Return the relevant results. If a measurement exists on several physical networks, return the worst."""
    if not gateway.is_fresh:
        return {}
    worst: dict[str, CheckResult] = {}
    for physnet in sorted(need.physnets):
        findings = gateway.physnets.get(physnet, {})
        for what in need.measured & findings.keys():
            if what not in worst or worst[what].state is not State.BAD:
                worst[what] = findings[what]
    return worst


def _failing(findings: Mapping[str, CheckResult]) -> list[str]:
    return [what for what, finding in findings.items() if finding.state is State.BAD]


def _order(need: Requirements, what: str) -> tuple[int, str]:
    return (need.weight(what), what)


Score = tuple[int, int, int, int]
"""The number of failed measurements of each severity. The gateway with the lower score is better."""


def _score(need: Requirements, bad: Iterable[str]) -> Score:
    weights = [need.weight(what) for what in bad]
    return (min(1, weights.count(0)), weights.count(1), weights.count(2), weights.count(3))


def _evaluate_all(
    reported: Findings, before: Mapping[str, HealthStatus], need: Requirements, now_s: float, policy: HealthPolicy
) -> dict[str, HealthStatus]:
    scores = {name: _score(need, _failing(findings)) for name, findings in reported.items()}
    healthy = [name for name, status in before.items() if status.is_healthy]
    # A gateway without a report may be dead. It must not keep one in hold-down that is better than all that report.
    compared = [name for name in healthy if reported[name]] or healthy
    least = min((scores[name] for name in compared), default=(9, 0, 0, 0))
    evaluated = {}
    for name, status in before.items():
        # A failure that all other gateways share does not keep a gateway in hold-down.
        noted = _update_timestamps(status, reported[name], now_s, policy, is_no_worse=scores[name] <= least)
        noted = replace(noted, shared_until_s=_shared_until_s(noted, reported, need, now_s))
        evaluated[name] = _recover(noted, reported[name], now_s, policy, is_best=scores[name] < least)
    return _mark_unhealthy(reported, evaluated, need, now_s, policy)


def _update_timestamps(
    status: HealthStatus, findings: Mapping[str, CheckResult], now_s: float, policy: HealthPolicy, *, is_no_worse: bool
) -> HealthStatus:
    """Record since when each check has failed, and since when an unhealthy gateway has been as good as the others."""
    seen = {what: status.failing_since_s.get(what, now_s) for what in _failing(findings)}
    failures_s = tuple(at_s for at_s in status.failures_s if at_s > now_s - policy.hold_down.memory_s)
    recovering = not status.is_healthy and is_no_worse and _has_result(findings, status.cause)
    since_s = None
    if recovering:
        since_s = now_s if status.recovered_since_s is None else status.recovered_since_s
    return replace(status, failing_since_s=seen, failures_s=failures_s, recovered_since_s=since_s)


def _has_result(findings: Mapping[str, CheckResult], what: str) -> bool:
    """Return whether a gateway's report tells how a check stands now."""
    if what in findings:
        return findings[what].state is not State.UNKNOWN
    # A next hop is omitted when its network was deleted. An agent that omits the uplink has only just started.
    return bool(findings) and what != UPLINK


def _shared_until_s(status: HealthStatus, reported: Findings, need: Requirements, now_s: float) -> dict[str, float]:
    """Return the new value of `HealthStatus.shared_until_s`."""
    until_s = {}
    connected = [findings for findings in reported.values() if _CUT_OFF.isdisjoint(_failing(findings))]
    for what in status.failing_since_s.keys() & (need.next_hops | need.routes):
        states = [_state(findings[what]) for findings in connected if what in findings]
        if State.OK not in states and states.count(State.BAD) > 1:
            until_s[what] = math.inf
        elif what in status.shared_until_s:
            until_s[what] = min(status.shared_until_s[what], now_s if State.OK in states else math.inf)
    return until_s


def _recover(
    status: HealthStatus, findings: Mapping[str, CheckResult], now_s: float, policy: HealthPolicy, *, is_best: bool
) -> HealthStatus:
    """Mark a gateway healthy after its hold-down, or immediately if all others are worse."""
    if status.is_healthy or not _has_result(findings, status.cause):
        return status
    hold_down_s = policy.hold_down.duration_s(status.failures_s, now_s)
    persistent = status.recovered_since_s is not None and now_s - status.recovered_since_s >= hold_down_s
    if persistent or (is_best and OVN_CONTROLLER not in _failing(findings)):
        return replace(status, cause="", why="", recovered_since_s=None)
    return status


def _mark_unhealthy(
    reported: Findings, evaluated: Mapping[str, HealthStatus], need: Requirements, now_s: float, policy: HealthPolicy
) -> dict[str, HealthStatus]:
    """Mark gateways with persistent failures unhealthy, provided that a better gateway remains."""
    statuses = dict(evaluated)
    for name in sorted(evaluated, key=lambda name: min(evaluated[name].failing_since_s.values(), default=now_s)):
        status = evaluated[name]
        if not status.is_healthy:
            continue
        persistent = [
            what for what in status.failing_since_s if _has_persisted(what, need, status, reported, now_s, policy)
        ]
        others = [reported[other] for other in statuses if other != name and statuses[other].is_healthy]
        if cause := next(filter(None, (_reason(need, persistent, other) for other in others if other)), ""):
            why = f"{cause}: {reported[name][cause].evidence}"
            failures_s = policy.hold_down.add_failure(status.failures_s, now_s)
            statuses[name] = replace(status, cause=cause, why=why, failures_s=failures_s, recovered_since_s=None)
    return statuses


def _reason(need: Requirements, persistent: Sequence[str], other: Mapping[str, CheckResult]) -> str:
    """Return the worst failed check that passes on another gateway, or "" if that gateway is no better."""
    bad = _failing(other)
    if OVN_CONTROLLER in bad or _score(need, bad) >= _score(need, persistent):
        return ""
    better = [what for what in persistent if _state(other.get(what, _absent(what))) is State.OK]
    return min(better, key=lambda what: _order(need, what), default="")


def _absent(what: str) -> CheckResult:
    return CheckResult(State.OK if what == FLOWS else State.UNKNOWN)  # earlier versions do not report it here


def _has_persisted(
    what: str, need: Requirements, status: HealthStatus, reported: Findings, now_s: float, policy: HealthPolicy
) -> bool:
    """Return whether a failure has lasted long enough for a move. The wait is longer if most gateways report it."""
    findings = [results[what] for results in reported.values() if what in results]
    states = [finding.state for finding in findings]
    wait_s = policy.next_hop_s if what in need.next_hops else policy.grace_s.get(what, 0.0)
    is_slow = (
        what in need.routes  # by then, the route is withdrawn if an alternative exists
        or states.count(State.BAD) > states.count(State.OK)
        or any(finding.unanswered_probes for finding in findings)  # it may have come up between two slow probes
    )
    if 0 <= now_s - status.shared_until_s.get(what, math.inf) < policy.settle_s:
        return False
    return now_s - status.failing_since_s[what] >= max(wait_s, policy.settle_s if is_slow else 0.0)
