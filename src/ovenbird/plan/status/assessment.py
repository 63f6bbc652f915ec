"""Evaluates the health of a cluster: independent rules turn one snapshot into a status and its reasons. Pure.

`Rule` declares them. Those for databases, hosts, gateways and the data path are in the `rules`
package. A failed query alone never makes the status DOWN; `tests/core/status/test_health.py` checks this as a property.
"""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from ovenbird.model.reports.facts import NorthdState
from ovenbird.model.reports.heartbeat import is_reporting, is_silent
from ovenbird.plan.gateways.foreign.states import FOREIGN_KIND
from ovenbird.plan.gateways.health.partition import parse_partitions
from ovenbird.plan.status.bfd_sessions import down_by_bfd, reports_without_tunnels, sessions_needed
from ovenbird.plan.status.certificates import certificate_problems
from ovenbird.plan.status.clients import client_reasons, client_warnings
from ovenbird.plan.status.observation import Chassis, Controller, Northd, RouterView, Snapshot
from ovenbird.plan.status.reason import (
    TRAFFIC_CONTINUES,
    HealthStatus,
    Note,
    Reason,
    Remedy,
    StatusFinding,
    because,
    degraded,
    down,
    unknown,
)
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.active_backup import pacemaker_rules
from ovenbird.plan.status.rules.address_conflicts import address_rules
from ovenbird.plan.status.rules.databases import database_rules
from ovenbird.plan.status.rules.exhaustion import exhaustion_rules, exhaustion_warnings
from ovenbird.plan.status.rules.forwarding import why_not_forwarding
from ovenbird.plan.status.rules.gateways import gateway_findings, loss_warnings, unanswered_next_hops
from ovenbird.plan.status.rules.hosts import host_rules, host_warnings
from ovenbird.plan.status.rules.ip_paths import gateways_without_ip, ip_path_warnings
from ovenbird.plan.status.rules.ipsec import ipsec_rules
from ovenbird.plan.status.rules.load_balancers import load_balancer_rules, target_warnings
from ovenbird.plan.status.rules.networks import network_rules
from ovenbird.plan.status.rules.operations import operation_rules
from ovenbird.plan.status.rules.tunnels import tunnel_rules, tunnel_traffic
from ovenbird.plan.status.rules.vlans import vlan_rules
from ovenbird.plan.status.rules.workloads import workload_rules, workload_warnings

CONFIRM_STALE_S = 10.0
"""Twice the time after which a controller resigns if its writes are not confirmed."""
LAG_GRACE_S = 10.0
"""Time that a chassis may take to confirm a change in SB."""


@dataclass(frozen=True, slots=True)
class Health:
    """The health status and every reason for it, worst first."""

    verdict: HealthStatus
    reasons: tuple[Reason, ...] = ()
    warnings: tuple[StatusFinding, ...] = ()

    def about(self, section: str, subject: str) -> HealthStatus:
        """Return the status of one subject in a section."""
        return worst(reason for reason in self.reasons if reason.section == section and reason.subject == subject)


SEVERITY = (HealthStatus.HEALTHY, HealthStatus.DEGRADED, HealthStatus.DOWN)


def worst(reasons: Iterator[Reason] | tuple[Reason, ...] | list[Reason]) -> HealthStatus:
    """Return the worst status among the reasons; healthy if there are none."""
    return max((reason.verdict for reason in reasons), key=SEVERITY.index, default=HealthStatus.HEALTHY)


def evaluate_health(snapshot: Snapshot) -> Health:
    """Apply all rules to a snapshot."""
    reasons = [reason for rule in RULES for reason in rule(snapshot)]
    ordered = sorted(reasons, key=lambda reason: SEVERITY.index(reason.verdict), reverse=True)
    warnings = [finding for rule in WARNING_RULES for finding in rule(snapshot)]
    return Health(worst(ordered), tuple(ordered), (*snapshot.warnings, *warnings))


