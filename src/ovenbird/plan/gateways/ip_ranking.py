"""Applies the comparison of each IP path (`ip_paths`) to the gateway ports that depend on it. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from ovenbird.model.reports.ip_paths import IpPath
from ovenbird.plan.gateways import ip_paths
from ovenbird.plan.gateways.failback import DEFAULT_DELAY_S, Failback, Fault, Gateways
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.ip_paths import NOTHING, PathState
from ovenbird.plan.gateways.ports import Ports
from ovenbird.plan.gateways.snapshot import Snapshot, current_facts, eligible_gateways, gateway_hosts

INHERIT_S = 15.0
"""All gateways report to a new controller within this time."""
FaultsByPort = Mapping[str, Mapping[str, Fault]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """A gateway that the routers behind one next hop avoid."""

    next_hop: str
    gateway: str
    has_traffic: bool
    """Whether it still forwards other packets there."""
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class IpRanking:
    """The paths that are failing on some gateway, or recently were."""

    states: Mapping[str, PathState] = field(default_factory=dict)
    verdicts: tuple[Verdict, ...] = ()
    began_s: float | None = None
    """When this controller first looked at them."""

    @property
    def is_waiting(self) -> bool:
        """Whether a gateway is about to be avoided."""
        return any(state.is_waiting for state in self.states.values())

    def trials(self, ports: Ports) -> dict[str, str]:
        """Return the gateway on which each port must be for a trial."""
        gateways: dict[str, str] = {}
        for state in self.states.values():
            if state.trial is not None:
                gateways |= dict.fromkeys(ports.groups.get(state.trial.port, ()), state.trial.gateway)
        return gateways

    def by_port(self, ports: Ports) -> Iterator[tuple[str, Verdict]]:
        """Yield each verdict with each port that it applies to."""
        for verdict in self.verdicts:
            for port, need in ports.requirements.items():
                if verdict.next_hop in need.next_hops:
                    yield port, verdict

    def blocked_since_s(self, gateway: str, next_hops: frozenset[str]) -> float | None:
        """Return since when a gateway has reported that it passes no IP packets to one of these next hops."""
        standings = (state.standings.get(gateway) for name, state in self.states.items() if name in next_hops)
        return min((one.blocked_since_s for one in standings if one and one.blocked_since_s is not None), default=None)


def rank_ip_paths(
    before: IpRanking,
    snapshot: Snapshot,
    gateways: Gateways,
    faults: FaultsByPort,
    preferred: Mapping[str, str],
    now_s: float,
) -> IpRanking:
    """Return the ranking after these reports. `faults` has what the other checks have found."""
    reported = {}
    for gateway, facts in current_facts(snapshot.reports).items():
        if facts.fitness.physnets and gateway not in gateways.dead:
            reported[gateway] = facts.fitness.ip_paths
    silent = {name for results in reported.values() for name, result in results.items() if result.is_silent}
    began_s = now_s if before.began_s is None else before.began_s

    states, verdicts = {}, []
    # Once its probes are turned off, nothing could show that a gateway works again.
    probed = (name for name in before.states if not reported or any(name in paths for paths in reported.values()))
    for name in sorted({*probed, *silent}):
        results = {gateway: paths.get(name, IpPath()) for gateway, paths in reported.items()}
        state = ip_paths.evaluate(
            before.states.get(name, NOTHING),
            results,
            _Routers(snapshot, gateways, faults, preferred, name),
            now_s,
            hold_down=HoldDown.of(snapshot.cluster.gateways),
            path_count=max(map(len, reported.values()), default=0),
            inherits=now_s - began_s < INHERIT_S,
        )
        if state != NOTHING:
            states[name] = state
        for gateway, why in state.avoided.items():
            result = results.get(gateway, IpPath())
            has_traffic = result.is_silent and not result.is_blocked
            verdicts.append(Verdict(next_hop=name, gateway=gateway, has_traffic=has_traffic, why=why))
    return IpRanking(states=states, verdicts=tuple(verdicts), began_s=began_s)


@dataclass(frozen=True, slots=True)
class _Routers:
    """The `ip_paths.Routers` of one next hop."""

    snapshot: Snapshot
    gateways: Gateways
    faults: FaultsByPort
    preferred: Mapping[str, str]
    """Of the declared ports."""
    next_hop: str

    def active(self, port: str) -> str | None:
        return self.snapshot.active.get(port)

    def moves_from(self, gateway: str) -> list[tuple[str, str]]:
        ports = self.snapshot.ports
        hosts = gateway_hosts(self.snapshot.cluster, self.snapshot.reports)
        choices = []
        for port in self._movable():
            if self.active(port) == gateway and port not in self.gateways.stalled:
                ready = eligible_gateways(ports, port, hosts).intersection(self.gateways.healthy_since_s)
                standbys = ready.difference(self.faults.get(port, ()), (gateway,))
                size = len(ports.groups[port])
                choices += [(standby in self.gateways.drained, size, port, standby) for standby in standbys]
        return [choice[-2:] for choice in sorted(choices)]

    def returning_to(self, gateway: str) -> dict[str, float]:
        if gateway in self.gateways.drained:
            return {}
        ports, delays_s = self.snapshot.ports, {}
        for port in self._movable():
            if (declared := ports.declared.get(port)) is None:
                request = self.snapshot.requests.get(port)
                preferred = request.gateway if request else ports.foreign[port].gateways.owner_order[0]
                delay_s = DEFAULT_DELAY_S
            else:
                preferred = "" if declared.failback is Failback.MANUAL else self.preferred.get(port, "")
                delay_s = declared.delay_s if declared.failback is Failback.DELAYED else 0.0
            if preferred == gateway and self.active(port) != gateway:
                is_possible = gateway in self.gateways.healthy_since_s and gateway not in self.faults.get(port, ())
                delays_s[port] = delay_s if is_possible and port not in self.gateways.stalled else float("inf")
        return delays_s

    def _movable(self) -> Iterator[str]:
        """Yield the ports whose connections a planned move copies."""
        ports = self.snapshot.ports
        for port, need in ports.requirements.items() if self.snapshot.cluster.replicates_connections else ():
            if self.next_hop in need.next_hops and not (port in ports.declared and ports.declared[port].need.pinned):
                yield port
