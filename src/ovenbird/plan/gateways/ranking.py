"""Combines failed checks and measured loss into the gateways that each gateway port avoids. Pure.

A newly elected controller starts without state. That is safe: a failing check is still in the host reports, and a
gateway that was only in hold-down keeps its position in NB.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import permutations

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.loss import NO_LOSS
from ovenbird.plan.gateways import health
from ovenbird.plan.gateways.comparison import NOTHING, Comparison, compare, to_avoid
from ovenbird.plan.gateways.failback import Fault, Gateways
from ovenbird.plan.gateways.health import HealthPolicy, HealthStatuses, Measurements, Requirements, severity
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.ip_ranking import IpRanking, rank_ip_paths
from ovenbird.plan.gateways.partition import Pair
from ovenbird.plan.gateways.path_loss import (
    HEAVY_PERCENT,
    MTU_PERCENT,
    Cuts,
    Path,
    PathLoss,
    find_cuts,
    has_loss,
    path_loss,
)
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.gateways.snapshot import Snapshot, current_facts, measurements, paths

COMPARE_EVERY_S = 0.5
RECHECK_S = 0.05
CUT_RECHECK_S = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class PortLoss:
    """The comparison of the gateways' loss for one gateway port."""

    comparison: Comparison = NOTHING
    usable: frozenset[str] = frozenset()
    """The gateways that the port could move to."""
    needs_drained: bool = False
    """Whether all gateways in service have failed, so that the drained ones are usable too."""
    faults: Mapping[str, Fault] = field(default_factory=dict)
    """The avoided gateways that still lose packets."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Losses:
    """The comparisons of all gateway ports. They cost nothing while no gateway loses packets."""

    cuts: Cuts = field(default_factory=Cuts)
    ports: Mapping[str, PortLoss] = field(default_factory=dict)
    unstable_pairs: frozenset[Pair] = frozenset()
    """Gateways between which BFD would flap, so that the avoided one would keep claiming the routers."""
    compared_s: float = -math.inf
    urgent_inputs: object = None
    """The inputs whose change cannot wait for the next regular comparison."""

    def avoided(self, port: str) -> dict[str, str]:
        """Return the gateways that a port avoids because of their loss, each with the reason."""
        return self.ports[port].comparison.avoided if port in self.ports else {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Ranking:
    """The health of all gateways for all gateway ports. Healthy gateways are omitted everywhere."""

    measured: Sequence[Measurements] = ()
    checks: HealthStatuses = field(default_factory=dict)
    losses: Losses = field(default_factory=Losses)
    ip_paths: IpRanking = field(default_factory=IpRanking)
    unhealthy: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Gateway port -> the gateways to avoid while others are available."""
    faults: Mapping[str, Mapping[str, Fault]] = field(default_factory=dict)
    """Gateway port -> gateway -> what is wrong with it now."""
    reasons: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """(gateway, physical network) -> why one of the routers there avoids the gateway."""
    recheck_s: float = math.inf
    """How soon a recent failure may have lasted long enough to count."""

    @property
    def failing(self) -> set[str]:
        """The gateways that some router avoids, and that have more than slight loss for it now."""
        return {
            gateway
            for port, gateways in self.unhealthy.items()
            for gateway, fault in self.faults.get(port, {}).items()
            if gateway in gateways and fault > Fault.SLIGHT_LOSS
        }


def rank(
    before: Ranking, snapshot: Snapshot, gateways: Gateways, preferred: Mapping[str, str], now_s: float
) -> Ranking:
    """Return the ranking after these reports. `preferred` has the declared ports' preferred gateways."""
    policy = HealthPolicy(hold_down=HoldDown.of(snapshot.cluster.gateways))
    requirements = snapshot.ports.requirements
    distinct_needs = dict.fromkeys(requirements.values())
    measured = measurements(snapshot.cluster, snapshot.reports)
    checks = health.evaluate(measured, distinct_needs, before.checks, now_s, policy)
    losses = _compare_losses(before.losses, snapshot, measured, checks, gateways, now_s)

    faults = _faults(requirements, checks, losses)
    ip_paths = rank_ip_paths(before.ip_paths, snapshot, gateways, faults, preferred, now_s)

    recheck_s = math.inf
    if health.is_waiting(checks, now_s, policy):
        recheck_s = RECHECK_S
    elif losses.cuts.suspects.keys() - losses.cuts.confirmed or ip_paths.is_waiting:
        recheck_s = CUT_RECHECK_S
    ranking = Ranking(
        measured=measured,
        checks=checks,
        losses=losses,
        ip_paths=ip_paths,
        unhealthy=_unhealthy(requirements, checks, losses),
        faults=faults,
        reasons=_reasons(requirements, measured, checks, losses),
        recheck_s=recheck_s,
    )
    return _with_ip_verdicts(ranking, snapshot.ports)


