"""A view of the gateways: which are healthy and since when, which are drained, and where routers are active.

Every central host has this view, so each can answer API requests. It makes no decisions. Anything that SB or the
Ovenbird database cannot provide right now is unknown; earlier values are never reused.
"""

import math
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from ovenbird.controller.gateways.foreign_ports import ForeignPorts
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.records import GatewayChangeRecord, NodeRecord
from ovenbird.controller.store.store import Store
from ovenbird.model.clock import is_future
from ovenbird.model.cluster import Role
from ovenbird.model.objects.kinds import Network
from ovenbird.model.replies import ActiveSince
from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S, is_reporting, is_silent
from ovenbird.model.reports.sections import CpuPressureReport
from ovenbird.plan.backups.sb_seed import RESTORED_KEY
from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S, bfd_timers
from ovenbird.plan.gateways.decision import State
from ovenbird.plan.gateways.health import partition, readiness
from ovenbird.plan.gateways.health.bfd_vote import bfd_endpoints, dead_peers, has_only_new_sessions
from ovenbird.plan.gateways.health.readiness import Readiness, ReadinessState
from ovenbird.plan.gateways.order.members import conditions_of, declared_state, foreign_state, with_missed
from ovenbird.plan.gateways.order.overrides import read_overrides
from ovenbird.plan.gateways.order.priorities import with_unreported_claim
from ovenbird.plan.gateways.ports import Ports, actual_senders, read_ports
from ovenbird.plan.gateways.routes.ecmp import workload_hops
from ovenbird.plan.gateways.snapshot import (
    Report,
    Request,
    Snapshot,
    current_facts,
    has_no_controller,
    silent_with_tunnel_network,
    stalled_senders,
)
from ovenbird.plan.gateways.values import Gateways, RouterState
from ovenbird.plan.objects.gateway_ports import GatewayPort
from ovenbird.plan.objects.rows import Placement
from ovenbird.plan.status.impact.drain import bfd_pair
from ovenbird.plan.status.silence import MAX_GAP_S