def northd_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the ovn-northd instances."""
    if not snapshot.northds:
        return
    by_state: dict[NorthdState, list[Northd]] = {state: [] for state in NorthdState}
    for northd in snapshot.northds:
        by_state[northd.state].append(northd)
    # A host that shuts down stops its ovn-northd, and may be gone before it has reported that.
    leaving = {name for name, report in snapshot.reports.items() if report.facts.leaving}
    if staying := [northd for northd in by_state[NorthdState.ACTIVE] if northd.host not in leaving]:
        by_state[NorthdState.ACTIVE] = staying
    active, unresponsive = by_state[NorthdState.ACTIVE], by_state[NorthdState.UNKNOWN]
    states = ", ".join(f"{northd.host} {northd.state.value}{_age_suffix(northd.age_s)}" for northd in snapshot.northds)
    hosts = [northd.host for northd in snapshot.northds]
    if not active and not unresponsive and any(northd.age_s is not None for northd in by_state[NorthdState.STANDBY]):
        yield degraded(Rule.NORTHD_TAKING_OVER, "northd", f"no ovn-northd has reported being active yet: {states}").on(
            *hosts
        )
    elif not active and not unresponsive:
        hint = f"changes do not reach the hosts; {TRAFFIC_CONTINUES}"
        yield down(Rule.NORTHD_NONE_ACTIVE, "northd", f"no ovn-northd is active: {states}", Note(hint)).on(*hosts)
    elif not active:
        yield unknown(Rule.NORTHD_UNKNOWN_ACTIVE, "northd", f"no ovn-northd is known to be active: {states}").on(*hosts)
    if len(active) > 1:
        yield degraded(Rule.NORTHD_TWO_ACTIVE, "northd", f"more than one ovn-northd reports being active: {states}").on(
            *hosts
        )
    for northd in snapshot.northds:
        yield from _northd(northd, is_covered=bool(active))


def _northd(northd: Northd, *, is_covered: bool) -> Iterator[Reason]:
    if northd.state in (NorthdState.STOPPED, NorthdState.PAUSED):
        yield degraded(Rule.NORTHD_MISSING, "northd", f"ovn-northd on {northd.host} is {northd.state.value}").on(
            northd.host
        )
    elif northd.state is NorthdState.UNKNOWN and northd.hangs:
        message = f"ovn-northd on {northd.host} is running but not responding: it is hung or busy with a large change"
        hint = f"if this persists, kill ovn-northd on {northd.host}; the agent restarts it"
        yield degraded(Rule.NORTHD_HANGS, "northd", message, Remedy(hint)).on(northd.host)
    elif northd.state is NorthdState.UNKNOWN and is_covered:
        message = f"the state of ovn-northd on {northd.host} is unknown{because(northd.why)}"
        yield unknown(Rule.NORTHD_UNKNOWN, "northd", message).on(northd.host)


def progress_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check that changes in NB reach SB, regardless of the state that ovn-northd reports."""
    silent_s = snapshot.northd_silent_s
    if silent_s is None or silent_s <= snapshot.northd_timeout_s:
        return
    active = [northd.host for northd in snapshot.northds if northd.state is NorthdState.ACTIVE]
    message = (
        f"ovn-northd has not updated SB for {silent_s:.0f} s: nb_cfg is {snapshot.nb_cfg} in NB and "
        f"{snapshot.sb_has} in SB"
    )
    log = f"ovn-northd.log on {', '.join(active)}" if active else "ovn-northd.log"
    hint = f"changes do not reach the hosts; {TRAFFIC_CONTINUES}. See {log}"
    yield degraded(Rule.NORTHD_BEHIND, "northd", message, Note(hint)).explained_by(*active)


def _age_suffix(age_s: float | None) -> str:
    return "" if age_s is None else f" ({age_s:.0f} s ago)"


def active_controller(seen: Controller) -> str | None:
    """Return the active controller's host: "" if there is none or the recorded one is stale, None if unknown."""
    if seen.holder and seen.confirmed_age_s is not None and seen.confirmed_age_s > CONFIRM_STALE_S:
        return "" if seen.nb_epoch is not None else None
    return seen.holder


