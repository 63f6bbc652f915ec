"""Health rules for load balancers. Pure.

| rule | triggers when |
|---|---|
| load_balancer.no_target | a listener has no live target, and one of its targets is lost |
| load_balancer.target_lost | a target is lost, and others remain |
| load_balancer.in_vlan | its address is in a VLAN network, whose workloads cannot resolve it |
| load_balancer.unknown | a running target has had no health check result for longer than the check needs |

A target is lost when its host is down or unreachable, or the cluster fails to provide its port. A guest that is
stopped, or whose service fails the check, is a warning and does not change the health status.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ovenbird.model.problems import first_few
from ovenbird.model.reports.load_balancers import Listener, TargetView
from ovenbird.plan.status.bfd_sessions import down_by_bfd
from ovenbird.plan.status.observation import LoadBalancerView, Snapshot
from ovenbird.plan.status.reason import UNKNOWN_GRACE_S, Reason, Remedy, StatusFinding, degraded, unknown, warning
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.networks import without_management

MAX_WARNINGS = 20


class TargetState(Enum):
    """Whether a target serves connections, and if not, why."""

    UP = "up"
    FAILING = "failing"
    """Its guest is running and fails the health check."""
    STOPPED = "stopped"
    """Its port is not bound on any host."""
    LOST = "lost"
    UNKNOWN = "unknown"
    UNCHECKED = "unchecked"
    """Its guest is running, and there is no health check."""


_DEAD = frozenset((TargetState.FAILING, TargetState.STOPPED, TargetState.LOST))


@dataclass(frozen=True, slots=True)
class TargetHealth:
    """The state of a target, and the evidence."""

    state: TargetState
    why: str = ""
    is_overdue: bool = False
    """Whether its host should have reported a health check result long ago."""


@dataclass(frozen=True, slots=True)
class LoadBalancerHealth:
    """A load balancer with the health of each target."""

    view: LoadBalancerView
    targets: Mapping[TargetView, TargetHealth]

    @property
    def subject(self) -> str:
        """The subject of its reasons."""
        return f"LoadBalancer/{self.view.name}"

    def dead_listeners(self, *, by_cluster: bool) -> list[Listener]:
        """Return the listeners without a live target: those with a lost target if `by_cluster`, else the rest."""
        found = ((each, self._states(each)) for each in self.view.listeners)
        return [each for each, states in found if states <= _DEAD and (TargetState.LOST in states) == by_cluster]

    @property
    def is_serving(self) -> bool:
        """Whether every listener has a target that passes the health check."""
        return bool(self.view.listeners) and all(TargetState.UP in self._states(each) for each in self.view.listeners)

    def _states(self, listener: Listener) -> set[TargetState]:
        return {self.targets[one].state for one in listener.targets}


def load_balancer_health(snapshot: Snapshot) -> tuple[LoadBalancerHealth, ...]:
    """Return the state of every target, for the health status, the warnings, the metrics and the web UI."""
    if not snapshot.load_balancers:
        return ()
    lost, stale = _lost_ports(snapshot), _stale_hosts(snapshot)

    def evaluate(view: LoadBalancerView, target: TargetView) -> TargetHealth:
        host = snapshot.running.bound.get(target.served_by)
        if snapshot.running.unreadable:
            return TargetHealth(TargetState.UNKNOWN, "SB cannot be read")
        if target.served_by in lost:
            return TargetHealth(TargetState.LOST, lost[target.served_by])
        if host is not None and view.is_excluded(target):
            return TargetHealth(TargetState.LOST, f"the tunnels to {host} are down, or have only just recovered")
        if target.holder == "":
            return TargetHealth(TargetState.STOPPED, "no holder has announced its address with a gratuitous ARP")
        if host is None:
            return TargetHealth(TargetState.STOPPED, "its guest is not running")
        if host in stale:
            return TargetHealth(TargetState.UNKNOWN, f"{host} reports no results")
        return _by_check(view, target, host)

    return tuple(
        LoadBalancerHealth(view, {target: evaluate(view, target) for target in view.targets})
        for view in snapshot.load_balancers
    )


def _by_check(view: LoadBalancerView, target: TargetView, host: str) -> TargetHealth:
    monitor = target.monitor
    if view.first_result_s is None:
        return TargetHealth(TargetState.UNCHECKED)
    if monitor is None or monitor.is_online is None:
        is_overdue = monitor is not None and monitor.pending_s > view.first_result_s + UNKNOWN_GRACE_S
        return TargetHealth(TargetState.UNKNOWN, f"no health check result from {host} yet", is_overdue)
    if monitor.is_online:
        return TargetHealth(TargetState.UP)
    return TargetHealth(TargetState.FAILING, f"{target.socket} is not responding")


def _lost_ports(snapshot: Snapshot) -> dict[str, str]:
    """Return the ports that are down because of a fault in the cluster, each with the cause."""
    running = snapshot.running
    # A host whose agent does not report is not down as long as BFD to it is up.
    bfd_up = {one.peer for one in snapshot.bfd if one.up and one.host in snapshot.reports} - down_by_bfd(snapshot)
    alive = bfd_up.union(without_management(snapshot))
    dead = {host: f"{host} is down" for host in running.down if host not in alive}
    found = {port: dead[host] for port, host in running.bound.items() if host in dead}
    for each in running.workloads():
        if running.bound.get(each.port, each.host) != each.host:
            continue
        if each.host in dead:
            found[each.port] = dead[each.host]
        elif each.fault is not None and not each.fault.is_guest_error:
            found[each.port] = f"on {each.host}, {each.detail}"
    return found


def _stale_hosts(snapshot: Snapshot) -> set[str]:
    """Return the hosts whose last results may be stale, because only a working ovn-controller updates them."""
    return {
        *snapshot.running.down,
        *(one.name for one in snapshot.chassis if one.dead_daemons or one.connected is False),
    }


def load_balancer_rules(snapshot: Snapshot) -> Iterator[Reason]:
    """Check the load balancers."""
    for each in load_balancer_health(snapshot):
        subject, hint = each.subject, f"run `ovenbird describe lb {each.view.name}` to list its targets"
        lost = _describe_targets(
            {one: health for one, health in each.targets.items() if health.state is TargetState.LOST}
        )
        hosts = _hosts_of_lost_targets(snapshot, each)
        if dead := each.dead_listeners(by_cluster=True):
            message = f"{subject} has no live target for {first_few([one.socket for one in dead])} after losing {lost}"
            yield degraded(Rule.LOAD_BALANCER_NO_TARGET, subject, message, Remedy(hint)).explained_by(*hosts)
        elif lost:
            effect = "" if each.view.is_checked else "; it has no health check, so it still sends connections there"
            message = f"{subject} lost {lost}{effect}"
            yield degraded(Rule.LOAD_BALANCER_TARGET_LOST, subject, message, Remedy(hint)).explained_by(*hosts)
        if network := each.view.unserved_network:
            message = (
                f"the workloads of Network/{network} cannot reach {subject} in their VLAN with this version of OVN"
            )
            step = "Give the load balancer an address in a network of the same router that has no `physnet`"
            yield degraded(Rule.LOAD_BALANCER_IN_VLAN, subject, message, Remedy(step))
        if overdue := _describe_targets({one: health for one, health in each.targets.items() if health.is_overdue}):
            message = f"{subject} sends connections to targets of unknown health: {overdue}"
            yield unknown(
                Rule.LOAD_BALANCER_UNKNOWN, subject, message, Remedy(f"see ovn-controller.log on that host; {hint}")
            )


def _hosts_of_lost_targets(snapshot: Snapshot, balancer: LoadBalancerHealth) -> set[str]:
    ports = {target.served_by for target, health in balancer.targets.items() if health.state is TargetState.LOST}
    if not ports:
        return set()
    running = snapshot.running
    bound = {running.bound[port] for port in ports if port in running.bound}
    return bound | {workload.host for workload in running.workloads() if workload.port in ports}


def _describe_targets(targets: Mapping[TargetView, TargetHealth]) -> str:
    return first_few(list(dict.fromkeys(f"Port/{one.port} ({health.why})" for one, health in targets.items())))


def target_warnings(snapshot: Snapshot) -> list[StatusFinding]:
    """Return warnings about failed guests behind load balancers, those without a live target first."""
    balancers = load_balancer_health(snapshot)
    warnings = []
    for balancer in balancers:
        if dead := balancer.dead_listeners(by_cluster=False):
            message = f"{balancer.subject} has no live target for {first_few([listener.socket for listener in dead])}"
            warnings.append(warning("load_balancer.guests_down", balancer.subject, message))
    warnings += dict.fromkeys(finding for balancer in balancers for finding in _excluded_targets(balancer))
    if (more := len(warnings) - MAX_WARNINGS) <= 1:
        return warnings
    summary = replace(warnings[MAX_WARNINGS], message=f"and {more} more warnings about load balancers")
    return [*warnings[:MAX_WARNINGS], summary]


def _excluded_targets(each: LoadBalancerHealth) -> Iterator[StatusFinding]:
    for target, health in each.targets.items():
        if health.state not in _DEAD:
            continue
        if target.is_offline or each.view.is_excluded(target):
            message = f"{each.subject} sends no connections to Port/{target.port}: {health.why}"
            yield warning("load_balancer.target_excluded", each.subject, message)
        elif health.state is TargetState.STOPPED and not each.view.is_checked:
            message = f"{each.subject} has no health check and still sends connections to Port/{target.port}"
            yield warning("load_balancer.target_stopped", each.subject, f"{message}: {health.why}")