def _with_ip_verdicts(ranking: Ranking, ports: Ports) -> Ranking:
    """Add the gateways that do not pass IP probes as well as another one does."""
    if not ranking.ip_paths.verdicts:
        return ranking
    unhealthy, faults, reasons = dict(ranking.unhealthy), dict(ranking.faults), dict(ranking.reasons)
    blocked = {(verdict.gateway, verdict.next_hop) for verdict in ranking.ip_paths.verdicts if not verdict.has_traffic}
    for port, verdict in ranking.ip_paths.by_port(ports):
        gateway = verdict.gateway
        unhealthy[port] = unhealthy.get(port, frozenset()) | {gateway}
        is_total = all((gateway, next_hop) in blocked for next_hop in ports.requirements[port].next_hops)
        known, fault = faults.get(port, {}), Fault.NO_TRAFFIC if is_total else Fault.DEAD_FAMILY
        faults[port] = {**known, gateway: max(fault, known.get(gateway, Fault.NONE))}
        for physnet in ports.requirements[port].physnets:
            reasons.setdefault((gateway, physnet), verdict.why)
    return replace(ranking, unhealthy=unhealthy, faults=faults, reasons=reasons)


def _unhealthy(
    requirements: Mapping[str, Requirements], checks: HealthStatuses, losses: Losses
) -> dict[str, frozenset[str]]:
    unhealthy = {}
    if failing := health.unhealthy_gateways(checks):
        unhealthy = {port: failing[need] for port, need in requirements.items() if need in failing}
    for port, loss in losses.ports.items():
        if lossy := loss.comparison.avoided:
            unhealthy[port] = to_avoid(unhealthy.get(port, frozenset()), lossy, loss.usable)
    return {port: names for port, names in unhealthy.items() if names}


def _faults(
    requirements: Mapping[str, Requirements], checks: HealthStatuses, losses: Losses
) -> dict[str, Mapping[str, Fault]]:
    by_need: dict[Requirements, dict[str, Fault]] = {}
    for (gateway, need), status in checks.items():
        failed_checks = [status.cause] if status.is_unverified else status.failing_since_s
        if fault := _fault_of_checks(need, failed_checks):
            by_need.setdefault(need, {})[gateway] = fault

    faults: dict[str, Mapping[str, Fault]] = {}
    if by_need:
        faults = {port: by_need[need] for port, need in requirements.items() if need in by_need}
    for port, loss in losses.ports.items():
        for gateway, fault in loss.faults.items():
            known = faults.get(port, {})
            faults[port] = {**known, gateway: max(fault, known.get(gateway, Fault.NONE))}
    return faults


def _fault_of_checks(need: Requirements, failed_checks: Collection[str]) -> Fault:
    """Return the worst fault that these checks show. A failed ovn-controller is none: its flows keep working."""
    of_next_hops = Fault.DEAD_NEXT_HOP if need.next_hops.issubset(failed_checks) else Fault.DEAD_FAMILY
    by_weight = (Fault.CUT_OFF, of_next_hops, Fault.DEAD_ROUTE, Fault.NONE)
    return max((by_weight[need.weight(check)] for check in failed_checks), default=Fault.NONE)


def _reasons(
    requirements: Mapping[str, Requirements], measured: Sequence[Measurements], checks: HealthStatuses, losses: Losses
) -> dict[tuple[str, str], str]:
    reasons: dict[tuple[str, str], str] = {}
    for port in losses.ports.keys() & requirements.keys():
        for gateway, why in losses.avoided(port).items():
            reasons |= {(gateway, physnet): why for physnet in requirements[port].physnets}

    results = {gateway.name: gateway.physnets for gateway in measured}
    for (name, need), status in checks.items():
        for physnet in need.physnets:
            # A router may need several physical networks. Name only those on which the failed check is made.
            if not status.is_healthy and status.cause in results[name][physnet]:
                reasons[name, physnet] = status.why
    return reasons


