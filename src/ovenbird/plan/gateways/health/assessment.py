"""Gathers the evidence for each gateway port, and keeps the records that `avoidance` makes from it. Pure.

A newly elected controller starts without records. That is safe: a fault is still in the host reports, and a gateway
that was only in hold-down keeps its position in NB.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import permutations

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.loss import NO_LOSS
from ovenbird.plan.gateways.health import checks, ip_paths, trials
from ovenbird.plan.gateways.health import loss as path_loss
from ovenbird.plan.gateways.health.avoidance import NOTHING, Record, judge
from ovenbird.plan.gateways.health.checks import Measurements, measurements
from ovenbird.plan.gateways.health.cuts import Cuts, find_cuts, out_of_groups
from ovenbird.plan.gateways.health.evidence import NO_EVIDENCE, Evidence
from ovenbird.plan.gateways.health.loss import HEAVY_PERCENT, LOSS, MTU_PERCENT, PathLoss, paths
from ovenbird.plan.gateways.health.partition import Pair
from ovenbird.plan.gateways.health.trial_routers import TrialRouters
from ovenbird.plan.gateways.health.trials import PathTrials
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.gateways.requirements import IP_PROBES, TUNNELS, Requirements
from ovenbird.plan.gateways.snapshot import Snapshot, current_facts
from ovenbird.plan.gateways.values import Fault, Gateways

LOSS_EVERY_S = 0.5
"""The loss is computed and judged for each port, which takes too long for every decision."""
SOON_S, RECHECK_S, SLOW_RECHECK_S = 1.0, 0.05, 0.2
"""How often to decide while a finding is about to count, and while one will count later."""
INHERIT_S = 15.0
"""All gateways report to a new controller within this time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Losses:
    """The last result of the source `loss`."""

    cuts: Cuts = field(default_factory=Cuts)
    by_port: Mapping[str, Evidence] = field(default_factory=dict)
    computed_s: float = -math.inf
    urgent_inputs: object = None
    """The inputs whose change cannot wait for `LOSS_EVERY_S`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Assessment:
    """The health of all gateways for all gateway ports. It is empty, and costs nothing, while all is well."""

    measured: Sequence[Measurements] = ()
    requirements: Mapping[str, Requirements] = field(default_factory=dict)
    records: Mapping[str, Record] = field(default_factory=dict)
    """By gateway port. Ports with the same evidence share one."""
    losses: Losses = field(default_factory=Losses)
    trials: Mapping[str, PathTrials] = field(default_factory=dict)
    """By the next hop of the IP probes."""
    unstable_pairs: frozenset[Pair] = frozenset()
    """Gateways between which BFD would flap, so that the avoided one would keep claiming the routers."""
    began_s: float | None = None
    """When this controller made its first one."""
    recheck_s: float = math.inf

    @property
    def distinct_records(self) -> Iterable[Record]:
        """Each record once."""
        return dict.fromkeys(self.records.values())

    @property
    def avoided(self) -> dict[str, frozenset[str]]:
        """Gateway port -> the gateways that it does not use while others are available."""
        return {port: record.avoided for port, record in self.records.items() if record.avoided}

    @property
    def faults(self) -> dict[str, Mapping[str, Fault]]:
        """Gateway port -> gateway -> what is wrong with it now."""
        return {port: record.faults for port, record in self.records.items() if record.faults}

    @property
    def reasons(self) -> dict[tuple[str, str], str]:
        """(gateway, physical network) -> the worst reason for which a router there avoids the gateway."""
        reasons = (entry for record in self.distinct_records for entry in record.reasons.items())
        return {
            (gateway, physnet): finding.why
            for gateway, finding in sorted(reasons, key=lambda entry: entry[1].fault)
            for physnet in finding.physnets
        }

    @property
    def failing(self) -> set[str]:
        """The gateways that some router avoids, and that have more than slight loss for it now."""
        return {
            gateway
            for record in self.distinct_records
            for gateway in record.avoided
            if record.faults.get(gateway, Fault.NONE) > Fault.SLIGHT_LOSS
        }

    @property
    def lossy(self) -> set[str]:
        """The gateways that some router avoids because of their loss."""
        reasons = (entry for record in self.distinct_records for entry in record.reasons.items())
        return {gateway for gateway, finding in reasons if finding.name == LOSS}

    def tried(self, ports: Ports) -> dict[str, str]:
        """Return the gateway on which each port must be for a trial."""
        running = (state.trial for state in self.trials.values() if state.trial)
        return {port: trial.gateway for trial in running for port in ports.groups.get(trial.port, ())}

    def failure(self, port: str, gateway: str) -> tuple[str, float] | None:
        """Return the measurement that shows why a port's traffic has stopped on a gateway, and since when."""
        standing = self.records.get(port, NOTHING).standings.get(gateway)
        if standing is None:
            return None
        wait = standing.waits.get(standing.reason.name) if standing.reason else None
        if wait is not None and wait.finding.is_certain and wait.since_s is not None:
            return wait.finding.name, wait.since_s
        next_hops = self.requirements[port].next_hops
        probed = (state.gateways.get(gateway) for next_hop, state in self.trials.items() if next_hop in next_hops)
        if blocked_s := [each.blocked_since_s for each in probed if each and each.blocked_since_s is not None]:
            return IP_PROBES, min(blocked_s)
        cuts = self.losses.cuts
        cut_s = [cuts.suspects[link][0] for link in cuts.confirmed & cuts.suspects.keys() if link[0] == gateway]
        return (TUNNELS, max(cut_s)) if cut_s and standing.reason and LOSS in standing.waits else None


