"""Decides which gateways are in each gateway port's list, and presents the port to `priorities.decide`. Pure.

Ovenbird chooses the gateways of a declared router, and the owner those of a foreign one. In both cases, a gateway that
is partitioned from another member is taken out.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.cluster import Role
from ovenbird.plan.gateways.foreign.lists import ForeignPort
from ovenbird.plan.gateways.foreign.states import MODE
from ovenbird.plan.gateways.health.assessment import Assessment
from ovenbird.plan.gateways.health.partition import Pair, Partition, allowed_members, format_partitions
from ovenbird.plan.gateways.order.assignment import Schedule, schedule
from ovenbird.plan.gateways.order.earlier import order_at
from ovenbird.plan.gateways.ports import DeclaredPort, Ports
from ovenbird.plan.gateways.requirements import RouterNeed, is_eligible
from ovenbird.plan.gateways.snapshot import Request, Snapshot, gateway_hosts, senders_by_list
from ovenbird.plan.gateways.values import Fault, Gateways, RouterState
from ovenbird.plan.objects.rows import EarlierOrders, Gateway, Placement


@dataclass(frozen=True, slots=True, kw_only=True)
class Conditions:
    """Everything that the members and the order of a list depend on, besides time."""

    ports: Ports
    manages_foreign: bool
    hosts: tuple[Gateway, ...]
    mapped: Mapping[str, frozenset[str]]
    """Gateway -> the physical networks on which it can serve foreign routers."""
    gateways: Gateways
    avoided: Mapping[str, frozenset[str]]
    faults: Mapping[str, Mapping[str, Fault]]
    partitions: Mapping[Pair, Partition]
    senders: Mapping[str, frozenset[str]]
    """The result of `senders_by_list`, which is needed only while there are partitions."""
    active: Mapping[str, str | None]
    requests: Mapping[str, Request]
    trials: Mapping[str, str]
    nb_cfg: int | None
    confirmed: Mapping[str, int]


def conditions_of(
    snapshot: Snapshot, gateways: Gateways, assessment: Assessment, partitions: Mapping[Pair, Partition]
) -> Conditions:
    """Return the conditions in a snapshot, given what has been concluded about the gateways."""
    cluster = snapshot.cluster
    hosts = (host for host in cluster.hosts if Role.GATEWAY in host.roles)
    return Conditions(
        ports=snapshot.ports,
        manages_foreign=cluster.manage_foreign_routers,
        hosts=gateway_hosts(cluster, snapshot.reports),
        mapped={host.name: host.physnets.union(host.bridge_mappings) for host in hosts},
        gateways=gateways,
        avoided=assessment.avoided,
        faults=assessment.faults,
        partitions=partitions,
        senders=senders_by_list(snapshot) if partitions else {},
        active=snapshot.active,
        requests=snapshot.requests,
        trials=assessment.tried(snapshot.ports),
        nb_cfg=snapshot.nb_cfg,
        confirmed=snapshot.confirmed,
    )


def choose_members(placement: Placement, conditions: Conditions, recovered: Collection[Pair]) -> Schedule:
    """Give every declared port its gateways, without reordering those that it has."""
    needs = [port.need for port in conditions.ports.declared.values()]
    partitioned = {need.name: removed for need in needs if (removed := _partitioned(need, placement, conditions))}
    scheduled = schedule(
        needs,
        conditions.hosts,
        placement,
        excluded=conditions.gateways.ranked_last,
        avoided=conditions.avoided,
        active_gateways=conditions.active,
        partitioned=partitioned,
    )
    watched = _with_partitions(scheduled.placement, conditions.hosts, partitioned, conditions.partitions, recovered)
    return replace(scheduled, placement=watched)


def _partitioned(need: RouterNeed, placement: Placement, conditions: Conditions) -> frozenset[str]:
    """Return the gateways that must not be in a declared port's group."""
    if not conditions.partitions:
        return frozenset()
    order = [name for name, _ in placement.routers.get(need.name, ())]
    eligible = {host.name for host in conditions.hosts if is_eligible(host, need)}
    candidates = [name for name in order if name in eligible] + sorted(eligible.difference(order))
    return frozenset(candidates).difference(_allowed(need.name, candidates, order, conditions))