def _compare_losses(
    before: Losses,
    snapshot: Snapshot,
    measured: Sequence[Measurements],
    checks: HealthStatuses,
    gateways: Gateways,
    now_s: float,
) -> Losses:
    reports = current_facts(snapshot.reports)
    cuts = find_cuts(before.cuts, [gateway.name for gateway in measured], reports, now_s)
    reporting = {gateway.name: reports[gateway.name] for gateway in measured if gateway.name in reports}

    has_evidence = bool(cuts.confirmed) or any(has_loss(facts) for facts in reporting.values())
    urgent_inputs = (cuts.confirmed, measured, gateways.dead, gateways.drained)
    is_due = urgent_inputs != before.urgent_inputs or now_s - before.compared_s >= COMPARE_EVERY_S
    if not (is_due and (has_evidence or _has_suspects(before))):
        return replace(before, cuts=cuts)

    hold_down = HoldDown.of(snapshot.cluster.gateways)
    is_first, moves_on_loss = before.cuts.up is None, snapshot.cluster.gateways.move_on_loss
    live = [gateway for gateway in measured if gateway.name not in gateways.dead]
    ports = {}
    for port, path in paths(snapshot).items():
        known = before.ports.get(port, PortLoss())
        loss = {
            name: path_loss(name, path, reporting, cuts.confirmed, counts_partial=moves_on_loss)
            for name in path.gateways & reporting.keys()
        }
        usable = _with_mildest_faults(live, path, checks)
        needs_drained = all(_has_failed(name, loss, known) for name in usable - gateways.drained)
        if not needs_drained:
            usable -= gateways.drained
        comparison = compare(None if is_first else known.comparison, loss, usable, now_s, hold_down)
        if comparison != NOTHING:
            faults = {
                name: _fault_of_loss(loss[name]) for name in comparison.avoided if name in loss and loss[name].why
            }
            ports[port] = PortLoss(comparison=comparison, usable=usable, needs_drained=needs_drained, faults=faults)
    return Losses(
        cuts=cuts,
        ports=ports,
        unstable_pairs=_unstable_pairs(ports, reporting),
        compared_s=now_s,
        urgent_inputs=urgent_inputs,
    )


def _has_suspects(losses: Losses) -> bool:
    """Whether a gateway is avoided or about to be, so that time alone may change a comparison."""
    standings = (standing for port in losses.ports.values() for standing in port.comparison.standings.values())
    return any(standing.why or standing.worse_since_s is not None for standing in standings)


def _with_mildest_faults(gateways: Sequence[Measurements], path: Path, checks: HealthStatuses) -> frozenset[str]:
    scores = {}
    for gateway in gateways:
        status = checks.get((gateway.name, path.need))
        if gateway.name in path.gateways and not (status and status.is_unverified):
            scores[gateway.name] = severity(gateway, path.need)
    return frozenset(name for name, score in scores.items() if score == min(scores.values()))


def _has_failed(gateway: str, losses: Mapping[str, PathLoss], before: PortLoss) -> bool:
    """Whether a gateway loses enough to justify the use of a drained one."""
    # This lasts until it has recovered. A loss near the threshold would otherwise move the router back and forth.
    if before.needs_drained and gateway in before.comparison.avoided:
        return True
    return gateway in losses and _fault_of_loss(losses[gateway]) >= Fault.HEAVY_LOSS


def _fault_of_loss(loss: PathLoss) -> Fault:
    if loss.is_total:
        return Fault.NO_TRAFFIC
    return Fault.HEAVY_LOSS if loss.cut_percent or loss.percent >= HEAVY_PERCENT else Fault.SLIGHT_LOSS


def _unstable_pairs(ports: Mapping[str, PortLoss], reports: Mapping[str, HostFacts]) -> frozenset[Pair]:
    replaced: set[str] = set()
    for port in ports.values():
        avoided = port.comparison.avoided
        if port.usable.difference(avoided):
            replaced.update(avoided)

    pairs = set()
    for lossy, peer in permutations(reports, 2):
        loss = reports[peer].fitness.loss.hosts.get(lossy, NO_LOSS)
        # If nearly all full-size probes are lost, the cause is the MTU, which BFD's small packets do not notice.
        if lossy in replaced and loss.least and HEAVY_PERCENT <= loss.percent < MTU_PERCENT:
            pairs.add(frozenset((lossy, peer)))
    return frozenset(pairs)
