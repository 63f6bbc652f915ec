"""Derives the condition of each host, gateway, router, workload and address from the health reasons. Pure.

The web UI, the metrics and the health endpoints all use these states and derive none of their own. An object is healthy
only if no reason concerns it or its dependencies, and no evidence about it is missing.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property

from ovenbird.model.objects.kinds import FloatingIP
from ovenbird.plan.objects.gateway_ports import router_of
from ovenbird.plan.status.assessment import Health, gateway_liveness, why_unhealthy
from ovenbird.plan.status.bfd_sessions import reports_without_tunnels
from ovenbird.plan.status.observation import RouterView, Snapshot
from ovenbird.plan.status.reachability import cut_off_hosts, is_reachable, unresponsive_hosts
from ovenbird.plan.status.reason import HealthStatus, Reason
from ovenbird.plan.status.rule import Rule
from ovenbird.plan.status.rules.gateways import is_gateway_healthy
from ovenbird.plan.status.rules.load_balancers import LoadBalancerHealth, TargetState
from ovenbird.plan.workloads.inventory import GatewayPort, State, Workload

HEALTHY, WARNING, BAD, DRAINED, UNKNOWN = "well", "care", "bad", "drained", "unknown"
WORST_FIRST = (BAD, WARNING, UNKNOWN, DRAINED, HEALTHY)
_BAD_RULES = (Rule.ROUTER_NO_GATEWAY, Rule.ROUTER_NOT_FORWARDING, Rule.LOAD_BALANCER_NO_TARGET, Rule.PROBLEM)
_NO_GATEWAY = (Rule.ROUTER_NO_GATEWAY, Rule.ROUTER_UNKNOWN)
_CENTRAL_SECTIONS = ("database", "northd")
"""Sections whose subject is a service."""
_NOT_FORWARDING = (*_CENTRAL_SECTIONS, "certificate", "client", "pacemaker", "workload", "foreign_router")
"""Sections that have no bearing on whether a host forwards packets."""
_SHORT_NOTES: dict[str, str] = {
    Rule.ROUTER_LAST_GATEWAY: "no standby",
    Rule.ROUTER_DRAINED_STANDBY: "no standby",
    Rule.ROUTER_MOVED: "not on its preferred gateway",
    Rule.ROUTER_NO_GATEWAY: "no gateway",
    Rule.ROUTER_NOT_FORWARDING: "its gateway does not forward",
    Rule.ROUTER_UNKNOWN: "gateway unknown",
    Rule.PROBLEM: "cannot be realised",
}
"""Short forms of messages."""


@dataclass(frozen=True, slots=True)
class Condition:
    """A state with a short explanation."""

    state: str = HEALTHY
    note: str = ""


def worst_of(conditions: Iterable[Condition]) -> Condition:
    """Return the worst condition; the first one if several are equally bad."""
    return min(conditions, key=lambda each: WORST_FIRST.index(each.state), default=Condition())


def _condition_of(reason: Reason) -> Condition:
    is_bad = reason.rule in _BAD_RULES or (
        reason.verdict is HealthStatus.DOWN and reason.section not in _CENTRAL_SECTIONS
    )
    state = UNKNOWN if reason.is_unknown or reason.rule.endswith("unknown") else BAD if is_bad else WARNING
    return Condition(state, _SHORT_NOTES.get(reason.rule, reason.message))


class Conditions:
    """The conditions of all objects in one evaluated snapshot."""

    def __init__(self, snapshot: Snapshot, health: Health) -> None:
        self.snapshot = snapshot
        self._live = gateway_liveness(snapshot)
        self._down = {host for host, is_down in unresponsive_hosts(snapshot, health.reasons).items() if is_down}
        self._down |= {reason.subject for reason in health.reasons if reason.rule == Rule.CHASSIS_DEAD}
        self.cut_off = frozenset(cut_off_hosts(health.reasons))
        """The hosts that have lost only the management network."""
        self._about = defaultdict[str, list[Reason]](list)
        self._about_host = defaultdict[str, list[Reason]](list)
        self._healthy: dict[str, bool | None] = {}
        self._broken = set[tuple[str, str]]()
        hosts = {*(one.name for one in snapshot.chassis), *(one.host for one in snapshot.northds)}
        for reason in health.reasons:
            self._about[reason.subject].append(reason)
            named = self._hosts_of(reason, hosts)
            for host in named:
                self._about_host[host].append(reason)
            if (
                reason.section in ("bfd", "tunnel")
                and _condition_of(reason).state != UNKNOWN
                and len(named - self._down) == 2
            ):
                self._broken.add((min(named), max(named)))
        self._router_ports = defaultdict[str, list[RouterView]](list)
        for port in snapshot.routers or ():
            self._router_ports[router_of(port.name)].append(port)

    def _hosts_of(self, reason: Reason, hosts: set[str]) -> set[str]:
        named = hosts & reason.hosts
        if not reason.hosts and reason.section != "router":  # a router may have the name of a host
            return hosts & {reason.subject}
        if reason.section in _CENTRAL_SECTIONS:
            return named
        return (named & self._down) or named  # if one host of a pair is down, blame only that one

    def host(self, name: str) -> Condition:
        """Return the condition of a host in all its roles."""
        return self._host(name, (), is_drained=name in self.snapshot.drained)

    def _host(self, name: str, ignored: tuple[str, ...], *, is_drained: bool = False) -> Condition:
        if name in self._down:
            return self._unreachable(name)
        if name in self.cut_off:
            return Condition(WARNING, "cut off from the management network")
        found = [_condition_of(reason) for reason in self._about_host.get(name, ()) if reason.section not in ignored]
        if not self.snapshot.is_store_readable:
            found.append(Condition(UNKNOWN, "its report is unavailable"))
        return worst_of([*found, Condition(DRAINED, "drained") if is_drained else Condition()])

    def gateway(self, name: str, port: RouterView | None = None) -> Condition:
        """Return a gateway's health for one gateway port, or for all ports that it could serve."""
        if name in self._down or self._live.get(name) is False:
            return self._unreachable(name)
        if name in self.snapshot.drained:
            return Condition(DRAINED, "drained")
        if why := why_unhealthy(self.snapshot, port, name) if port else self._why_unhealthy(name):
            return Condition(WARNING, f"unhealthy: {why}")
        is_known = self._live.get(name, True) and self.is_gateway_healthy(name) is not None
        # The health checks that this gateway port needs were evaluated above.
        found = [self._host(name, (*_NOT_FORWARDING, "gateway") if port else _NOT_FORWARDING)]
        return worst_of(found if is_known else [*found, Condition(UNKNOWN, "no recent health checks")])

    def _why_unhealthy(self, name: str) -> str:
        there = (one for one in self.snapshot.fitness if one.name == name)
        return next(("; ".join(one.bad) or one.unfit or "in hold-down" for one in there), "")

    def _unreachable(self, name: str) -> Condition:
        if name not in self._down and reports_without_tunnels(self.snapshot, name):
            return Condition(BAD, "its tunnels are down")
        return Condition(BAD, "not responding" if is_reachable(self.snapshot, name) else "down or unreachable")

    def is_gateway_healthy(self, name: str) -> bool | None:
        """Whether a gateway passes all its health checks; None while evidence is missing."""
        if name not in self._healthy:
            self._healthy[name] = is_gateway_healthy(self.snapshot, name)
        return self._healthy[name]

    def uplink(self, name: str, physnet: str) -> Condition:
        """Return whether a gateway reaches a physical network."""
        is_cut = any(one.bad for one in self.snapshot.fitness if (one.name, one.physnet) == (name, physnet))
        if is_cut or name in self._down or self._live.get(name) is False:
            return Condition(BAD, "no gateway can reach it")
        return (
            Condition() if self.is_gateway_healthy(name) is not None else Condition(UNKNOWN, "no recent health checks")
        )

    def physnet(self, physnet: str, gateways: Iterable[str]) -> Condition:
        """Return whether any of these gateways reaches a physical network."""
        found = (self.uplink(name, physnet) for name in gateways)
        return max(
            found,
            key=lambda each: WORST_FIRST.index(each.state),
            default=Condition(UNKNOWN, "no gateway has an uplink to it"),
        )

    def broken_tunnels(self) -> list[tuple[str, str]]:
        """Return the pairs of hosts whose tunnel fails although both are up."""
        return sorted(self._broken)

    def standbys(self, port: RouterView) -> list[str]:
        """Return the standby gateways that are known to be able to take over a gateway port."""
        return [name for name, _ in port.gateways if name != port.active and self.gateway(name, port).state == HEALTHY]

    def declared(self, kind: str, name: str) -> Condition:
        """Return the condition of one declared object."""
        found = [_condition_of(reason) for reason in self._about.get(f"{kind}/{name}", ())]
        is_known = self.snapshot.problems is not None
        return worst_of(found if is_known else [*found, Condition(UNKNOWN, "not known to be realised")])

    def router_port(self, port: RouterView) -> Condition:
        """Return the condition of a router's gateway port, including its standbys."""
        reasons = [_condition_of(reason) for reason in self._about.get(port.name, ()) if reason.section == "router"]
        return worst_of([self.forwarding(port), *reasons])

    def forwarding(self, port: RouterView) -> Condition:
        """Return whether a router's gateway port passes traffic now."""
        cut_off = (one for one in self._about.get(port.name, ()) if one.rule == Rule.ROUTER_NOT_FORWARDING)
        if reason := self.without_gateway(port) or next(cut_off, None):
            return _condition_of(reason)
        active = self.gateway(port.active or "", port)
        if active.state in (HEALTHY, DRAINED):
            return Condition()
        return Condition(active.state, f"gateway {port.active}: {active.note}")

    def without_gateway(self, port: RouterView) -> Reason | None:
        """Return the reason why a gateway port is not known to have a live gateway, if there is one."""
        return next((one for one in self._about.get(port.name, ()) if one.rule in _NO_GATEWAY), None)

    def why_not_forwarding(self, port: RouterView) -> str:
        """Return why a gateway port has no live gateway, or one that fails a required check; otherwise ""."""
        if reason := self.without_gateway(port):
            return reason.message
        why = why_unhealthy(self.snapshot, port, port.active or "")
        is_failing = why and self.uplink(port.active or "", port.physnet).state == BAD  # not merely in hold-down
        return f"{port.name} is active on {port.active}, which is unhealthy: {why}" if is_failing else ""

    def router(self, name: str) -> Condition:
        """Return the condition of a router with all its gateway ports."""
        return worst_of(
            [self.declared("Router", name), *self._unlisted(), *map(self.router_port, self.router_ports(name))]
        )

    def router_ports(self, router: str) -> list[RouterView]:
        """Return a router's gateway ports."""
        return self._router_ports.get(router, [])

    def _unlisted(self) -> Iterator[Condition]:
        if self.snapshot.routers is None:
            yield Condition(UNKNOWN, _SHORT_NOTES[Rule.ROUTER_UNKNOWN])

    def _behind_router(self, router: str) -> Iterator[Condition]:
        """Yield the conditions that a router passes on to the addresses behind it."""
        for found in (
            self.declared("Router", router),
            *self._unlisted(),
            *map(self.forwarding, self.router_ports(router)),
        ):
            if found.state != HEALTHY:
                yield Condition(found.state, f"Router/{router}: {found.note}")

    @cached_property
    def _workload_hosts(self) -> dict[str, Condition]:
        """The condition of each host with workloads, as far as it affects them."""
        running = self.snapshot.running
        ignored = (*_NOT_FORWARDING, "gateway", "address")
        return {name: self._host(name, ignored) for name in {*running.by_host, *running.bound.values()}}

    def _workload_host(self, host: str) -> Condition:
        there = self._workload_hosts[host]
        if host in self.cut_off:
            return Condition(UNKNOWN, f"{host} is cut off from the management network")
        if there.state == BAD or host in self.snapshot.running.down:
            return Condition(UNKNOWN, f"{host} is down" if host in self._down else f"{host} is not reporting")
        if self.snapshot.running.unreadable:
            return Condition(UNKNOWN, "SB cannot be read")
        return there

    def workload(self, each: Workload) -> Condition:
        """Return whether a workload has network connectivity."""
        if each.fault is not None:
            return Condition(WARNING if each.fault.is_guest_error else BAD, each.detail)
        if each.state not in (State.ATTACHED, State.UNKNOWN):
            return Condition(WARNING, each.detail or each.state.value)
        own = Condition(UNKNOWN, each.detail) if each.state is State.UNKNOWN else Condition()
        return worst_of([self._workload_host(each.host), own])

    def gateway_port(self, each: GatewayPort) -> Condition:
        """Return the condition of a foreign router's gateway port."""
        if not each.host:
            return Condition(BAD, "no gateway has claimed it")
        if self.snapshot.running.unreadable:
            return Condition(UNKNOWN, "SB cannot be read")
        there = self.gateway(each.host)
        reasons = [one for one in self._about.get(each.router, ()) if one.section == "foreign_router"]
        reasons += [one for one in self._about.get(each.managed_as, ()) if one.section == "router"]
        return worst_of([*map(_condition_of, reasons), Condition() if there.state == DRAINED else there])

    @cached_property
    def workloads(self) -> dict[str, Workload]:
        """Workloads by port. If a port is on two hosts, the one that it is bound to."""
        bound = self.snapshot.running.bound
        found = {each.port: each for each in self.snapshot.running.workloads()}
        return found | {
            each.port: each for each in self.snapshot.running.workloads() if bound.get(each.port) == each.host
        }

    def floating_ip(self, name: str, spec: FloatingIP, router: str) -> Condition:
        """Return whether a floating IP leads to a workload with network connectivity."""
        if workload := self.workloads.get(spec.port):
            port = self.workload(workload)
        elif host := self.snapshot.running.bound.get(spec.port):
            port = self._workload_host(host)
        else:
            port = Condition(
                UNKNOWN, "SB cannot be read" if self.snapshot.running.unreadable else "no guest is running"
            )
        return worst_of(
            [self.declared("FloatingIP", name), *(() if spec.distributed else self._behind_router(router)), port]
        )

    def load_balancer(self, each: LoadBalancerHealth) -> Condition:
        """Return whether a load balancer is known to serve connections with all its targets."""
        counts = Counter(one.state for one in each.targets.values())
        note = ", ".join(f"{counts[state]} {state.value}" for state in TargetState if counts[state])
        note = f"targets: {note or 'none'}" + ("" if each.view.is_checked else "; no health check")
        if each.dead_listeners(by_cluster=True):
            state = BAD
        elif counts.keys() - {TargetState.UP, TargetState.UNKNOWN, TargetState.UNCHECKED}:
            state = WARNING
        else:
            state = HEALTHY if counts.keys() == {TargetState.UP} else UNKNOWN
        gateways = () if each.view.is_internal else self._behind_router(each.view.router)
        others = [*gateways, self.declared("LoadBalancer", each.view.name)]
        return worst_of([Condition(state, note), *others])