def controller_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the active controller."""
    seen = snapshot.controller
    if seen.holder is None or seen.epoch is None:
        yield unknown(Rule.CONTROLLER_UNKNOWN, "controller", f"the active controller is unknown{because(seen.why)}")
        return
    if not seen.holder:
        yield degraded(
            Rule.CONTROLLER_NONE,
            "controller",
            "there is no active controller: changes to the desired state are not applied",
        )
        return
    if seen.nb_epoch is not None and seen.nb_epoch != seen.epoch:
        message = f"NB is at epoch {seen.nb_epoch}, but the controller on {seen.holder} has epoch {seen.epoch}"
        message += ": a controller takeover is in progress"
        yield degraded(Rule.CONTROLLER_FENCE, "controller", message).explained_by(seen.holder)
    if seen.nb_epoch is None:
        yield unknown(
            Rule.CONTROLLER_UNKNOWN, "controller", f"the controller's state in NB is unknown{because(seen.why)}"
        )
    if seen.confirmed_age_s is not None and seen.confirmed_age_s > CONFIRM_STALE_S:
        age = f"{seen.confirmed_age_s:.0f} s"
        message = f"the controller on {seen.holder} has had no NB write confirmed for {age}{because(seen.why)}"
        yield degraded(Rule.CONTROLLER_SILENT, "controller", message).explained_by(seen.holder)
    declared, held = seen.declared_revision, seen.nb_revision
    if declared is not None and held is not None and held < declared:
        yield degraded(
            Rule.CONTROLLER_BEHIND,
            "controller",
            f"NB is at revision {held}, but the desired state is at revision {declared}",
        )


def chassis_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check each chassis."""
    for chassis in snapshot.chassis:
        name = chassis.name
        if not chassis.declared:
            yield _undeclared(snapshot, chassis)
            continue
        if chassis.registered is None:
            yield unknown(
                Rule.CHASSIS_UNKNOWN, name, f"it is unknown whether {name} is registered in SB{because(chassis.why)}"
            )
        elif not chassis.registered:
            yield degraded(Rule.CHASSIS_UNREGISTERED, name, f"{name} is not registered as a chassis in SB")
        if chassis.heartbeat_age_s is None:
            message = f"the state of the agent on {name} is unknown{because(chassis.heartbeat_why)}"
            yield unknown(Rule.CHASSIS_AGENT_UNKNOWN, name, message)
        elif is_silent(chassis.heartbeat_age_s):
            age = f"{chassis.heartbeat_age_s:.0f} s"
            yield unknown(Rule.CHASSIS_AGENT_SILENT, name, f"the agent on {name} has sent no heartbeat for {age}")
        else:
            yield from _daemons(chassis)
        if chassis.registered and _lags(snapshot, chassis.nb_cfg):
            has = f"nb_cfg {chassis.nb_cfg or 0} of {snapshot.sb_cfg}"
            message = f"{name} is lagging: it has not applied the latest changes ({has})"
            yield degraded(Rule.CHASSIS_LAGGING, name, message)


def _undeclared(snapshot: Snapshot, chassis: Chassis) -> Reason:
    message = f"{chassis.name} is a chassis in SB but not a host of this cluster"
    command = f"ovenbird db exec ovn-sbctl chassis-del {shlex.quote(chassis.name)}"
    for host in snapshot.hosts:
        if host.is_chassis and host.endpoint in chassis.addresses:
            message += f": it has the address of {host.name}, {host.endpoint}, which therefore cannot register"
            remedy = Remedy.run("", command, "to delete the stale chassis")
            return degraded(Rule.CHASSIS_UNDECLARED, chassis.name, message, remedy).on(host.name)
    hint = f"add the host to the cluster, with --adopt if it still runs OVN, or delete the chassis: `{command}`"
    return degraded(Rule.CHASSIS_UNDECLARED, chassis.name, message, Remedy(hint))


def _daemons(chassis: Chassis) -> Iterator[Reason]:
    for daemon in chassis.dead_daemons:
        yield degraded(Rule.CHASSIS_DAEMON_DEAD, chassis.name, f"{daemon} is not running on {chassis.name}")
    if chassis.connected is False:
        message = f"ovn-controller on {chassis.name} is not connected to SB"
        hint = "a standby gateway cannot take over without this connection"
        yield degraded(Rule.CHASSIS_DISCONNECTED, chassis.name, message, Note(hint))


def _lags(snapshot: Snapshot, nb_cfg: int | None) -> bool:
    if snapshot.sb_cfg is None:
        return False
    is_recent = snapshot.sb_cfg_age_s is not None and snapshot.sb_cfg_age_s <= LAG_GRACE_S
    return (nb_cfg or 0) < (snapshot.sb_cfg_due if is_recent else snapshot.sb_cfg)


