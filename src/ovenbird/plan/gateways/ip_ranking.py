"""Applies the comparison of each IP path (`ip_paths`) to the gateway ports that depend on it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from ovenbird.model.reports.facts import GatewayHealthReport
from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.gateways import ip_paths
from ovenbird.plan.gateways.failback import Fault, Gateways
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.ip_paths import NOTHING, PathState
from ovenbird.plan.gateways.path_loss import HEAVY_PERCENT
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.gateways.snapshot import Snapshot, current_facts, eligible_gateways, gateway_hosts

DILUTION = 6
"""After a takeover, the IP probes' rate covers as little as 5 s, and that of the uplink's probes still 30 s."""
FaultsByPort = Mapping[str, Mapping[str, Fault]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """A gateway that the routers behind one next hop avoid."""

    next_hop: str
    gateway: str
    fault: Fault
    """What is wrong with it now; none during its hold-down."""
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class IpRanking:
    """The paths that are failing on some gateway, or recently were."""

    states: Mapping[str, PathState] = field(default_factory=dict)
    verdicts: tuple[Verdict, ...] = ()

    @property
    def is_waiting(self) -> bool:
        """Whether a gateway is about to be avoided."""
        return any(state.is_waiting for state in self.states.values())

    def trials(self, ports: Ports) -> dict[str, str]:
        """Return the gateway on which each port must be for a trial."""
        gateways: dict[str, str] = {}
        for state in self.states.values():
            if state.trial is not None:
                gateways |= dict.fromkeys(ports.groups.get(state.trial.port, ()), state.trial.standby)
        return gateways

    def by_port(self, ports: Ports) -> Iterator[tuple[str, Verdict]]:
        """Yield each verdict with each port that it applies to."""
        for verdict in self.verdicts:
            for port, need in ports.requirements.items():
                if verdict.next_hop in need.next_hops:
                    yield port, verdict


def rank_ip_paths(
    before: IpRanking, snapshot: Snapshot, gateways: Gateways, faults: FaultsByPort, now_s: float
) -> IpRanking:
    """Return the ranking after these reports. `faults` has what the other checks have found."""
    reported = {}
    for gateway, facts in current_facts(snapshot.reports).items():
        if facts.fitness.physnets and gateway not in gateways.dead:
            reported[gateway] = _unexplained(facts.fitness)
    failing = {name for results in reported.values() for name, result in results.items() if result.is_failing}
    path_count = max(map(len, reported.values()), default=0)

    states, verdicts = {}, []
    for name in sorted({*before.states, *failing}):
        results = {gateway: paths.get(name, IpPath()) for gateway, paths in reported.items()}
        state = ip_paths.evaluate(
            before.states.get(name, NOTHING),
            results,
            partial(_find_trial, snapshot, gateways, faults, name),
            now_s,
            hold_down=HoldDown.of(snapshot.cluster.gateways),
            path_count=path_count,
        )
        if state != NOTHING:
            states[name] = state
        for gateway, why in state.avoided.items():
            fault = _fault(results.get(gateway))
            verdicts.append(Verdict(next_hop=name, gateway=gateway, fault=fault, why=why))
    return IpRanking(states=states, verdicts=tuple(verdicts))


def _unexplained(report: GatewayHealthReport) -> dict[str, IpPath]:
    """Return the results without the loss that the uplink's own probes see too.

    Those also measure the standbys (`comparison`), so a trial would only interfere.
    """
    results = dict(report.ip_paths)
    for name, result in report.ip_paths.items():
        uplink = report.loss.uplinks.get(result.physnet)
        if uplink is None or result.loss is None or not result.is_lossy:
            continue
        rates = (uplink.path, *uplink.inbound.values())
        if any(rate is not None and max(rate.most, DILUTION * rate.percent) >= result.loss.least for rate in rates):
            results[name] = replace(result, loss=None, is_answered=False)
    return results


def _fault(result: IpPath | None) -> Fault:
    """Return the fault of a gateway that is avoided. One that does not report is not known to have recovered."""
    if result is None or result.is_silent:
        return Fault.DEAD_NEXT_HOP
    if result.loss is None or not result.is_lossy:
        return Fault.NONE
    return Fault.HEAVY_LOSS if result.loss.percent >= HEAVY_PERCENT else Fault.SLIGHT_LOSS


def _find_trial(
    snapshot: Snapshot,
    gateways: Gateways,
    faults: FaultsByPort,
    next_hop: str,
    failing: str,
    standbys: Collection[str],
    has_stopped: bool,
) -> tuple[str, str] | None:
    """Return the port whose move costs least, and the standby to try.

    A drained standby, or a gateway router, whose move loses packets, is chosen only if traffic has stopped.
    """
    ports = snapshot.ports
    ready = [name for name in standbys if name in gateways.healthy_since_s]
    ready = [name for name in ready if has_stopped or name not in gateways.drained]
    if not ready:
        return None
    hosts = gateway_hosts(snapshot.cluster, snapshot.reports)
    choices = []
    for port, need in ports.requirements.items():
        if snapshot.active.get(port) != failing or next_hop not in need.next_hops or port in gateways.stalled:
            continue
        is_pinned = port in ports.declared and ports.declared[port].need.pinned
        if is_pinned and not has_stopped:
            continue
        usable = eligible_gateways(ports, port, hosts).intersection(ready).difference(faults.get(port, ()))
        size = len(ports.groups[port])
        choices += [(standby in gateways.drained, is_pinned, size, port, standby) for standby in usable]
    return min(choices)[-2:] if choices else None