class GatewayView:
    """Reads the snapshots for the placement decision, and answers questions about the gateways."""

    def __init__(
        self,
        node: str,
        store: Store,
        sb: SbWatch,
        heartbeat_age_s: Callable[[str], float | None],
        *,
        foreign: ForeignPorts,
        bound: Callable[[], Mapping[str, str] | None],
    ) -> None:
        """`node` is this host. `bound` returns the host of each bound port, or None while SB cannot be read."""
        self.foreign = foreign
        self.state = State()
        """The state of the placement decision. Only the active controller's `GatewayPlacement` writes it."""
        self._observed = ReadinessState()
        self._node = node
        self._store = store
        self._sb = sb
        self._heartbeat_age_s = heartbeat_age_s
        self._bound = bound
        self._alone_s = -math.inf
        self._ports = Ports()
        self._ports_checked: object = None
        self._ports_source: object = None

    @property
    def names(self) -> tuple[str, ...]:
        """Every gateway of the cluster."""
        return tuple(host.name for host in self._store.cluster.hosts if Role.GATEWAY in host.roles)

    @property
    def ports(self) -> Ports:
        """All gateway ports. This is the same object until something changes that they are made from."""
        state = self._store.state
        foreign = self.foreign.tracked()
        if self._ports_checked == (state, state.version, foreign):
            return self._ports
        self._ports_checked = (state, state.version, foreign)

        inventory = state.inventory
        source: list[object] = [foreign, *inventory.of_kind("Router").values()]
        source += inventory.of_kind("ExternalNetwork").values()
        for network in inventory.of_kind("Network").values():
            if isinstance(network.spec, Network) and network.spec.physnet is not None:
                source.append(network)
        source.append(workload_hops(inventory))
        if source != self._ports_source:
            self._ports_source = source
            self._ports = read_ports(inventory, foreign, manages_foreign=self.foreign.is_on)
        return self._ports

    def snapshot(self) -> Snapshot:
        """Return the current input of the placement decision."""
        state = self._store.state
        chassis = self._sb.chassis()
        progress = self._sb.chassis_private()
        confirms = {}
        if (nb_cfg := self._sb.nb_cfg) is not None:
            confirms = {name: row["nb_cfg"] >= nb_cfg for name, row in progress.items()}
        restored = {name for name, row in chassis.items() if RESTORED_KEY in row["external_ids"]}
        return Snapshot(
            cluster=self._store.cluster,
            ports=self.ports,
            drained=frozenset(state.drained),
            requests={
                port: Request(gateway=home.gateway, cause=home.cause, number=home.request)
                for port, home in state.homes.items()
            },
            reports=self._reports(),
            majority_age_s=self._majority_age_s(),
            registered=frozenset(chassis.keys() & progress.keys()) if self._sb.synced else None,
            nb_cfg=nb_cfg,
            confirms=confirms,
            confirmed={name: row["nb_cfg"] for name, row in progress.items()},
            overrides=read_overrides(state.marks),
            not_rejoined=frozenset(restored - progress.keys()),
            active=self.active_gateways(),
            senders=self._senders_by_port,
            bound=self._bound,
        )

    def observe(self) -> tuple[Gateways, float]:
        """Return the current state of the gateways and the time of the observation.

        The time for which a gateway has been healthy is counted from these calls, and from the placement decisions.
        """
        now_s = time.monotonic()
        self._observed, gateways = readiness.observe(self.latest_readiness, self.snapshot(), now_s)
        return gateways, now_s

    @property
    def latest_readiness(self) -> ReadinessState:
        """The result of the last observation or decision."""
        return max(self._observed, self.state.readiness, key=lambda state: state.at_s)

    def stalled_senders(self) -> dict[str, frozenset[str]]:
        """Return, by gateway port, the senders that report an ovn-controller that is silent, down or without SB."""
        return stalled_senders(self.snapshot()) if self._sb.synced else {}

    def _reports(self) -> dict[str, Report]:
        now_s = time.time()
        nodes = self._store.state.nodes
        return {name: report_of(node, now_s, self._heartbeat_age_s(name)) for name, node in nodes.items()}

    def _senders_by_port(self) -> dict[str, frozenset[str]]:
        groups = {port: self._sb_group(port) for port in self.ports.rows}
        senders = self._sb.senders_by_group(set(groups.values()))
        referenced = {port: senders.get(group, frozenset()) for port, group in groups.items()}
        return actual_senders(referenced, self.ports, self._store.state.inventory, self._bound(), self.names)

    def _sb_group(self, port: str) -> str:
        foreign = self.ports.foreign
        return foreign[port].gateways.sb_name if port in foreign else port

    def _majority_age_s(self) -> float:
        """Return how long ago the databases certainly had the majority. With Raft, every commit proves that."""
        cluster = self._store.cluster
        standbys = [host.name for host in cluster.centrals if cluster.is_active_backup and host.name != self._node]
        return partition.time_since_majority_s([self._heartbeat_age_s(name) for name in standbys])

    def unreachable(self) -> dict[str, str]:
        """Return the chassis that are down or isolated, each with the evidence. Their last reports are stale."""
        dead = dead_peers(bfd_endpoints(self._reports()))
        reasons = dict.fromkeys(dead, "its peers report its BFD sessions down")
        for host in self._store.cluster.hosts:
            if host.is_chassis and host.name not in dead and is_silent(age_s := self._heartbeat_age_s(host.name)):
                reasons[host.name] = f"no heartbeat for {age_s:.0f} s"
        return reasons

    def dead(self) -> dict[str, str]:
        """Return the `unreachable` chassis that no longer forward. A missing heartbeat may only mean a stopped agent.

        For a chassis that no BFD session monitors, tunnel probes decide if they use another network. Otherwise the
        heartbeat is the only evidence. It does not count while all chassis are silent, nor until all have had time to
        return: this host is then more likely to be the one cut off.
        """
        now_s = time.monotonic()
        ages_s = (self._heartbeat_age_s(host.name) for host in self._store.cluster.hosts if host.is_chassis)
        if not any(is_reporting(age_s, MAX_GAP_S) for age_s in ages_s):
            self._alone_s = now_s
        was_alone = now_s - self._alone_s <= HEARTBEAT_STALE_S

        reports = self._reports()
        endpoints = list(bfd_endpoints(reports))
        silent = silent_with_tunnel_network(self._store.cluster, reports)
        watched = {endpoint.peer for endpoint in endpoints if endpoint.has_heartbeat}
        watched |= {host for host, answers in silent.items() if answers is not False}
        dead = dead_peers(endpoints)
        return {
            host: why for host, why in self.unreachable().items() if host in dead or not (was_alone or host in watched)
        }

    def about_to_be_ready(self) -> list[str]:
        """Return the gateways that are about to become healthy, as of the last observation."""
        reports = self._reports()
        unready = (name for name in self.names if not self.readiness(name).healthy)
        return [name for name in unready if readiness.is_about_to_be_ready(reports.get(name))]

    def unable_to_follow(self) -> set[str]:
        """Return the chassis that can neither pause nor confirm a change. A busy one can."""
        return {*self.unreachable(), *(name for name, report in self._reports().items() if has_no_controller(report))}

    async def await_new_sessions(self) -> None:
        """Wait briefly while a host that reports looks dead only because its BFD sessions have not come up yet."""

        def are_known() -> bool:
            reports = self._reports()
            return not any(has_only_new_sessions(host, reports) for host in dead_peers(bfd_endpoints(reports)))

        with suppress(TimeoutError):
            await self._store.wait_for(are_known, timeout_s=HANDSHAKE_S)

    def readiness(self, name: str) -> Readiness:
        """Return a gateway's readiness at the last observation."""
        return self.latest_readiness.statuses.get(name, Readiness(healthy=None, why="not evaluated yet"))

    def cpu_pressure(self) -> dict[str, CpuPressureReport]:
        """Return the CPU pressure of each host that has a recent heartbeat."""
        return {name: node.facts.strain for name, node in self._store.state.nodes.items() if self.has_heartbeat(name)}

    def has_heartbeat(self, name: str) -> bool:
        """Whether a host's report is current."""
        return is_reporting(self._heartbeat_age_s(name))

    def active_gateways(self) -> dict[str, str | None]:
        """Return the active gateway of each gateway port; None if it is unknown or there is none."""
        carriers = self._sb.carriers() if self._sb.synced else {}
        return {name: carriers.get(port.binding) for name, port in self.ports.rows.items()}

    def _declared_ports(self) -> list[GatewayPort]:
        return [port for port in self.ports.rows.values() if isinstance(port, GatewayPort)]

    async def wait_active(self, wanted: Mapping[str, str], *, timeout_s: float) -> None:
        """Wait until each gateway port is active on its wanted gateway. Raises TimeoutError."""

        def are_there() -> bool:
            active_gateways = self.active_gateways()
            return all(active_gateways.get(port, gateway) == gateway for port, gateway in wanted.items())

        await self._sb.changing.wait_for(are_there, timeout_s=timeout_s)

    async def wait_confirmed(self, chassis: Collection[str], nb_cfg: int, *, timeout_s: float) -> None:
        """Wait until these chassis have confirmed `nb_cfg`. Raises TimeoutError."""
        await self._sb.changing.wait_for(lambda: self._sb.confirmed(chassis, nb_cfg), timeout_s=timeout_s)

    def senders(self, ports: Collection[str]) -> frozenset[str]:
        """Return the hosts that send traffic through these gateway ports and have a recent heartbeat."""
        hosts = self._sb.senders({self._sb_group(port) for port in ports}) if self._sb.synced else frozenset[str]()
        return frozenset(name for name in hosts if self.has_heartbeat(name))

    def reports(self) -> dict[str, HostFacts]:
        """Return the reports that are recent enough to move a router."""
        return current_facts(self._reports())

    def bfd_pairs(self, placement: Placement) -> dict[str, frozenset[str]]:
        """Return the gateway ports whose two gateways are each other's only BFD peer, with those gateways."""
        pinned = self.pinned
        lists = {name: (name, tuple(dict(listed))) for name, listed in placement.routers.items() if name not in pinned}
        for name, port in self.foreign.everything().items():
            lists[name] = (port.gateways.sb_name, port.gateways.order)
        senders = self._sb.senders_by_group({group for group, _ in lists.values()}) if self._sb.synced else {}
        up = self._sb.chassis().keys() - self.dead().keys()
        pairs = {name: bfd_pair(listed, senders.get(group, ()), up) for name, (group, listed) in lists.items()}
        return {name: pair for name, pair in sorted(pairs.items()) if pair}

    def distributed_ports(self) -> dict[str, str]:
        """Return the logical router port of each gateway port that is not a gateway router."""
        return {port.name: port.port for port in self.ports.rows.values() if port.binding != port.port}

    def macs(self) -> dict[str, str]:
        """Return the MAC address of each gateway port."""
        return {port.name: port.mac for port in self.ports.rows.values()}

    @property
    def pinned(self) -> frozenset[str]:
        """The gateway ports that are implemented as gateway routers."""
        return frozenset(port.name for port in self._declared_ports() if port.pinned)

    @property
    def detect_ms(self) -> int:
        """The maximum time that BFD needs to detect a dead gateway."""
        return bfd_timers(self._store.cluster, self.cpu_pressure(), time.time()).detect_ms

    def routers(self, placement: Placement, gateways: Gateways) -> list[RouterState]:
        """Return the state of every gateway port that has a gateway in `placement`, and of the managed foreign ones."""
        partitions = partition.parse_partitions(placement.partitioned)
        conditions = conditions_of(self.snapshot(), gateways, self.state.assessment, partitions)
        declared = (port for name, port in self.ports.declared.items() if name in placement.routers)
        routers = [declared_state(port, placement, conditions) for port in declared]
        routers += [foreign_state(port, port.gateways.order, conditions) for port in self.foreign.managed().values()]
        earlier = placement.earlier
        routers = [with_missed(one, earlier.get(one.name, ()), conditions) for one in routers]
        return [with_unreported_claim(one, gateways) for one in routers]


def report_of(node: NodeRecord, now_s: float, heartbeat_age_s: float | None) -> Report:
    """Return a host's record as the placement decision reads it. `now_s` is Unix time."""
    return Report(
        facts=node.facts,
        boot_id=node.boot_id,
        physnets=node.physnets,
        age_s=node.age_s(now_s),
        heartbeat_age_s=heartbeat_age_s,
        is_late=node.is_late,
    )


def latest_changes(changes: Mapping[tuple[int, str], GatewayChangeRecord]) -> dict[str, GatewayChangeRecord]:
    """Return the latest change of each gateway port. One from a clock that was ahead hides none that followed it."""
    now_s = time.time()
    ordered = sorted(changes.values(), key=lambda change: (not is_future(change.at_ms / 1000, now_s), change.at_ms))
    return {change.router: change for change in ordered}


def active_since(latest: Mapping[str, GatewayChangeRecord], port: str, active: str | None) -> ActiveSince:
    """Return when (Unix ms) and why a gateway port moved to `active`; both are None if no longer recorded."""
    last = latest.get(port)
    if last is None or not active or last.after != active:
        return {"since_ms": None, "cause": None}
    return {"since_ms": last.at_ms, "cause": last.cause}
