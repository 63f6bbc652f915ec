"""Derives evidence from the gateways' IP probes (ADR 0055). Pure, and without timers.

A silent path proves nothing alone, because the target may be down, or the upstream may block an address. It speaks
against a gateway only if another one gets the replies that it misses.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.ip_paths import IpPath, describe_failure
from ovenbird.plan.gateways.health.avoidance import Record
from ovenbird.plan.gateways.health.evidence import Evidence, Finding
from ovenbird.plan.gateways.health.trials import NONE, SETTLE_S, PathTrials, Results, Verdicts
from ovenbird.plan.gateways.requirements import IP_PROBES, Requirements
from ovenbird.plan.gateways.values import Fault

TURN_S = 0.06
"""Paths take turns, so each of them adds this to `SETTLE_S`."""
WITH_TRAFFIC_S = 15.0
"""The wait if other packets still arrive. No rate limiter starves one gateway for this long while it serves another."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Probes:
    """The results for the paths that are silent on some gateway, or recently were."""

    by_next_hop: Mapping[str, Results]
    path_count: int
    """Of all paths."""


def results(reports: Mapping[str, HostFacts], dead: Collection[str], known: Collection[str]) -> Probes:
    """Return the results that matter: those of the silent paths, and of the `known` ones that are still probed."""
    reported = {
        gateway: facts.fitness.ip_paths
        for gateway, facts in reports.items()
        if facts.fitness.physnets and gateway not in dead
    }
    silent = {next_hop for paths in reported.values() for next_hop, result in paths.items() if result.is_silent}
    # Once its probes are turned off, nothing could show that a gateway works again.
    probed = {next_hop for next_hop in known if not reported or any(next_hop in paths for paths in reported.values())}
    by_next_hop = {
        next_hop: {gateway: paths.get(next_hop, IpPath()) for gateway, paths in reported.items()}
        for next_hop in sorted(silent | probed)
    }
    return Probes(by_next_hop=by_next_hop, path_count=max(map(len, reported.values()), default=0))


def evidence(
    probes: Probes, need: Requirements, gateways: Collection[str], trials: Mapping[str, PathTrials], *, inherits: bool
) -> Evidence:
    """Return what the probes of a port's next hops say.

    A new controller `inherits` the last results of standbys. It would otherwise fail back to an avoided gateway.
    """
    findings: dict[str, tuple[Finding, ...]] = {}
    unknown = set()
    for next_hop in sorted(need.next_hops & probes.by_next_hop.keys()):
        by_gateway, state = probes.by_next_hop[next_hop], trials.get(next_hop, NONE)
        for gateway in gateways:
            result = by_gateway.get(gateway, IpPath())
            if result.is_working or state.of(gateway).is_excused:
                continue
            if not result.is_silent:
                unknown.add((gateway, _name(next_hop)))
                continue
            is_total = all(_is_blocked(probes, other, gateway) for other in need.next_hops)
            is_probing = result.is_active or (state.trial is not None and state.trial.origin == gateway)
            wait_s = SETTLE_S + TURN_S * probes.path_count if result.is_blocked else WITH_TRAFFIC_S
            finding = Finding(
                name=_name(next_hop),
                fault=Fault.NO_TRAFFIC if is_total else Fault.DEAD_FAMILY,
                why=describe_failure(result),
                physnets=need.physnets,
                better=_better(gateway, by_gateway, state) if is_probing else _inherited(result, by_gateway, inherits),
                wait_s=wait_s if is_probing else 0.0,
                needs_trial=True,
            )
            findings[gateway] = (*findings.get(gateway, ()), finding)
    return Evidence(findings=findings, unknown=frozenset(unknown))


def verdicts(records: Iterable[Record], next_hop: str) -> Verdicts:
    """Return what the records say about the probes of one next hop."""
    name = _name(next_hop)
    waits = [
        (gateway, standing.waits[name])
        for record in records
        for gateway, standing in record.standings.items()
        if name in standing.waits
    ]
    failed = frozenset(gateway for gateway, wait in waits if wait.is_confirmed)
    is_pending = any(gateway not in failed and wait.due_s < math.inf for gateway, wait in waits)
    return Verdicts(failed=failed, is_pending=is_pending)


def _name(next_hop: str) -> str:
    return f"{IP_PROBES} via the {next_hop}"


def _is_blocked(probes: Probes, next_hop: str, gateway: str) -> bool:
    return probes.by_next_hop.get(next_hop, {}).get(gateway, IpPath()).is_blocked


def _better(gateway: str, by_gateway: Results, state: PathTrials) -> frozenset[str]:
    result = by_gateway[gateway]
    others = {name: other for name, other in by_gateway.items() if name != gateway}
    better = {name for name, other in others.items() if result.speaks_against(other)}
    # After a failback, the gateway that worked may have no router left with which to probe.
    is_shared = any(other.is_active and not other.is_working for other in others.values())
    if state.of(gateway).failures and result.is_blocked and not is_shared:
        better |= {name for name, other in others.items() if not (other.is_silent or state.of(name).has_failed)}
    return frozenset(better)


def _inherited(result: IpPath, by_gateway: Results, inherits: bool) -> frozenset[str]:
    return frozenset(name for name, other in by_gateway.items() if inherits and result.is_blocked and other.is_working)
