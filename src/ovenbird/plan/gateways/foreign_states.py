"""Presents the gateway ports of foreign routers to the placement and health logic of declared routers. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.objects.kinds import ExternalNetwork
from ovenbird.plan.gateways.failback import RouterState
from ovenbird.plan.gateways.foreign_lists import ForeignPort
from ovenbird.plan.gateways.health import Requirements
from ovenbird.plan.gateways.next_hops import is_on, watched_name
from ovenbird.plan.gateways.partition import Pair, Partition, allowed_members
from ovenbird.plan.objects.inventory import InventoryView

MODE = "foreign"
FOREIGN_KIND = "ForeignRouter"
"""The kind under which the controller reports problems with these routers."""
MAX_OVERWRITES = 3
OVERWRITES_WITHIN_S = 600.0


def gateway_physnets(cluster: Cluster) -> dict[str, frozenset[str]]:
    """Return the physical networks that each gateway has mapped."""
    gateways = (host for host in cluster.hosts if Role.GATEWAY in host.roles)
    return {host.name: host.physnets.union(host.bridge_mappings) for host in gateways}


def router_state(
    port: ForeignPort,
    order: Sequence[str],
    gateways: Mapping[str, frozenset[str]],
    partitions: Mapping[Pair, Partition],
    *,
    active: str | None,
    unhealthy: frozenset[str] = frozenset(),
    preferred: str = "",
) -> RouterState:
    """Return a port's state. Only the gateways that its owner has listed are eligible; one that returns comes last."""
    listed = port.gateways.owner_order
    candidates = (*(host for host in order if host in listed), *(host for host in listed if host not in order))
    allowed = allowed_members(candidates, order, active, partitions, unhealthy)
    return RouterState(
        name=port.name,
        order=allowed,
        eligible=frozenset(host for host in allowed if port.physnet in gateways.get(host, ())),
        barred=frozenset(listed).difference(allowed),
        preferred=preferred if preferred in listed else listed[0],
        unhealthy=unhealthy,
        active=active,
        count=len(listed),
        mode=MODE,
        together=port.gateways.uuid if port.is_shared else "",
    )


def foreign_requirements(ports: Iterable[ForeignPort], inventory: InventoryView) -> dict[str, Requirements]:
    """Return each port's health requirements. Ports that share a list get the union of theirs."""
    ports, by_list = list(ports), dict[str, Requirements]()
    for port in ports:
        need = Requirements(physnets=frozenset({port.physnet}), next_hops=probed_next_hops(port, inventory))
        by_list[port.gateways.uuid] = by_list.get(port.gateways.uuid, need) | need
    return {port.name: by_list[port.gateways.uuid] for port in ports}


def probed_next_hops(port: ForeignPort, inventory: InventoryView) -> frozenset[str]:
    """Return the measurements of the upstream routers of the declared ExternalNetworks that a port is in."""
    addresses = [each.partition("/")[0] for each in port.networks]
    return frozenset(
        watched_name(name, spec, gateway)
        for name, declared in inventory.of_kind("ExternalNetwork").items()
        if isinstance(spec := declared.spec, ExternalNetwork) and spec.physnet == port.physnet
        for gateway in (spec.gateway, spec.gateway6)
        if gateway and any((":" in each) == (":" in gateway) and is_on(each, spec) for each in addresses)
    )


@dataclass(frozen=True, slots=True)
class Dispute:
    """Counts how often the owner of a list has overwritten Ovenbird's values, to prevent a write loop."""

    reason: object = None
    """Why Ovenbird edits the list. Another reason is worth another attempt."""
    overwritten_s: tuple[float, ...] = ()

    @property
    def is_lost(self) -> bool:
        """Whether the list is left to its owner until the reason changes."""
        return len(self.overwritten_s) >= MAX_OVERWRITES

    def about(self, reason: object) -> Dispute:
        """Return the dispute for the current reason."""
        return self if reason == self.reason else Dispute(reason)

    def overwritten(self, now_s: float) -> Dispute:
        """Return the dispute after another write by the owner."""
        recent = (at_s for at_s in self.overwritten_s if now_s - at_s < OVERWRITES_WITHIN_S)
        return replace(self, overwritten_s=(*recent, now_s))