def assess(
    before: Assessment, snapshot: Snapshot, gateways: Gateways, preferred: Mapping[str, str], now_s: float
) -> Assessment:
    """Return the assessment after these reports. `preferred` has the declared ports' preferred gateways."""
    hold_down = HoldDown.of(snapshot.cluster.gateways)
    began_s = now_s if before.began_s is None else before.began_s
    measured = measurements(snapshot.cluster, snapshot.reports)
    names = [gateway.name for gateway in measured]
    reports = current_facts(snapshot.reports)
    losses = _losses(before.losses, snapshot, reports, names, gateways, now_s)
    probes = ip_paths.results(reports, gateways.dead, before.trials)
    failed_checks = checks.failed_anywhere(measured)

    @cache
    def evidence(need: Requirements) -> Evidence:
        unknown_loss = Evidence(unknown=frozenset((name, LOSS) for name in names if name not in reports))
        of_probes = ip_paths.evidence(probes, need, names, before.trials, inherits=now_s - began_s < INHERIT_S)
        return checks.evidence(measured, need) | unknown_loss | of_probes

    @cache
    def judged(record: Record, need: Requirements, loss: Evidence) -> Record:
        is_well = need.measured.isdisjoint(failed_checks) and need.next_hops.isdisjoint(probes.by_next_hop)
        is_quiet = loss is NO_EVIDENCE and not record.names
        if is_well and is_quiet:
            return record if now_s - record.latest_s < hold_down.memory_s else NOTHING
        if is_well and losses.computed_s < now_s and record.names <= {LOSS}:
            return record
        return judge(record, evidence(need) | loss, now_s, hold_down)

    requirements = snapshot.ports.requirements
    records = {}
    if before.records or failed_checks or losses.by_port or probes.by_next_hop:
        known = _with_new_ports(before, requirements)
        for port, need in requirements.items():
            record = judged(known.get(port, NOTHING), need, losses.by_port.get(port, NO_EVIDENCE))
            if record is not NOTHING:
                records[port] = record

    after = Assessment(measured=measured, requirements=requirements, records=records, losses=losses, began_s=began_s)
    states = {}
    for next_hop, results in probes.by_next_hop.items():
        verdicts = ip_paths.verdicts(after.distinct_records, next_hop)
        routers = TrialRouters(snapshot, gateways, records, preferred, next_hop)
        state = trials.advance(before.trials.get(next_hop, trials.NONE), results, verdicts, routers, now_s, hold_down)
        if state != trials.NONE:
            states[next_hop] = state
    live = {name: reports[name] for name in names if name in reports}
    unstable = _unstable_pairs(after.distinct_records, live, gateways.dead)
    return replace(after, trials=states, unstable_pairs=unstable, recheck_s=_recheck_s(after, now_s))