def _allowed(port: str, candidates: Sequence[str], members: Sequence[str], conditions: Conditions) -> tuple[str, ...]:
    avoided = conditions.avoided.get(port, ())
    senders = conditions.senders.get(port, ())
    active = conditions.active.get(port)
    # A gateway that has returned may get a router before the hold-down of its pair has ended. Its claim is not stale.
    if active in conditions.gateways.seen_by:
        active = ""
    elif active in conditions.gateways.dead and active not in members:
        active = None  # its successor considers itself isolated while the group has another dead member
    stopped = [name for name, fault in conditions.faults.get(port, {}).items() if fault >= Fault.NO_TRAFFIC]
    return allowed_members(candidates, members, active, conditions.partitions, avoided, senders, stopped)


def _with_partitions(
    placement: Placement,
    hosts: Sequence[Gateway],
    partitioned: Mapping[str, frozenset[str]],
    partitions: Mapping[Pair, Partition],
    recovered: Collection[Pair],
) -> Placement:
    """Add to a placement the groups and placeholders that keep BFD running between partitioned or recovered pairs."""
    watched: dict[str, tuple[str, ...]] = {}
    for physnet in sorted({physnet for host in hosts for physnet in host.physnets}):
        names = sorted(host.name for host in hosts if physnet in host.physnets)
        if any(pair.issubset(names) for pair in (*partitions, *recovered)):
            watched[physnet] = tuple(names)
    vacant = frozenset(name for name in partitioned if len(placement.routers.get(name, ())) == 1)
    return replace(placement, vacant=vacant, watched=watched, partitioned=format_partitions(partitions))


def declared_state(port: DeclaredPort, placement: Placement, conditions: Conditions) -> RouterState:
    """Return the state of a declared port that has gateways in a placement."""
    need = port.need
    name = need.name
    partitioned = _partitioned(need, placement, conditions)
    state = RouterState(
        name=name,
        order=tuple(gateway for gateway, _ in placement.routers[name]),
        eligible=frozenset(host.name for host in conditions.hosts if is_eligible(host, need)) - partitioned,
        partitioned=partitioned,
        preferred=placement.preferred_gateway(name),
        avoided=conditions.avoided.get(name, frozenset()),
        faults=conditions.faults.get(name, {}),
        trial=conditions.trials.get(name, ""),
        active=conditions.active.get(name),
        failback=port.failback,
        delay_s=port.delay_s,
        count=need.count,
        mode=port.mode,
        pinned=need.pinned,
        together=need.together,
        apart=need.apart,
    )
    return with_request(state, conditions.requests.get(name), placement.requests.get(name))


def foreign_state(port: ForeignPort, order: Sequence[str], conditions: Conditions) -> RouterState:
    """Return the state of a foreign port. Only its owner's gateways are eligible, and one that returns comes last."""
    listed = port.gateways.owner_order
    candidates = [host for host in order if host in listed] + [host for host in listed if host not in order]
    allowed = _allowed(port.name, candidates, order, conditions)
    request = conditions.requests.get(port.name)
    return RouterState(
        name=port.name,
        order=allowed,
        eligible=frozenset(host for host in allowed if port.physnet in conditions.mapped.get(host, ())),
        partitioned=frozenset(listed).difference(allowed),
        preferred=request.gateway if request and request.gateway in listed else listed[0],
        avoided=conditions.avoided.get(port.name, frozenset()),
        faults=conditions.faults.get(port.name, {}),
        trial=conditions.trials.get(port.name, ""),
        active=conditions.active.get(port.name),
        count=len(listed),
        mode=MODE,
        together=port.gateways.uuid if port.is_shared else "",
    )


def with_missed(router: RouterState, earlier: EarlierOrders, conditions: Conditions) -> RouterState:
    """Add the orders of the gateways, and of the hosts without SB, that have not confirmed the last change."""
    if not earlier:
        return router
    confirmed, nb_cfg = conditions.confirmed, conditions.nb_cfg or 0
    behind = (host for host in router.eligible | conditions.gateways.without_sb if confirmed.get(host, nb_cfg) < nb_cfg)
    missed = {host: order for host in behind if (order := order_at(earlier, confirmed[host]))}
    return replace(router, missed=missed) if missed else router


def with_request(router: RouterState, request: Request | None, carried_out: int | None) -> RouterState:
    """Add an operator's request to a router's state, unless the request with that number has been carried out."""
    if request is None or request.number == carried_out:
        return router
    return replace(router, requested=request.gateway, requested_cause=request.cause)
