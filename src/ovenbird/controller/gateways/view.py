"""A read-only view of the gateways: which are healthy and since when, which are drained, and where routers are active.

Every central host has this view, so each can answer API requests. It makes no decisions. Anything that SB or the
Ovenbird database cannot provide right now is unknown; earlier values are never reused.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Iterator, Mapping

from ovenbird.controller.gateways.foreign_ports import ForeignPorts
from ovenbird.controller.gateways.scheduler import gateways, router_needs, router_states
from ovenbird.controller.ovn.sb_watch import SbWatch
from ovenbird.controller.store.records import GatewayChangeRecord, NodeRecord
from ovenbird.controller.store.store import Store
from ovenbird.model.cluster import Role
from ovenbird.model.objects.kinds import Network
from ovenbird.model.replies import ActiveSince
from ovenbird.model.reports.facts import CONNECTED, NO_FACTS, DaemonReport, HostFacts
from ovenbird.model.reports.heartbeat import HEARTBEAT_STALE_S, REPORT_VALID_S, is_reporting, is_silent
from ovenbird.model.reports.sections import CpuPressureReport
from ovenbird.plan.backups.sb_seed import RESTORED_KEY
from ovenbird.plan.chassis.tunnels import answers_probes
from ovenbird.plan.gateways import partition
from ovenbird.plan.gateways.bfd import BfdEndpoint, bfd_timers, dead_peers
from ovenbird.plan.gateways.failback import Gateways, RouterState
from ovenbird.plan.gateways.foreign_lists import ForeignPort
from ovenbird.plan.gateways.foreign_states import gateway_physnets, router_state
from ovenbird.plan.gateways.health import Requirements, is_impaired
from ovenbird.plan.gateways.partition import seen_by
from ovenbird.plan.gateways.path_loss import Path
from ovenbird.plan.gateways.placement import is_eligible
from ovenbird.plan.gateways.readiness import GatewayFacts, Readiness, ReadinessWatch
from ovenbird.plan.objects.gateway_ports import GatewayPort, gateway_ports_of, router_of
from ovenbird.plan.objects.rows import Placement
from ovenbird.plan.status.drain import bfd_pair
from ovenbird.plan.status.silence import MAX_GAP_S

REQUIRED_DAEMONS = ("ovs-vswitchd", "ovn-controller")
"""A gateway cannot serve routers without these daemons."""
NO_PLACEMENT = Placement()


class GatewayView:
    """Observes gateways. Call `observe` regularly: the time a gateway has been healthy is counted from those calls."""

    def __init__(
        self,
        store: Store,
        sb: SbWatch,
        heartbeat_age_s: Callable[[str], float | None],
        *,
        foreign: ForeignPorts,
        unhealthy: Callable[[], Mapping[str, frozenset[str]]] = dict,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`unfit` returns, for each gateway port, the gateways that its health checks rule out."""
        self._store = store
        self._sb = sb
        self.foreign = foreign
        self._heartbeat_age_s = heartbeat_age_s
        self._unhealthy = unhealthy
        self._clock = clock
        self._alone_s = -math.inf
        self._watch = ReadinessWatch(float(store.cluster.gateways.lost_after_s))

    @property
    def names(self) -> tuple[str, ...]:
        """Every gateway of the cluster."""
        return tuple(host.name for host in self._store.cluster.hosts if Role.GATEWAY in host.roles)

    def observe(self) -> tuple[Gateways, float]:
        """Return the current state of the gateways and the time of the observation."""
        now_s = self._clock()
        dead = dead_peers(self._watchers()) if self._store.synced else frozenset[str]()
        healthy_since_s = self._watch.update(self._facts(dead), now_s)
        nodes = self._store.state.nodes
        leaving = {name for name in self.names if name in nodes and nodes[name].facts.leaving}
        seen = seen_by(self.hosts())
        restored = {name for name, row in self._sb.chassis().items() if RESTORED_KEY in row["external_ids"]}
        known = Gateways(
            drained=frozenset(self._store.state.drained | leaving),
            healthy_since_s=healthy_since_s,
            dead=dead,
            seen_by=seen,
            weights={host.name: host.weight for host in self._store.cluster.hosts if host.weight != 1},
            zones={host.name: host.zone for host in self._store.cluster.hosts if host.zone},
            lost=self._watch.lost(now_s) - self._without_management(),
            awaited=frozenset(restored - self._sb.chassis_private().keys()),
            stalled=self.stalled_senders(),
            impaired=frozenset(name for name in self.names if name in nodes and is_impaired(nodes[name].facts.fitness)),
        )
        return known, now_s

    def stalled_senders(self) -> dict[str, frozenset[str]]:
        """Return, by gateway port, the senders that report an ovn-controller that is silent, down or without SB."""
        nodes = self._store.state.nodes
        silent = (name for name, node in nodes.items() if node.facts.controller not in (None, CONNECTED))
        # A switch without flows sends nothing.
        hosts = {name for name in silent if self.has_heartbeat(name) and nodes[name].facts.held is False}
        cut_off = self._without_management()
        if not ((hosts or cut_off) and self._sb.synced):
            return {}
        groups = {port.name: port.name for port in self._ports()}
        groups |= {name: port.gateways.sb_name for name, port in self.foreign.tracked().items()}
        senders = self._sb.senders_by_group(set(groups.values()))
        found = {port: senders.get(group, frozenset()) & (hosts | cut_off) for port, group in groups.items()}
        for port, active in self.active_gateways().items() if cut_off else ():
            if active is not None and active in cut_off:
                found[port] = found.get(port, frozenset()) | {active}
        return {port: names for port, names in found.items() if names}

    def hosts(self, placed: Placement = NO_PLACEMENT) -> tuple[partition.Host, ...]:
        """Return the state of every chassis, including its BFD view of the others."""
        known, wanted = self._sb.synced, self._sb.nb_cfg
        private = self._sb.chassis_private()
        matter: set[str] = set()
        foreign = self.foreign.tracked()
        for port, active in self.active_gateways().items():
            listed = foreign[port].gateways.order if port in foreign else dict(placed.routers.get(port, ()))
            matter.update((active,) if active else listed)
        found = []
        for host in self._store.cluster.hosts:
            if host.is_chassis:
                progress = private.get(host.name) if known else None
                node = self._store.state.nodes.get(host.name)
                found.append(
                    partition.Host(
                        name=host.name,
                        is_gateway=Role.GATEWAY in host.roles,
                        heartbeat_age_s=self._heartbeat_age_s(host.name),
                        confirms=progress["nb_cfg"] >= wanted if progress is not None and wanted is not None else None,
                        matters=host.name in matter,
                        bfd=node.facts.bfd_up if node else {},
                        failed_peer=node.facts.southbound.failed_peer if node and node.facts.southbound else "",
                    )
                )
        return tuple(found)

    def majority_age_s(self, here: str) -> float:
        """Return how long ago the databases certainly had the majority. With Raft, every commit proves that."""
        cluster = self._store.cluster
        standbys = [host.name for host in cluster.centrals if cluster.is_active_backup and host.name != here]
        return partition.time_since_majority_s([self._heartbeat_age_s(name) for name in standbys])

    def unreachable(self) -> dict[str, str]:
        """Return the chassis that are down or isolated, each with the evidence. Their last reports are stale."""
        dead = dead_peers(self._watchers()) if self._store.synced else frozenset[str]()
        found = dict.fromkeys(dead, "its peers report its BFD sessions down")
        for host in self._store.cluster.hosts:
            age_s = self._heartbeat_age_s(host.name) if host.is_chassis and host.name not in found else None
            if is_silent(age_s):
                found[host.name] = f"no heartbeat for {age_s:.0f} s"
        return found

    def dead(self) -> dict[str, str]:
        """Return the `unreachable` chassis that no longer forward. A missing heartbeat may only mean a stopped agent.

        For a chassis that no BFD session monitors, tunnel probes decide if they use another network. Otherwise the
        heartbeat is the only evidence. It does not count while all chassis are silent, nor until all have had time to
        return: this host is then more likely to be the one cut off.
        """
        ages_s = (self._heartbeat_age_s(host.name) for host in self._store.cluster.hosts if host.is_chassis)
        if not any(is_reporting(age_s, MAX_GAP_S) for age_s in ages_s):
            self._alone_s = self._clock()
        was_alone = self._clock() - self._alone_s <= HEARTBEAT_STALE_S
        watched = {one.peer for one in self._watchers() if one.has_heartbeat}
        watched |= {host for host, answers in self._silent_with_tunnel_network().items() if answers is not False}
        dead = dead_peers(self._watchers())
        return {
            host: why for host, why in self.unreachable().items() if host in dead or not (was_alone or host in watched)
        }

    def _silent_with_tunnel_network(self) -> dict[str, bool | None]:
        """Return the chassis that may have lost only the management network, and whether each answers tunnel probes."""
        hosts = (host.name for host in self._store.cluster.hosts if host.has_tunnel_network and host.is_chassis)
        silent = [name for name in hosts if not self.has_heartbeat(name)]
        reports = {name: facts.tunnels for name, facts in self.reports().items()} if silent else {}
        return {name: answers_probes(name, reports) for name in silent}

    def _without_management(self) -> set[str]:
        """Return the chassis that keep forwarding by the gateway priorities that they last saw."""
        return {name for name, answers in self._silent_with_tunnel_network().items() if answers}

    def _watchers(self) -> Iterator[BfdEndpoint]:
        for name, node in self._store.state.nodes.items():
            has_heartbeat = bool(node.facts.bfd) and self.has_heartbeat(name)
            for peer, is_up in node.facts.bfd_up.items():
                yield BfdEndpoint(host=name, peer=peer, up=is_up, has_heartbeat=has_heartbeat)

    def readiness(self, name: str) -> Readiness:
        """Return a gateway's readiness at the last observation."""
        return self._watch.statuses.get(name, Readiness(healthy=None, why="not evaluated yet"))

    def is_working(self, port: str, gateway: str) -> bool:
        """Whether a gateway was healthy at the last observation, and passes the health checks of a gateway port."""
        return bool(self.readiness(gateway).healthy) and gateway not in self._unhealthy().get(port, ())

    def cpu_pressure(self) -> dict[str, CpuPressureReport]:
        """Return the CPU pressure of each host that has a recent heartbeat."""
        return {name: node.facts.strain for name, node in self._store.state.nodes.items() if self.has_heartbeat(name)}

    def has_heartbeat(self, name: str) -> bool:
        """Whether a host's report is current."""
        return is_reporting(self._heartbeat_age_s(name))

    def active_gateways(self) -> dict[str, str | None]:
        """Return the active gateway of each gateway port; None if it is unknown or there is none."""
        seen = self._sb.carriers() if self._sb.synced else {}
        return {port.name: seen.get(port.binding) for port in self._ports()}

    def _ports(self) -> Iterator[GatewayPort | ForeignPort]:
        yield from self.foreign.tracked().values()
        for declared in self._store.inventory.of_kind("Router").values():
            yield from gateway_ports_of(declared)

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
        foreign = self.foreign.tracked()
        groups = {foreign[port].gateways.sb_name if port in foreign else port for port in ports}
        found = self._sb.senders(groups) if self._sb.synced else frozenset[str]()
        return frozenset(name for name in found if self.has_heartbeat(name))

    def paths(self, needs: Mapping[str, Requirements]) -> dict[str, Path]:
        """Return the path of each gateway port that has these requirements. Ports that move together share one."""
        inventory, foreign, macs = self._store.inventory, self.foreign.tracked(), self.macs()
        hosts, declared = gateways(self._store.cluster, self._store.state.nodes), tuple(router_needs(inventory))
        groups = {one.name: one.name for one in declared} | {
            name: one.gateways.sb_name for name, one in foreign.items()
        }
        senders = self._sb.senders_by_group(set(groups.values()))
        lists: dict[str, object] = {one.name: (one.together, "" if one.together else one.name) for one in declared}
        lists |= {name: one.gateways.uuid for name, one in foreign.items()}
        eligible = {one.name: tuple(host.name for host in hosts if is_eligible(host, one)) for one in declared}
        eligible |= {name: one.gateways.owner_order for name, one in foreign.items()}
        found: dict[object, Path] = {}
        for port in lists.keys() & needs.keys():
            networks = (each.spec for each in inventory.networks_of(router_of(port)))
            path = Path(
                need=needs[port],
                gateways=frozenset(eligible[port]),
                senders=senders.get(groups[port], frozenset()),
                vlans=frozenset(
                    f"{one.physnet}:{one.vlan}" for one in networks if isinstance(one, Network) and one.vlan
                ),
                macs=frozenset({macs.get(port, "")}),
            )
            found[lists[port]] = found.get(lists[port], path) | path
        return {port: found[key] for port, key in lists.items() if key in found}

    def reports(self) -> dict[str, HostFacts]:
        """Return the reports that are recent enough to move a router."""
        nodes = self._store.state.nodes.items()
        return {name: node.facts for name, node in nodes if is_reporting(self._heartbeat_age_s(name), REPORT_VALID_S)}

    def bfd_pairs(self, placement: Placement) -> dict[str, frozenset[str]]:
        """Return the gateway ports whose two gateways are each other's only BFD peer, with those gateways."""
        pinned = self.pinned
        lists = {name: (name, tuple(dict(listed))) for name, listed in placement.routers.items() if name not in pinned}
        lists |= {name: (one.gateways.sb_name, one.gateways.order) for name, one in self.foreign.everything().items()}
        senders = self._sb.senders_by_group({group for group, _ in lists.values()}) if self._sb.synced else {}
        up = self._sb.chassis().keys() - self.dead().keys()
        found = {name: bfd_pair(listed, senders.get(group, ()), up) for name, (group, listed) in lists.items()}
        return {name: pair for name, pair in sorted(found.items()) if pair}

    def distributed_ports(self) -> dict[str, str]:
        """Return the logical router port of each gateway port that is not a gateway router."""
        return {port.name: port.port for port in self._ports() if port.binding != port.port}

    def macs(self) -> dict[str, str]:
        """Return the MAC address of each gateway port."""
        return {port.name: port.mac for port in self._ports()}

    def next_hops(self) -> dict[str, Mapping[str, Mapping[str, str]]]:
        """Return next hops' MAC addresses by gateway, ExternalNetwork and IP address, from current reports only."""
        nodes = self._store.state.nodes
        return {
            name: nodes[name].facts.fitness.neighbors
            for name in self.names
            if name in nodes and self.has_heartbeat(name)
        }

    def neighbors(self) -> dict[str, Mapping[str, str]]:
        """Return next hops' MAC addresses by router port and IP address, as seen by the port's active gateway."""
        active_gateways, reported = self.active_gateways(), self.next_hops()
        found: dict[str, Mapping[str, str]] = {}
        for declared in self._store.inventory.of_kind("Router").values():
            for port in gateway_ports_of(declared):
                if macs := reported.get(active_gateways.get(port.name) or "", {}).get(port.network):
                    found[port.port] = macs
        return found

    @property
    def pinned(self) -> frozenset[str]:
        """The gateway ports that are implemented as gateway routers."""
        routers = self._store.inventory.of_kind("Router").values()
        return frozenset(port.name for declared in routers for port in gateway_ports_of(declared) if port.pinned)

    @property
    def detect_ms(self) -> int:
        """The maximum time that BFD needs to detect a dead gateway."""
        return bfd_timers(self._store.cluster, self.cpu_pressure(), time.time()).detect_ms

    def routers(self, placement: Placement) -> list[RouterState]:
        """Return the state of every gateway port that has a gateway in `placement`, and of the managed foreign ones."""
        state, active_gateways = self._store.state, self.active_gateways()
        unhealthy, physnets = self._unhealthy(), gateway_physnets(self._store.cluster)
        partitions = partition.parse_partitions(placement.partitioned)
        foreign = (
            router_state(
                port,
                port.gateways.order,
                physnets,
                partitions,
                active=active_gateways.get(name),
                unhealthy=unhealthy.get(name, frozenset()),
                preferred=state.homes[name].gateway if name in state.homes else "",
            )
            for name, port in self.foreign.managed().items()
        )
        declared = router_states(self._store.cluster, state, placement, active_gateways, placement.routers, unhealthy)
        return [*declared, *foreign]

    def _facts(self, dead: Collection[str]) -> Iterator[GatewayFacts]:
        known, wanted = self._sb.synced, self._sb.nb_cfg
        chassis, private = self._sb.chassis(), self._sb.chassis_private()
        for name in self.names:
            progress = private.get(name) if known else None
            node = self._store.state.nodes.get(name)
            facts = node.facts if node else NO_FACTS
            running = facts.running
            yield GatewayFacts(
                name=name,
                registered=(name in chassis and progress is not None) if known else None,
                behind=progress["nb_cfg"] < wanted if progress is not None and wanted is not None else None,
                heartbeat_age_s=self._heartbeat_age_s(name),
                daemons_run=all(running[each] for each in REQUIRED_DAEMONS)
                if set(REQUIRED_DAEMONS) <= running.keys()
                else None,
                held=facts.held,
                connected=facts.is_connected,
                dead=name in dead,
                bfd=tuple(facts.bfd_up.values()),
                incarnation=_incarnation(node),
            )


def _incarnation(node: NodeRecord | None) -> str:
    if node is None or not node.facts.daemons:
        return ""
    pids = [node.facts.daemons.get(name, DaemonReport()).pid for name in REQUIRED_DAEMONS]
    return f"{node.boot_id} {pids}"


def latest_changes(changes: Mapping[tuple[int, str], GatewayChangeRecord]) -> dict[str, GatewayChangeRecord]:
    """Return the latest change of each gateway port."""
    found: dict[str, GatewayChangeRecord] = {}
    for change in changes.values():
        if change.router not in found or found[change.router].at_ms < change.at_ms:
            found[change.router] = change
    return found


def active_since(latest: Mapping[str, GatewayChangeRecord], port: str, active: str | None) -> ActiveSince:
    """Return when (Unix ms) and why a gateway port moved to `active`; both are None if no longer recorded."""
    last = latest.get(port)
    if last is None or not active or last.after != active:
        return {"since_ms": None, "cause": None}
    return {"since_ms": last.at_ms, "cause": last.cause}
