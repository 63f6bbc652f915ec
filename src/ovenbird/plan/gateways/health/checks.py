"""Derives evidence from the agents' checks, which cover failures that tunnel BFD cannot detect. Pure, without timers.

Each router is judged by its own `Requirements`, not by those of other routers on the same network.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.reports.facts import CheckResult, GatewayHealthReport, State
from ovenbird.plan.gateways.health.evidence import Evidence, Finding
from ovenbird.plan.gateways.requirements import (
    CUT_OFF_CHECKS,
    NEXT_HOP,
    OVN_CONTROLLER,
    ROUTE,
    UPLINK,
    Requirements,
)
from ovenbird.plan.gateways.snapshot import Reports

LOCAL_REPAIR_S = 2.0
"""The agent gets this long to repair ovn-controller. Other local checks count at once, because it debounces them."""
NEXT_HOP_S = 0.2
"""Gateways notice a dead next hop at slightly different times, so wait until all could have reported it."""
SETTLE_S = 1.5
"""If most gateways report the same failure, the cause is probably external, so wait to see whether all do.

It is also longer than the second by which gateways differ in noticing that a next hop is back.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """The health check results of one gateway."""

    name: str
    is_fresh: bool
    """Whether its agent has a recent heartbeat. Otherwise the results are ignored."""
    physnets: Mapping[str, Mapping[str, CheckResult]] = field(default_factory=dict)
    """Physical network -> measurement -> result. Host-wide measurements appear under every network."""


Results = Mapping[str, Mapping[str, CheckResult]]
"""Gateway -> relevant measurement -> result. Empty for a gateway without a recent heartbeat."""


def corroborated(gateways: Sequence[Measurements]) -> tuple[Measurements, ...]:
    """Mark a next hop that has never answered a gateway as failed there, if it answers another gateway.

    Alone, the missing reply proves nothing, because the next hop may ignore probes. If another gateway gets replies, it
    shows a miswired uplink.
    """
    answered = {
        (physnet, what): gateway.name
        for gateway in gateways
        for physnet, results in gateway.physnets.items()
        for what, result in results.items()
        if gateway.is_fresh and result.state is State.OK
    }

    def judged(physnet: str, what: str, result: CheckResult) -> CheckResult:
        if result.unanswered_probes is None or (physnet, what) not in answered:
            return result
        return replace(result, state=State.BAD, evidence=f"{result.evidence}, but answers {answered[physnet, what]}")

    corrected = []
    for gateway in gateways:
        physnets = {}
        for physnet, results in gateway.physnets.items():
            physnets[physnet] = {what: judged(physnet, what, result) for what, result in results.items()}
        corrected.append(replace(gateway, physnets=physnets))
    return tuple(corrected)


def failed_anywhere(gateways: Iterable[Measurements]) -> set[str]:
    """Return the checks that fail on some gateway."""
    return {what for gateway in gateways for results in gateway.physnets.values() for what in _failing(results)}


def evidence(gateways: Iterable[Measurements], need: Requirements) -> Evidence:
    """Return what the checks say about each gateway that has the physical networks of these requirements."""
    connected = {gateway.name: gateway for gateway in gateways if need.physnets <= gateway.physnets.keys()}
    reported = {name: _relevant_results(gateway, need) for name, gateway in connected.items()}
    return Evidence(
        findings={
            name: tuple(_finding(connected[name], what, need, reported) for what in _failing(results))
            for name, results in reported.items()
        },
        unknown=frozenset(
            (name, what)
            for name, results in reported.items()
            for what in need.measured
            if not _has_result(results, what)
        ),
        silent=frozenset(name for name, results in reported.items() if not results),
        unable=frozenset(name for name, results in reported.items() if OVN_CONTROLLER in _failing(results)),
    )


def _finding(gateway: Measurements, what: str, need: Requirements, reported: Results) -> Finding:
    own = reported[gateway.name]
    is_next_hop = what in need.next_hops or what in need.routes
    connected = (results for results in reported.values() if CUT_OFF_CHECKS.isdisjoint(_failing(results)))
    states = [_state(results[what]) for results in connected if what in results]
    return Finding(
        name=what,
        fault=need.fault(what, _failing(own)),
        why=f"{what}: {own[what].evidence}",
        physnets=frozenset(physnet for physnet in need.physnets if what in gateway.physnets[physnet]),
        better=frozenset(name for name, results in reported.items() if results and _passes(results, what)),
        wait_s=_wait_s(what, need, [results[what] for results in reported.values() if what in results]),
        is_certain=True,
        is_shared=is_next_hop and State.OK not in states and len(states) > 1,
        settle_s=SETTLE_S if is_next_hop else 0.0,
    )


