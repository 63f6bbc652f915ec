"""Lists the gateway ports that the controller places, declared and foreign, with what each of them needs. Pure."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ovenbird.model.objects.kinds import ExternalNetwork, Network, Port, Router
from ovenbird.plan.gateways.foreign.lists import ForeignPort
from ovenbird.plan.gateways.foreign.states import probed_next_hops
from ovenbird.plan.gateways.requirements import Requirements, RouterNeed
from ovenbird.plan.gateways.routes.ecmp import Alternatives, HopKey, alternatives, shared_hops, workload_hops
from ovenbird.plan.gateways.routes.next_hops import requirements_of
from ovenbird.plan.gateways.values import DEFAULT_DELAY_S, Failback
from ovenbird.plan.objects.gateway_ports import (
    ACTIVE_ACTIVE,
    SHARED,
    GatewayPort,
    gateway_port_names,
    gateway_port_networks,
    gateway_ports_of,
    is_pinned,
    router_of,
)
from ovenbird.plan.objects.inventory import InventoryView


@dataclass(frozen=True, slots=True, kw_only=True)
class DeclaredPort:
    """The settings of a declared router's gateway port."""

    need: RouterNeed
    mode: str
    failback: Failback
    delay_s: float
    vlans: frozenset[str]
    """`PHYSNET:VLAN` of the VLAN networks behind the router."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ports:
    """All gateway ports, by name. It changes only with the routers, so it is not built for each decision."""

    declared: Mapping[str, DeclaredPort] = field(default_factory=dict)
    foreign: Mapping[str, ForeignPort] = field(default_factory=dict)
    """Those that Ovenbird manages, or whose lists it has yet to restore."""
    rows: Mapping[str, GatewayPort | ForeignPort] = field(default_factory=dict)
    """The names and the MAC address that each port has in OVN."""
    groups: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Port -> the ports that share its order, including itself."""
    requirements: Mapping[str, Requirements] = field(default_factory=dict)
    """The health checks of each managed port. Ports that share an order have the union of theirs."""
    external_hops: Mapping[HopKey, str] = field(default_factory=dict)
    """Next hop of an ECMP route in an external network -> the name of its measurement."""
    workload_hops: Mapping[HopKey, str] = field(default_factory=dict)
    """Next hop of an ECMP route that is a workload -> its port."""
    alternatives: Alternatives = field(default_factory=dict)


def read_ports(inventory: InventoryView, foreign: Mapping[str, ForeignPort], *, manages_foreign: bool) -> Ports:
    """Return the gateway ports of the declared routers and of these foreign ones."""
    rows: dict[str, GatewayPort | ForeignPort] = dict(foreign)
    for router in inventory.of_kind("Router").values():
        rows.update((port.name, port) for port in gateway_ports_of(router))

    declared = {need.name: _declared_port(inventory, need) for need in router_needs(inventory)}
    groups = _groups(declared, foreign.values())

    own_requirements = {name: port.need.requirements for name, port in declared.items() if port.need.requirements}
    if manages_foreign:
        for name, port in foreign.items():
            next_hops = probed_next_hops(port, inventory)
            own_requirements[name] = Requirements(physnets=frozenset({port.physnet}), next_hops=next_hops)

    return Ports(
        declared=declared,
        foreign=foreign,
        rows=rows,
        groups=groups,
        requirements=_shared_requirements(own_requirements, groups),
        external_hops=shared_hops(inventory),
        workload_hops=workload_hops(inventory),
        alternatives=alternatives(inventory),
    )


def actual_senders(
    referenced: Mapping[str, frozenset[str]],
    ports: Ports,
    inventory: InventoryView,
    bound: Mapping[str, str] | None,
    gateways: Collection[str],
) -> dict[str, frozenset[str]]:
    """Remove from each declared port's `ref_chassis` the hosts that have no workload behind its router.

    ovn-northd lists every chassis with a port behind any router of the same external network, even if that port is a
    gateway router's. A compute host with another system's port stays, because that may be in a declared network.
    """
    senders = dict(referenced)
    if bound is None:
        return senders
    routers = inventory.memoized(_routers_of_workloads, None)
    hosts_by_router = defaultdict[str | None, set[str]](set)
    for name, host in bound.items():
        hosts_by_router[routers.get(name)].add(host)
    undeclared = hosts_by_router[None].difference(gateways)
    for port in senders.keys() & ports.declared.keys():
        senders[port] &= hosts_by_router[router_of(port)] | undeclared
    return senders


def _routers_of_workloads(inventory: InventoryView, _: None) -> dict[str, str]:
    """Return the router of each declared port, or "" if its network has none."""
    routers = {}
    for name, declared in inventory.of_kind("Port").items():
        network = inventory.spec(Network, declared.spec.network) if isinstance(declared.spec, Port) else None
        routers[name] = (network and network.router) or ""
    return routers


def router_needs(inventory: InventoryView) -> Iterator[RouterNeed]:
    """Yield the needs of the gateway ports of all declared routers."""
    for name, declared in inventory.of_kind("Router").items():
        spec = declared.spec
        if not isinstance(spec, Router) or spec.external is None:
            continue
        inward = inventory.physnets_of(name)
        for port, network in zip(gateway_port_names(name, spec), gateway_port_networks(spec), strict=True):
            external = inventory.spec(ExternalNetwork, network)
            if external is None:
                continue
            yield RouterNeed(
                name=port,
                physnet=external.physnet,
                count=spec.gateways.count,
                zones=frozenset(spec.gateways.zones),
                inward=inward,
                together=external.physnet if spec.gateways.mode == SHARED else "",
                pinned=is_pinned(declared),
                apart=name if spec.gateways.mode == ACTIVE_ACTIVE else "",
                requirements=requirements_of(spec, network, external, inward),
            )


def _declared_port(inventory: InventoryView, need: RouterNeed) -> DeclaredPort:
    router = router_of(need.name)
    spec = inventory.spec(Router, router)
    assert spec is not None
    networks = (declared.spec for declared in inventory.networks_of(router))
    vlans = (
        f"{network.physnet}:{network.vlan}" for network in networks if isinstance(network, Network) and network.vlan
    )
    return DeclaredPort(
        need=need,
        mode=spec.gateways.mode,
        failback=Failback(spec.gateways.failback),
        delay_s=float(spec.gateways.failback_delay_s or DEFAULT_DELAY_S),
        vlans=frozenset(vlans),
    )


def _groups(declared: Mapping[str, DeclaredPort], foreign: Iterable[ForeignPort]) -> dict[str, tuple[str, ...]]:
    members: dict[tuple[str, str], list[str]] = {}
    for name, port in declared.items():
        key = ("physnet", port.need.together) if port.need.together else ("port", name)
        members.setdefault(key, []).append(name)
    for foreign_port in foreign:
        members.setdefault(("list", foreign_port.gateways.uuid), []).append(foreign_port.name)

    groups: dict[str, tuple[str, ...]] = {}
    for names in members.values():
        groups |= dict.fromkeys(names, tuple(sorted(names)))
    return groups


def _shared_requirements(
    own: Mapping[str, Requirements], groups: Mapping[str, tuple[str, ...]]
) -> dict[str, Requirements]:
    by_first_port: dict[str, Requirements] = {}
    for name, requirements in own.items():
        first_port = groups[name][0]
        if first_port in by_first_port:
            by_first_port[first_port] |= requirements
        else:
            by_first_port[first_port] = requirements
    return {name: by_first_port[groups[name][0]] for name in own}
