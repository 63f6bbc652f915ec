"""Finds what still depends on a drained gateway, and so whether its host is safe to switch off. Pure."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.problems import first_few
from ovenbird.plan.gateways.foreign.states import MODE as FOREIGN
from ovenbird.plan.gateways.order.priorities import stalled_hosts
from ovenbird.plan.gateways.order.requests import drain_moves
from ovenbird.plan.gateways.values import Gateways, RouterState
from ovenbird.plan.workloads.inventory import ExternalPort, Fault, GatewayPort, WorkloadInventory


class Kind(Enum):
    """What depends on the host. The values appear in the API."""

    ROUTER = "router"
    FOREIGN_ROUTER = "foreign_router"
    EXTERNAL_PORT = "external_port"
    WORKLOAD = "workload"
    DATABASES = "databases"
    HANDOVER = "handover"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Dependent:
    """Something that switching the host off would interrupt."""

    kind: Kind
    name: str
    """Empty unless it is a router, a port or a workload."""
    reason: str
    is_moving: bool = False
    """Whether the drain ends this dependency without further action."""


def is_safe(dependents: Iterable[Dependent]) -> bool | None:
    """Return whether a host with these dependents is safe to switch off; None if that is unknown."""
    kinds = {each.kind for each in dependents}
    return None if kinds == {Kind.UNKNOWN} else not kinds


def bfd_pair(gateways: Collection[str], senders: Collection[str], up: Collection[str]) -> frozenset[str]:
    """Return a router's two gateways if they are each other's only BFD peer, and it has traffic to lose.

    ovn-controller stops serving the router when its last BFD session for it goes down, even that with a standby.
    """
    peers = frozenset(host for host in (*gateways, *senders) if host in up)
    return peers if len(peers) == 2 and peers.issubset(gateways) and not peers.isdisjoint(senders) else frozenset()


def dependents(
    host: str,
    routers: Sequence[RouterState],
    gateways: Gateways,
    running: WorkloadInventory,
    *,
    paired: Collection[str],
    manages_foreign: bool,
) -> list[Dependent]:
    """Return the routers, ports and workloads that depend on a host. It is in the `bfd_pair` of those in `paired`."""
    moving = {move.router for move in drain_moves(host, (host,), routers, gateways, force=True)}
    here = [each for each in routers if host in (each.order[0], each.active)]
    found = [_router(each, host, stalled_hosts(each, gateways), is_moving=each.name in moving) for each in here]
    # It returns to this gateway if the other one never claims it.
    unclaimed = (each for each in routers if each.active is None and each.missed and host in each.order[1:])
    found += [Dependent(_kind(each), each.name, "not active anywhere yet", is_moving=True) for each in unclaimed]
    found += [
        Dependent(Kind.FOREIGN_ROUTER, each.router, _staying(host, _why_unmanaged(each, is_on=manages_foreign)))
        for each in running.gateway_ports_on(host)
        if not each.managed_as
    ]
    staying = {each.name for each in found if not each.is_moving}
    alone = f"will be interrupted, because {host} is the only BFD peer of the other gateway"
    found += [Dependent(Kind.ROUTER, name, alone) for name in paired if name not in staying]
    usable = gateways.healthy_since_s.keys() - gateways.drained_or_avoided
    found += [
        _external_port(each, can_leave=each.follows not in staying and not usable.isdisjoint(each.standbys))
        for each in running.external_ports_on(host)
    ]
    found += [
        Dependent(Kind.EXTERNAL_PORT, each.port, alone, is_moving=bool(each.follows) and each.is_in_step)
        for each in running.external_ports
        if each.only_peer == host
    ]
    found += _workloads(host, running)
    return list(dict.fromkeys(found))


def _staying(host: str, why: str) -> str:
    return f"still active on {host}, because {why}"


def _kind(router: RouterState) -> Kind:
    return Kind.FOREIGN_ROUTER if router.mode == FOREIGN else Kind.ROUTER


def _router(router: RouterState, host: str, stalled: Collection[str], *, is_moving: bool) -> Dependent:
    kind = _kind(router)
    if is_moving:
        return Dependent(kind, router.name, f"still moving off {host}", is_moving=True)
    if stalled:
        return Dependent(kind, router.name, _staying(host, f"{first_few(sorted(stalled))} cannot follow a move"))
    if router.mode == FOREIGN and router.count == 1:
        return Dependent(kind, router.name, _staying(host, "its owner has listed no other gateway"))
    return Dependent(kind, router.name, _staying(host, "no other gateway is known to be healthy"))


def _why_unmanaged(port: GatewayPort, *, is_on: bool) -> str:
    if port.is_pinned:
        return "`options:chassis` pins it there"
    if not port.physnet:
        return "its gateway port does not lead to a physical network"
    return "its gateway list has not been read yet" if is_on else "`manage_foreign_routers` is off"


def _external_port(port: ExternalPort, *, can_leave: bool) -> Dependent:
    if can_leave and port.is_in_step:
        return Dependent(Kind.EXTERNAL_PORT, port.port, f"still moving off {port.host}", is_moving=True)
    if port.is_l2gateway:
        why = "`options:l2gateway-chassis` pins it there"
    elif not port.is_in_step:
        why = "its owner has overwritten the priorities of its HA chassis group"
    elif port.follows:
        why = f"it shares no other healthy gateway with {port.follows}"
    else:
        why = "its HA chassis group is not linked to a router that Ovenbird moves"
    return Dependent(Kind.EXTERNAL_PORT, port.port, _staying(port.host, why))


def _workloads(host: str, running: WorkloadInventory) -> Iterator[Dependent]:
    for each in running.on(host):
        if each.fault not in (Fault.NO_PORT, Fault.PORT_DELETED):
            yield Dependent(Kind.WORKLOAD, each.port, f"running on {host}; a drain moves no workloads")
    if running.unreadable:
        yield Dependent(Kind.UNKNOWN, "", f"SB cannot be read: {running.unreadable}")