def _with_new_ports(before: Assessment, requirements: Mapping[str, Requirements]) -> Mapping[str, Record]:
    """Give each new port the record of a port with the same requirements, so that both avoid the same gateways."""
    if requirements is before.requirements:
        return before.records
    by_need = {before.requirements[port]: record for port, record in before.records.items()}
    new = {port: need for port, need in requirements.items() if port not in before.requirements}
    return {**before.records, **{port: by_need[need] for port, need in new.items() if need in by_need}}


def _recheck_s(assessment: Assessment, now_s: float) -> float:
    due_s = min((record.due_s for record in assessment.distinct_records), default=math.inf)
    if due_s - now_s <= SOON_S:
        return RECHECK_S
    cuts = assessment.losses.cuts
    return SLOW_RECHECK_S if due_s < math.inf or cuts.suspects.keys() - cuts.confirmed else math.inf


def _losses(
    before: Losses,
    snapshot: Snapshot,
    reports: Mapping[str, HostFacts],
    names: Collection[str],
    gateways: Gateways,
    now_s: float,
) -> Losses:
    cuts = find_cuts(before.cuts, names, reports, now_s)
    if cuts.confirmed:
        gateways = replace(gateways, dead=gateways.dead - out_of_groups(gateways.dead, reports))
    reporting = {name: reports[name] for name in names if name in reports}
    has_loss = bool(cuts.confirmed) or any(map(path_loss.has_loss, reporting.values()))
    urgent_inputs = (has_loss, cuts.confirmed, set(reporting), gateways.dead, gateways.drained)
    if urgent_inputs == before.urgent_inputs and now_s - before.computed_s < LOSS_EVERY_S:
        return replace(before, cuts=cuts)

    @cache
    def evidence(physnets: frozenset[str], losses: tuple[tuple[str, PathLoss], ...]) -> Evidence:
        return path_loss.evidence(dict(losses), physnets, gateways, is_new_controller=before.cuts.up is None)

    counts_partial = snapshot.cluster.gateways.move_on_loss
    by_port = {}
    for port, path in paths(snapshot).items() if has_loss else ():
        losses = tuple(
            (name, path_loss.path_loss(name, path, reporting, cuts.confirmed, counts_partial=counts_partial))
            for name in sorted(path.gateways & reporting.keys())
        )
        if any(loss.why for _, loss in losses):
            by_port[port] = evidence(path.need.physnets, losses)
    return Losses(cuts=cuts, by_port=by_port, computed_s=now_s, urgent_inputs=urgent_inputs)


def _unstable_pairs(
    records: Iterable[Record], reports: Mapping[str, HostFacts], dead: frozenset[str]
) -> frozenset[Pair]:
    replaced = set()
    for record in records:
        if reports.keys() - dead - record.avoided:
            replaced |= {name for name in record.avoided if LOSS in record.standings[name].waits}

    pairs = set()
    for lossy, peer in permutations(reports if replaced else (), 2):
        loss = reports[peer].fitness.loss.hosts.get(lossy, NO_LOSS)
        # If nearly all full-size probes are lost, the cause is the MTU, which BFD's small packets do not notice.
        if lossy in replaced and loss.least and HEAVY_PERCENT <= loss.percent < MTU_PERCENT:
            pairs.add(frozenset((lossy, peer)))
    return frozenset(pairs)
