"""What this process sees of gateways: which are good and since when, which are drained, and who carries which router.

It looks, and decides nothing: every central host has one, so that questions are answered everywhere. What SB or the
Ovenbird database does not say just now is not known. It must never be filled from what was known before.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping

from ovenbird.controller.declared.records import NodeRecord
from ovenbird.controller.declared.sb_watch import SbWatch
from ovenbird.controller.declared.store import Store
from ovenbird.controller.gateways.scheduler import router_states
from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.cpu_pressure_facts import CpuPressureReport
from ovenbird.model.facts import NO_FACTS, DaemonReport
from ovenbird.plan.declared.gateway_ports import gateway_ports_of
from ovenbird.plan.declared.rows import Placement
from ovenbird.plan.gateways import partition
from ovenbird.plan.gateways.bfd_timers import bfd_timers
from ovenbird.plan.gateways.dead_peers import BfdEndpoint, dead_peers
from ovenbird.plan.gateways.failback import Gateways, RouterState
from ovenbird.plan.gateways.partition import seen_by
from ovenbird.plan.gateways.readiness import HEARTBEAT_TIMEOUT_S, GatewayFacts, Readiness, ReadinessWatch
from ovenbird.plan.health.assessment import HEARTBEAT_STALE_S

REQUIRED_DAEMONS = ("ovs-vswitchd", "ovn-controller")
"""Daemons without which a host carries nothing."""
NO_PLACEMENT = Placement()


class GatewayView:
    """Sees gateways. `look` from time to time: since when one is good is counted from the looks."""

    def __init__(
        self,
        cluster: Cluster,
        store: Store,
        sb: SbWatch,
        heartbeat_age_s: Callable[[str], float | None],
        *,
        unfit: Callable[[], Mapping[str, frozenset[str]]] = dict,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`unfit` tells, by leg, the gateways that should not carry it because of what was measured of them."""
        self._cluster = cluster
        self._store = store
        self._sb = sb
        self._heartbeat_age_s = heartbeat_age_s
        self._unhealthy = unfit
        self._clock = clock
        self._watch = ReadinessWatch(float(cluster.gateways.lost_after_s))

    @property
    def names(self) -> tuple[str, ...]:
        """Every gateway of the cluster."""
        return tuple(host.name for host in self._cluster.hosts if Role.GATEWAY in host.roles)

    def observe(self) -> tuple[Gateways, float]:
        """Return what is known of gateways now, and when that is."""
        now_s = self._clock()
        dead = dead_peers(self._watchers()) if self._store.synced else frozenset[str]()
        good_since_s = self._watch.update(self._facts(dead), now_s)
        nodes = self._store.state.nodes
        leaving = {name for name in self.names if name in nodes and nodes[name].facts.leaving}
        seen = seen_by(self.hosts())
        known = Gateways(
            drained=frozenset(self._store.state.drained | leaving),
            healthy_since_s=good_since_s,
            dead=dead,
            seen_by=seen,
            weights={host.name: host.weight for host in self._cluster.hosts if host.weight != 1},
            lost=self._watch.lost(now_s),
        )
        return known, now_s

    def hosts(self, placed: Placement = NO_PLACEMENT) -> tuple[partition.Host, ...]:
        """Return what is known of every chassis of the cluster, as witnesses of each other."""
        known, wanted = self._sb.synced, self._sb.nb_cfg
        private = self._sb.chassis_private()
        matter: set[str] = set()
        for leg, carrier in self.active_gateways().items():
            matter |= {carrier} if carrier else {name for name, _ in placed.routers.get(leg, ())}
        found = []
        for host in self._cluster.hosts:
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
                    )
                )
        return tuple(found)

    def unreachable(self) -> dict[str, str]:
        """Return the chassis that are dead or cut off, each with how that is known: what they last said is old."""
        dead = dead_peers(self._watchers()) if self._store.synced else frozenset[str]()
        found = dict.fromkeys(dead, "its peers hear it no more")
        for host in self._cluster.hosts:
            age_s = self._heartbeat_age_s(host.name) if host.is_chassis and host.name not in found else None
            if age_s is not None and age_s > HEARTBEAT_STALE_S:
                found[host.name] = f"its agent is silent for {age_s:.0f} s"
        return found

    def dead(self) -> dict[str, str]:
        """Return those of `away` that carry no packets any more: an agent alone may be silent on a host that works.

        Where BFD watches nobody, its silence is all that there is to go by.
        """
        watched = {one.peer for one in self._watchers() if one.has_heartbeat}
        dead = dead_peers(self._watchers())
        return {host: why for host, why in self.unreachable().items() if host in dead or host not in watched}

    def _watchers(self) -> Iterator[BfdEndpoint]:
        for name, node in self._store.state.nodes.items():
            is_heard = self._has_heartbeat(name)
            for peer, is_up in node.facts.bfd_up.items():
                yield BfdEndpoint(host=name, peer=peer, up=is_up, has_heartbeat=is_heard)

    def readiness(self, name: str) -> Readiness:
        """Return the verdict of the latest look."""
        return self._watch.statuses.get(name, Readiness(healthy=None, why="not looked at yet"))

    def cpu_pressure(self) -> dict[str, CpuPressureReport]:
        """Return how busy each host is whose agent was heard lately."""
        return {name: node.facts.strain for name, node in self._store.state.nodes.items() if self._has_heartbeat(name)}

    def _has_heartbeat(self, name: str) -> bool:
        age_s = self._heartbeat_age_s(name)
        return age_s is not None and age_s <= HEARTBEAT_TIMEOUT_S

    def active_gateways(self) -> dict[str, str | None]:
        """Return who carries each router's legs; None when not known, or nobody does."""
        seen = self._sb.carriers() if self._sb.synced else {}
        return {
            leg.name: seen.get(leg.binding)
            for declared in self._store.inventory.of_kind("Router").values()
            for leg in gateway_ports_of(declared)
        }

    async def wait_active(self, wanted: Mapping[str, str], *, timeout_s: float) -> None:
        """Return once gateways carry the legs that they should (leg -> gateway), or raise TimeoutError."""

        def are_there() -> bool:
            carriers = self.active_gateways()
            return all(carriers.get(leg, gateway) == gateway for leg, gateway in wanted.items())

        await self._sb.changing.wait_for(are_there, timeout_s=timeout_s)

    async def wait_confirmed(self, chassis: Collection[str], nb_cfg: int, *, timeout_s: float) -> None:
        """Return once these have done all that NB asked for up to a number, or raise TimeoutError."""
        await self._sb.changing.wait_for(lambda: self._sb.confirmed(chassis, nb_cfg), timeout_s=timeout_s)

    def senders(self, legs: Collection[str]) -> frozenset[str]:
        """Return the hosts that send to the gateways of these legs, and whose agents are heard."""
        found = self._sb.senders(legs) if self._sb.synced else frozenset[str]()
        return frozenset(name for name in found if self._has_heartbeat(name))

    def macs(self) -> dict[str, str]:
        """Return the MAC address outside of each router's legs."""
        routers = self._store.inventory.of_kind("Router").values()
        return {leg.name: leg.mac for declared in routers for leg in gateway_ports_of(declared)}

    def next_hops(self) -> dict[str, Mapping[str, Mapping[str, str]]]:
        """Return where each gateway that is heard sees next hops: by ExternalNetwork and address."""
        nodes = self._store.state.nodes
        return {
            name: nodes[name].facts.fitness.neighbors
            for name in self.names
            if name in nodes and self._has_heartbeat(name)
        }

    def neighbors(self) -> dict[str, Mapping[str, str]]:
        """Return, by router's port outside, the hardware address behind each next hop there, as its gateway sees it."""
        carriers, told = self.active_gateways(), self.next_hops()
        found: dict[str, Mapping[str, str]] = {}
        for declared in self._store.inventory.of_kind("Router").values():
            for leg in gateway_ports_of(declared):
                if macs := told.get(carriers.get(leg.name) or "", {}).get(leg.network):
                    found[leg.port] = macs
        return found

    @property
    def pinned(self) -> frozenset[str]:
        """Legs that are gateway routers."""
        routers = self._store.inventory.of_kind("Router").values()
        return frozenset(leg.name for declared in routers for leg in gateway_ports_of(declared) if leg.pinned)

    @property
    def detect_ms(self) -> int:
        """What BFD needs to find a gateway dead, at most."""
        return bfd_timers(self._cluster, self.cpu_pressure(), time.time()).detect_ms

    def routers(self, placement: Placement) -> list[RouterState]:
        """Return every router with an external leg and a gateway in `placement`."""
        state, carriers = self._store.state, self.active_gateways()
        return router_states(self._cluster, state, placement, carriers, placement.routers, self._unhealthy())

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
