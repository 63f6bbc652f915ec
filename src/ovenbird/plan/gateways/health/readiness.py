"""Decides from SB and the agent's report whether a gateway is ready to serve routers, and since when.

A gateway is healthy only with all of this evidence: it is registered in SB, it has confirmed nb_cfg, and most of its
peers do not see it down. Its agent must have a recent heartbeat and report that the daemons are running and connected,
that a BFD session is up, and that the startup gate is open. Any negative evidence makes the gateway unhealthy. Missing
evidence makes it unknown, which is reported separately and does not count as healthy.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import Role
from ovenbird.model.reports.facts import NO_FACTS, DaemonReport
from ovenbird.model.reports.heartbeat import is_reporting
from ovenbird.plan.gateways.health.bfd_vote import bfd_endpoints, dead_peers
from ovenbird.plan.gateways.health.checks import has_failed_check
from ovenbird.plan.gateways.health.partition import chassis_states, seen_by
from ovenbird.plan.gateways.requirements import OVN_CONTROLLER, OVS_VSWITCHD
from ovenbird.plan.gateways.snapshot import (
    Report,
    Snapshot,
    has_busy_controller,
    has_no_controller,
    stalled_hosts,
    stalled_senders,
    without_management,
)
from ovenbird.plan.gateways.values import Gateways

BEHIND_S = 5.0
"""How long a chassis may take to confirm nb_cfg. Every change is briefly unconfirmed."""
BUSY_S = 10.0
"""How long a gateway stays busy. At a large site, ovn-controller responds briefly between several computations."""
REQUIRED_DAEMONS = (OVS_VSWITCHD, OVN_CONTROLLER)
NO_HEARTBEAT = "no heartbeat from its agent"


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayFacts:
    """The evidence about one gateway; None means unknown."""

    name: str
    registered: bool | None = None
    behind: bool | None = None
    """Whether `Chassis_Private.nb_cfg` is less than `SB_Global.nb_cfg`."""
    heartbeat_age_s: float | None = None
    daemons_run: bool | None = None
    """Whether its ovs-vswitchd and ovn-controller are running."""
    held: bool | None = False
    """Whether the startup gate holds its ovs-vswitchd. Older agents do not report this, which counts as not held."""
    is_isolated: bool = False
    connected: bool | None = None
    """Whether its ovn-controller is connected to SB."""
    dead: bool = False
    """Whether a majority of its BFD peers see it down (`ovenbird.plan.gateways.bfd_timers`)."""
    bfd: tuple[bool | None, ...] = ()
    """Whether each of its BFD sessions is up. Having no sessions is acceptable, because it may be in no group."""
    incarnation: str = ""
    """Changes when the host or one of its daemons restarts, which resets the time it has been healthy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Readiness:
    """The readiness of one gateway."""

    healthy: bool | None
    """None if unknown."""
    why: str = ""
    """Why it is unhealthy or unknown."""


def evaluate_readiness(facts: GatewayFacts, *, behind_for_s: float = 0.0) -> Readiness:
    """Return whether a gateway is healthy. `behind_for_s` is how long its nb_cfg has lagged."""
    keeps_up = None if facts.behind is None else behind_for_s < BEHIND_S
    evidence: list[tuple[bool | None, str]] = [
        (facts.registered, "not registered in SB"),
        (keeps_up, "has not confirmed the latest NB changes (nb_cfg)"),
        (not facts.dead, "its peers report its BFD sessions down"),
    ]
    # The agent's report counts only while its heartbeat is recent.
    if is_reporting(facts.heartbeat_age_s):
        evidence += [
            (facts.daemons_run, "ovs-vswitchd or ovn-controller is not running"),
            (_negated(facts.held), "its tunnels are blocked until it has its flows and sees the other gateways"),
            (facts.connected, "ovn-controller is not connected to SB"),
            (_sees_a_peer(facts.bfd), "no BFD session is up"),
            (not facts.is_isolated, "it was isolated, and still holds back its traffic"),
        ]
    else:
        evidence.append((None, NO_HEARTBEAT))

    for holds, why in evidence:
        if holds is False:
            return Readiness(healthy=False, why=why)
    for holds, why in evidence:
        if holds is None:
            return Readiness(healthy=None, why=why if why == NO_HEARTBEAT else f"cannot be ruled out: {why}")
    return Readiness(healthy=True)


def is_about_to_be_ready(report: Report | None) -> bool:
    """Return whether a gateway has yet to report, to open its tunnels, to bring up a BFD session, or to compute."""
    if report is None:
        return True
    sessions = report.facts.bfd
    are_new = bool(sessions) and not any(session.flaps or session.is_up for session in sessions)
    return report.has_heartbeat and (report.facts.held is not False or are_new or has_busy_controller(report))


def _negated(answer: bool | None) -> bool | None:
    return None if answer is None else not answer