def _wait_s(what: str, need: Requirements, results: Sequence[CheckResult]) -> float:
    """Return how long a check must fail, given its results on all gateways."""
    states = [result.state for result in results]
    is_slow = (
        what in need.routes  # by then, the route is withdrawn if an alternative exists
        or states.count(State.BAD) > states.count(State.OK)
        or any(result.unanswered_probes for result in results)  # it may have come up between two slow probes
    )
    if what == OVN_CONTROLLER:
        return LOCAL_REPAIR_S
    if is_slow:
        return SETTLE_S
    return NEXT_HOP_S if what in need.next_hops else 0.0


def _passes(results: Mapping[str, CheckResult], what: str) -> bool:
    return what in results and _state(results[what]) is State.OK


def failed_checks(gateway: Measurements, need: Requirements) -> tuple[str, ...]:
    """Return a gateway's failed checks for these requirements, most severe first, each with its evidence."""
    results = _relevant_results(gateway, need)
    failed = _failing(results)
    by_severity = sorted(failed, key=lambda what: (-need.fault(what, failed), what))
    return tuple(f"{what}: {results[what].evidence}" for what in by_severity)


def has_failed_check(report: GatewayHealthReport) -> bool:
    """Return whether a gateway has any evidence that it does not forward."""
    for results in report.by_physnet().values():
        for what, result in results.items():
            if what != OVN_CONTROLLER and (result.state is State.BAD or result.unanswered_probes is not None):
                return True
    return any(path.is_blocked and path.has_answered for path in report.ip_paths.values())


def is_connected(results: Mapping[str, CheckResult], answering_others: Collection[str] = ()) -> bool | None:
    """Return whether a physical network has a carrier, and not only dead next hops; None if that is in doubt.

    A next hop that has never answered this gateway is dead if it answers others, as after a restart of the agent.
    """
    link = results.get(UPLINK, CheckResult()).state
    hops = [
        CheckResult(State.BAD) if result.unanswered_probes and what in answering_others else result
        for what, result in results.items()
        if what.startswith((NEXT_HOP, ROUTE))
    ]
    known = [hop for hop in hops if hop.state is not State.UNKNOWN]
    if link is State.BAD or (known and all(hop.state is State.BAD for hop in known)):
        return False
    reaches_a_hop = not known or any(_state(hop) is State.OK for hop in known)
    return True if link is State.OK and reaches_a_hop else None


def _state(result: CheckResult) -> State:
    """Return the state for a comparison. A gateway waits longer before it reports a failure that others share."""
    return State.BAD if result.missed_probes else result.state


def _relevant_results(gateway: Measurements, need: Requirements) -> dict[str, CheckResult]:
    """Return the relevant results. If a measurement exists on several physical networks, return the worst."""
    if not gateway.is_fresh:
        return {}
    worst: dict[str, CheckResult] = {}
    for physnet in sorted(need.physnets):
        results = gateway.physnets.get(physnet, {})
        for what in need.measured & results.keys():
            if what not in worst or worst[what].state is not State.BAD:
                worst[what] = results[what]
    return worst


def _failing(results: Mapping[str, CheckResult]) -> list[str]:
    return [what for what, result in results.items() if result.state is State.BAD]


def _has_result(results: Mapping[str, CheckResult], what: str) -> bool:
    """Return whether a gateway's report tells how a check stands now."""
    if what in results:
        # A next hop that has never answered this gateway counts as failed if it answers another gateway.
        return results[what].state is not State.UNKNOWN or results[what].unanswered_probes is not None
    # A next hop is omitted when its network was deleted. An agent that omits the uplink has only just started.
    return bool(results) and what != UPLINK


def measurements(cluster: Cluster, reports: Reports) -> tuple[Measurements, ...]:
    """Return the results of each gateway's health checks."""
    gateways = []
    for host in cluster.hosts:
        if Role.GATEWAY in host.roles:
            report = reports.get(host.name)
            reported = report.facts.fitness.by_physnet() if report is not None else {}
            checked = host.physnets.union(reported.keys() & host.bridge_mappings.keys())
            physnets = {physnet: reported.get(physnet, {}) for physnet in sorted(checked)}
            is_fresh = report is not None and report.is_fresh
            gateways.append(Measurements(name=host.name, is_fresh=is_fresh, physnets=physnets))
    return corroborated(gateways)