def unreachable_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report hosts that their BFD peers see as down. BFD detects this long before a heartbeat is missed."""
    for name in sorted(down_by_bfd(snapshot)):
        by = ", ".join(sorted({one.host for one in snapshot.bfd if one.peer == name and one.up is False}))
        if reports_without_tunnels(snapshot, name):
            message = f"{name} is up, but its tunnels carry no traffic: BFD to it is down on {by}"
            traffic = tunnel_traffic(snapshot.ipsec)
            hint = f"On {name}, run `ovs-vsctl show`, and check that {traffic} is open in both directions"
        else:
            message = f"{name} is down or unreachable: BFD to it is down on {by}"
            hint = f"check the power and network of {name}; its last report is out of date"
        yield degraded(Rule.CHASSIS_DEAD, name, message, Remedy(hint))


def bfd_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the BFD sessions that gateway groups need."""
    reported = {(one.host, one.peer): one.up for one in snapshot.bfd if one.up is not None and is_reporting(one.age_s)}
    known = {chassis.name for chassis in snapshot.chassis}  # `check` reports a listed chassis that does not exist
    for first, second in filter(known.issuperset, sessions_needed(snapshot.all_routers)):
        ends = [reported[pair] for pair in ((first, second), (second, first)) if pair in reported]
        subject = f"{first}-{second}"
        if not ends:
            yield unknown(Rule.BFD_UNKNOWN, subject, f"the state of BFD between {first} and {second} is unknown").on(
                first, second
            )
        elif not all(ends):
            yield degraded(Rule.BFD_DOWN, subject, f"BFD between {first} and {second} is down").on(first, second)


def is_gateway_up(snapshot: Snapshot, name: str) -> bool | None:
    """Return whether a gateway is up, based on its registration and its peers' BFD state; None if unknown."""
    seen = next((chassis for chassis in snapshot.chassis if chassis.name == name), None)
    if seen is not None and seen.registered is False:
        return False
    fresh = [one for one in snapshot.bfd if one.up is not None and is_reporting(one.age_s)]
    # Two gateways that the controller has found partitioned see each other down, although both work.
    partitioned = [pair for pair, known in parse_partitions(snapshot.apart).items() if not known.lost]
    by_others = [one.up for one in fresh if one.peer == name and frozenset((one.host, name)) not in partitioned]
    if by_others:
        # The peers' view overrides the gateway's own last report.
        return any(by_others)
    if any(one.up for one in fresh if one.host == name):
        return True
    if seen is None or seen.registered is None or seen.heartbeat_age_s is None:
        return None
    return True if is_reporting(seen.heartbeat_age_s) else None


def gateway_liveness(snapshot: Snapshot) -> dict[str, bool | None]:
    """Return whether each active or standby gateway of any router is up."""
    names = {name for router in snapshot.all_routers for name in _candidates(router)}
    return {name: is_gateway_up(snapshot, name) for name in names}


def router_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check each router that has a gateway port."""
    if snapshot.routers is None:
        yield unknown(
            Rule.ROUTER_UNKNOWN, "routers", f"the routers' active gateways are unknown{because(snapshot.routers_why)}"
        )
        return
    live = gateway_liveness(snapshot)
    stranded = [router.name for router in snapshot.routers if _has_no_gateway(router, live)]
    without_ip = gateways_without_ip(snapshot)
    cut_off = {one.name: why for one in snapshot.routers if (why := why_not_forwarding(snapshot, one, without_ip))}
    verdict = HealthStatus.DOWN if len({*stranded, *cut_off}) == len(snapshot.routers) else HealthStatus.DEGRADED
    for router in snapshot.routers:
        if router.name in stranded:
            yield _no_gateway_reason(router, verdict)
        elif router.name in cut_off:
            yield _not_forwarding_reason(router, cut_off[router.name], verdict)
        elif router.active is None:
            message = f"the active gateway of {router.name} is unknown{because(router.why)}"
            yield unknown(Rule.ROUTER_UNKNOWN, router.name, message)
        else:
            yield from _moved(router)
            yield from _standby_reasons(router, live, snapshot.drained)
    for router in snapshot.managed_routers:
        # `rules.workloads` reports a foreign router without a live gateway.
        if not _has_no_gateway(router, live):
            yield from _standby_reasons(router, live, snapshot.drained)


def gateway_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the gateways themselves: their health checks, their SB connections and partitions between them."""
    yield from gateway_findings(snapshot)
    yield from unanswered_next_hops(snapshot)


def why_unhealthy(snapshot: Snapshot, router: RouterView, name: str) -> str:
    """Return why a gateway is unhealthy for a router; "" if it is healthy or no reason is known."""
    if router.lacking is not None:
        return router.lacking.get(name, "")
    there = (one for one in snapshot.fitness if one.name == name and one.physnet == router.physnet)
    return next((one.unfit or "; ".join(one.bad) for one in there), "")


def _candidates(router: RouterView) -> set[str]:
    return {name for name, _ in router.gateways} | ({router.active} if router.active else set())


def _has_no_gateway(router: RouterView, live: dict[str, bool | None]) -> bool:
    return router.active == "" or (router.active is not None and live.get(router.active) is False)


