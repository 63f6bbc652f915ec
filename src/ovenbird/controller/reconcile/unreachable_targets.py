"""Excludes the load balancer targets on hosts that clients cannot reach. `plan.workloads.target_paths` decides.

An exclusion is a part of a load balancer's rows in NB, so the reconciler is its only writer (ADR 0056).
"""

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping

from ovenbird.controller.events import TARGETS_LOST, TARGETS_RESTORED, Events
from ovenbird.controller.gateways.view import GatewayView
from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.store import Store
from ovenbird.model.objects.kinds import Key, Router
from ovenbird.model.reports.load_balancers import Exclusion
from ovenbird.plan.northbound.load_balancers import excluded_in
from ovenbird.plan.objects.gateway_ports import gateway_port_names
from ovenbird.plan.objects.virtual_ips import balancers_of
from ovenbird.plan.status.load_balancers import by_target, load_balancer_view
from ovenbird.plan.status.observation import LoadBalancerView
from ovenbird.plan.workloads.target_paths import Hosts, Paths, exclusions, observe

CHECK_INTERVAL_S = 0.25
INTERVAL_PER_HOST_S = 0.001
"""A large cluster is checked less often: 1,000 hosts and 10 gateways take 13 ms."""


class UnreachableTargets:
    """The exclusions that the reconciler compiles load balancers with."""

    def __init__(
        self,
        store: Store,
        nb: NbWatch,
        sb: SbWatch,
        gateways: GatewayView,
        events: Events,
        *,
        bound: Callable[[], Mapping[str, str] | None],
    ) -> None:
        """`bound` returns the host of each port, or None if that is unknown."""
        self._store, self._nb, self._sb = store, nb, sb
        self._gateways = gateways
        self._events = events
        self._bound = bound
        self.excluded: Mapping[str, frozenset[Exclusion]] = {}
        """By load balancer. It keeps its last value while SB cannot be read."""
        self._paths = Paths()
        self._excluded_ports: dict[str, str] = {}
        """Excluded port -> its host."""
        self._inherited: frozenset[str] = frozenset()
        """The ports that the previous controller had excluded. They get one more hold-down."""
        self._taken_over_s = -math.inf
        self._inputs: object = None

    async def run(self, changed: Callable[[], None]) -> None:
        """Observe the paths until cancelled. A standby does so too, because the fault may also end the active one."""
        while True:
            before = self._path_states()
            self._observe()
            if self._path_states() != before:
                changed()
            await asyncio.sleep(max(CHECK_INTERVAL_S, INTERVAL_PER_HOST_S * len(self._store.cluster.hosts)))

    def _path_states(self) -> object:
        return self._paths.broken.keys(), self._paths.last_broken_s.keys()

    def _observe(self) -> None:
        bound, checked = self._bound(), self._checked_ports()
        if bound is not None and not checked:
            self._paths = Paths()
            return
        cluster, nodes = self._store.cluster, self._store.state.nodes
        chassis = {host.name for host in cluster.hosts if host.is_chassis}
        reports = {} if bound is None else self._gateways.reports()
        hosts = Hosts(
            reports={name: facts for name, facts in reports.items() if name in chassis},
            gateways=frozenset(self._gateways.names),
            answering={name for name in chassis if name in nodes and nodes[name].facts.tunnels is not None},
            with_targets={bound[port] for port in checked if port in bound} if bound else frozenset(),
        )
        self._paths = observe(self._paths, hosts, time.monotonic(), cluster.gateways.hold_down_s)

    def _checked_ports(self) -> set[str]:
        return {row["logical_port"] for row in self._sb.replica.table("Service_Monitor").values()}

    def dead_hosts(self) -> dict[str, str]:
        """Return the hosts that neither report nor forward, so that their last health check results are stale."""
        return {
            host: why
            for host, why in self._gateways.dead().items()
            if not self._gateways.has_heartbeat(host) and host not in self._paths.reached
        }

    def is_excluded(self, port: str) -> bool:
        """Return whether any listener excludes a port."""
        return port in self._excluded_ports

    def take_over(self, announced: Mapping[str, str]) -> None:
        """Start with the exclusions that the previous controller wrote to NB."""
        inventory, bound = self._store.inventory, self._bound() or {}
        in_nb = {name: excluded_in(self._nb.index, name) for name in inventory.of_kind("LoadBalancer")}
        self.excluded = {name: excluded for name, excluded in in_nb.items() if excluded}
        self._excluded_ports = {
            port: bound.get(port, "")
            for view in self._views(self.excluded, announced)
            for port in _ports_of(view, self.excluded[view.name])
        }
        self._inherited, self._taken_over_s, self._inputs = frozenset(self._excluded_ports), time.monotonic(), None

    def follow(self, announced: Mapping[str, str]) -> set[Key]:
        """Decide again, and return the load balancers whose exclusions have changed."""
        if time.monotonic() - self._taken_over_s >= self._store.cluster.gateways.hold_down_s:
            self._inherited = frozenset()
        if not (self._paths.last_broken_s or self.excluded) or (bound := self._bound()) is None:
            return set()
        inventory, active_gateways = self._store.inventory, self._gateways.active_gateways()
        in_sb = (bound, announced, active_gateways, dict(self._sb.replica.table("Service_Monitor")))
        inputs = (self._path_states(), self._inherited, inventory, inventory.version, in_sb)
        if inputs == self._inputs:
            return set()
        before, self._inputs = self.excluded, inputs
        self._decide(bound, announced, active_gateways)
        return {Key("LoadBalancer", name) for name, _ in before.items() ^ self.excluded.items()}

    def _decide(
        self, bound: Mapping[str, str], announced: Mapping[str, str], active_gateways: Mapping[str, str | None]
    ) -> None:
        paths, inventory = self._paths, self._store.inventory
        affected = {host for _, host in paths.last_broken_s}
        suspects = self._inherited.union(port for port in self._checked_ports() if bound.get(port) in affected)
        balancers = {key.name for port in suspects for key in balancers_of(Key("Port", port), inventory)}
        excluded, reasons = {}, {}
        for view in self._views(balancers, announced):
            if view.is_internal:
                continue  # its clients do not use the tunnels that the gateways report on
            origin = active_gateways.get(self._gateway_port(view)) or ""
            path_of = {target.served_by: (origin, bound.get(target.served_by, "")) for target in view.targets}
            unreachable = {port for port, path in path_of.items() if path in paths.broken}
            recovering = {
                port for port, path in path_of.items() if path in paths.last_broken_s or port in self._inherited
            }
            if view.is_checked and (own := exclusions(view.listeners, unreachable=unreachable, recovering=recovering)):
                excluded[view.name] = own
                for port in _ports_of(view, own):
                    reasons[port] = paths.broken.get(path_of[port], "its host was unreachable a moment ago")
        self.excluded = excluded
        self._announce(reasons, bound)

    def _gateway_port(self, view: LoadBalancerView) -> str:
        """Return the gateway port at which a load balancer's traffic enters, or ""."""
        router = self._store.inventory.spec(Router, view.router)
        return gateway_port_names(view.router, router)[0] if router else ""

    def _views(self, balancers: Iterable[str], announced: Mapping[str, str]) -> list[LoadBalancerView]:
        inventory, monitors = self._store.inventory, by_target(self._sb.service_monitors().values())
        declared = inventory.of_kind("LoadBalancer")
        return [load_balancer_view(declared[name], inventory, monitors, announced) for name in balancers]

    def _announce(self, reasons: Mapping[str, str], bound: Mapping[str, str]) -> None:
        """Emit one event for each host with ports that have become excluded, or no longer are."""
        before = self._excluded_ports
        self._excluded_ports = {port: bound.get(port) or before.get(port, "") for port in reasons}
        lost, restored = defaultdict[str, list[str]](list), defaultdict[str, list[str]](list)
        for port in sorted(reasons.keys() - before.keys()):
            lost[self._excluded_ports[port]].append(port)
        for port in sorted(before.keys() - reasons.keys()):
            restored[before[port]].append(port)
        for host, ports in lost.items():
            self._events.emit(TARGETS_LOST, host=host, ports=ports, why=reasons[ports[0]])
        for host, ports in restored.items():
            self._events.emit(TARGETS_RESTORED, host=host, ports=ports)


def _ports_of(view: LoadBalancerView, excluded: Iterable[Exclusion]) -> set[str]:
    sockets = {target for _, target in excluded}
    return {target.served_by for target in view.targets if target.socket in sockets}