def _sees_a_peer(bfd: tuple[bool | None, ...]) -> bool | None:
    if not bfd or any(bfd):
        return True
    return None if None in bfd else False


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadinessState:
    """The readiness of all gateways, and since when it has lasted. Times are monotonic."""

    at_s: float = -math.inf
    statuses: Mapping[str, Readiness] = field(default_factory=dict)
    healthy_since_s: Mapping[str, float] = field(default_factory=dict)
    missed_since_s: Mapping[str, float] = field(default_factory=dict)
    """The gateways that are not known to be healthy, and since when."""
    behind_since_s: Mapping[str, float] = field(default_factory=dict)
    incarnations: Mapping[str, str] = field(default_factory=dict)
    long_missed: frozenset[str] = frozenset()
    computed_s: Mapping[str, float] = field(default_factory=dict)
    """The busy gateways, and when their ovn-controller was last computing."""

    @property
    def lost(self) -> frozenset[str]:
        """The gateways that have long been unhealthy or unknown.

        There are none while no gateway is healthy, because the fault is then more likely in this host's own view.
        """
        return self.long_missed if self.healthy_since_s else frozenset()


def advance(
    before: ReadinessState, gateways: Iterable[GatewayFacts], now_s: float, lost_after_s: float
) -> ReadinessState:
    """Return the state after this evidence."""
    statuses, incarnations = {}, {}
    healthy_since_s, missed_since_s, behind_since_s = {}, {}, {}
    for facts in gateways:
        name = facts.name
        if facts.behind:
            behind_since_s[name] = before.behind_since_s.get(name, now_s)
        statuses[name] = evaluate_readiness(facts, behind_for_s=now_s - behind_since_s.get(name, now_s))
        incarnations[name] = facts.incarnation
        if not statuses[name].healthy:
            missed_since_s[name] = before.missed_since_s.get(name, now_s)
        elif facts.incarnation == before.incarnations.get(name):
            healthy_since_s[name] = before.healthy_since_s.get(name, now_s)
        else:
            healthy_since_s[name] = now_s

    if healthy_since_s:
        long_missed = frozenset(name for name, since_s in missed_since_s.items() if now_s - since_s >= lost_after_s)
    else:
        # After an outage, the first gateway to report must not make the others lost.
        long_missed = before.long_missed
        missed_since_s |= dict.fromkeys(missed_since_s.keys() - long_missed, now_s)
    return ReadinessState(
        at_s=now_s,
        statuses=statuses,
        healthy_since_s=healthy_since_s,
        missed_since_s=missed_since_s,
        behind_since_s=behind_since_s,
        incarnations=incarnations,
        long_missed=long_missed,
    )


def busy_gateways(before: Mapping[str, float], computing: Iterable[str], now_s: float) -> dict[str, float]:
    """Return the new value of `ReadinessState.computed_s`."""
    return {name: at_s for name, at_s in before.items() if now_s - at_s < BUSY_S} | dict.fromkeys(computing, now_s)


def observe(before: ReadinessState, snapshot: Snapshot, now_s: float) -> tuple[ReadinessState, Gateways]:
    """Return the next state, and what is known about the gateways apart from the needs of any one router."""
    hosts = [host for host in snapshot.cluster.hosts if Role.GATEWAY in host.roles]
    dead = dead_peers(bfd_endpoints(snapshot.reports))
    evidence = (_evidence(snapshot, host.name, is_dead=host.name in dead) for host in hosts)
    state = advance(before, evidence, now_s, snapshot.cluster.gateways.lost_after_s)

    reported = {host.name: snapshot.reports[host.name].facts for host in hosts if host.name in snapshot.reports}
    computing = (name for name in reported if has_busy_controller(snapshot.reports[name]))
    failed = {name for name in reported if has_no_controller(snapshot.reports[name])}
    working = {name: at_s for name, at_s in before.computed_s.items() if name not in failed}
    state = replace(state, computed_s=busy_gateways(working, computing, now_s))
    shutting_down = {name for name, facts in reported.items() if facts.leaving}
    chassis = chassis_states(snapshot)
    return state, Gateways(
        drained=snapshot.drained | shutting_down,
        healthy_since_s=state.healthy_since_s,
        dead=dead,
        seen_by=seen_by(chassis),
        missed_by=seen_by(chassis, as_up=False),
        weights={host.name: host.weight for host in hosts},
        zones={host.name: host.zone for host in hosts if host.zone},
        lost=state.lost - without_management(snapshot),
        not_rejoined=snapshot.not_rejoined,
        stalled=stalled_senders(snapshot),
        without_sb=stalled_hosts(snapshot),
        busy=frozenset(state.computed_s),
        with_failed_checks=frozenset(name for name, facts in reported.items() if has_failed_check(facts.fitness)),
    )


def _evidence(snapshot: Snapshot, name: str, *, is_dead: bool) -> GatewayFacts:
    report = snapshot.reports.get(name)
    facts = report.facts if report is not None else NO_FACTS
    running = facts.running
    daemons_run = None
    if all(daemon in running for daemon in REQUIRED_DAEMONS):
        daemons_run = all(running[daemon] for daemon in REQUIRED_DAEMONS)
    pids = [facts.daemons.get(daemon, DaemonReport()).pid for daemon in REQUIRED_DAEMONS]
    return GatewayFacts(
        name=name,
        registered=None if snapshot.registered is None else name in snapshot.registered,
        behind=_negated(snapshot.confirms.get(name)),
        heartbeat_age_s=report.heartbeat_age_s if report is not None else None,
        daemons_run=daemons_run,
        held=facts.held,
        is_isolated=facts.is_isolated,
        connected=facts.is_connected,
        dead=is_dead,
        bfd=tuple(facts.bfd_up.values()),
        incarnation=f"{report.boot_id} {pids}" if report is not None else "",
    )