def _no_gateway_reason(router: RouterView, verdict: HealthStatus) -> Reason:
    cause = (
        f"{router.active} is unreachable and no standby has taken over"
        if router.active
        else "no gateway has claimed its port"
    )
    candidates = ", ".join(name for name, _ in router.gateways)
    # SB lists no candidates if no gateway is eligible, or if ovn-northd has not updated SB yet.
    hint = (
        Note(f"candidate gateways: {candidates}")
        if candidates
        else Remedy("SB lists no gateway for this router: run `ovenbird gateway list`")
    )
    message = f"{router.name} has no active gateway: {cause}"
    reason = (down if verdict is HealthStatus.DOWN else degraded)(Rule.ROUTER_NO_GATEWAY, router.name, message, hint)
    return reason.explained_by(*_candidates(router))


def _not_forwarding_reason(router: RouterView, why: str, verdict: HealthStatus) -> Reason:
    message = f"{router.name} has no external traffic: its gateway {router.active} does not forward ({why})"
    reason = (down if verdict is HealthStatus.DOWN else degraded)(Rule.ROUTER_NOT_FORWARDING, router.name, message)
    return reason.explained_by(router.active or "")


def _moved(router: RouterView) -> Iterator[Reason]:
    preferred = router.gateways[0][0] if router.gateways else router.active
    if preferred and router.active != preferred:
        message = f"{router.name} is active on {router.active} instead of its preferred gateway {preferred}"
        yield degraded(Rule.ROUTER_MOVED, router.name, message).explained_by(preferred)


def _standby_reasons(router: RouterView, live: dict[str, bool | None], drained: frozenset[str]) -> Iterator[Reason]:
    dead = [name for name, _ in router.gateways if live.get(name) is False]
    if len(router.gateways) > 1 and len(router.gateways) - len(dead) <= 1:
        message = f"{router.name} has no standby gateway (down: {', '.join(dead)})"
        yield degraded(
            Rule.ROUTER_LAST_GATEWAY,
            router.name,
            message,
            Note("one more gateway failure stops its north-south traffic"),
        ).explained_by(*dead)
        return
    others = standbys(router, live)
    if others and drained.issuperset(others):
        message = f"{router.name} has no standby gateway (drained: {', '.join(others)})"
        command = f"ovenbird gateway undrain {others[0]}"
        remedy = Remedy(f"Run `{command}` when the maintenance is finished", command)
        yield degraded(Rule.ROUTER_DRAINED_STANDBY, router.name, message, remedy).explained_by(*others)


def standbys(router: RouterView, live: Mapping[str, bool | None]) -> list[str]:
    """Return a router's standby gateways in failover order, drained ones included. See `gateway_liveness`."""
    return [name for name, _ in router.gateways if name != router.active and live.get(name) is not False]


def certificate_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the hosts' certificates."""
    for problem in certificate_problems(snapshot.certificates, snapshot.at_s, snapshot.manual_tls_dir):
        yield degraded(*problem)


def client_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the clients of NB and SB."""
    return client_reasons(snapshot.client_needs)


def problem_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Report the declared objects that the controller cannot realise."""
    for problem in snapshot.problems or ():
        kind, _, name = problem.subject.partition("/")
        if kind == FOREIGN_KIND:
            hint = "Move it in that system, or run `ovenbird gateway move` to try again"
            yield degraded(
                Rule.FOREIGN_ROUTER_DISPUTED, name, f"the foreign router {name} {problem.detail}", Remedy(hint)
            )
        else:
            yield degraded(Rule.PROBLEM, problem.subject, f"{problem.subject}: {problem.detail}")


RULES: tuple[Callable[[Snapshot], Iterator[Reason]], ...] = (
    network_rules,
    unreachable_rules,
    host_rules,
    exhaustion_rules,
    database_rules,
    pacemaker_rules,
    northd_rules,
    progress_rules,
    controller_rules,
    chassis_rules,
    bfd_rules,
    router_rules,
    gateway_rules,
    tunnel_rules,
    ipsec_rules,
    vlan_rules,
    address_rules,
    workload_rules,
    load_balancer_rules,
    certificate_rules,
    client_rules,
    operation_rules,
    problem_rules,
)
WARNING_RULES: tuple[Callable[[Snapshot], Iterable[StatusFinding]], ...] = (
    host_warnings,
    loss_warnings,
    ip_path_warnings,
    workload_warnings,
    exhaustion_warnings,
    target_warnings,
    lambda snapshot: client_warnings(snapshot.client_needs),
)
