"""Validates an operator's gateway request and predicts its moves, using the controller's own decision logic.

Each result is a prediction from the current state. The controller decides again when it acts.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.errors import Refused, UserError
from ovenbird.model.input.explain import did_you_mean
from ovenbird.plan.gateways.foreign.states import MODE as FOREIGN
from ovenbird.plan.gateways.order.priorities import FailbackState, decide, stalled_hosts
from ovenbird.plan.gateways.order.rebalance import Assignment, Move, rebalance
from ovenbird.plan.gateways.values import Failback, Gateways, RouterState
from ovenbird.plan.objects.gateway_ports import router_of

_LONG_AGO = FailbackState(changed_s=-math.inf, settled=True)
MAX_SHOWN = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingFailback:
    """A router that will fail back automatically."""

    move: Move
    after_s: float
    """How many seconds its preferred gateway must be healthy first."""


def drain_moves(
    node: str, names: Sequence[str], routers: Iterable[RouterState], gateways: Gateways, *, force: bool
) -> tuple[Move, ...]:
    """Return the moves for a drain. Raises `Refused` (`last_gateway`) if a router has nowhere to go, unless forced."""
    _require_gateway(node, names)
    left = [name for name in names if name not in gateways.drained_or_avoided and name != node]
    drained = replace(gateways, drained=gateways.drained | {node})
    affected = [router for router in routers if node in (router.order[0], router.active)]
    moves, stuck = [], []
    for router in affected:
        first = decide(router, _LONG_AGO, drained, 0.0).order[0]
        if first == node or first in gateways.dead:
            stuck.append(router.name)
        else:
            moves.append(Move(router.name, node, first))
    if (stuck or not left) and not force:
        waiting = [router for router in affected if router.name in stuck]
        if left and (stalled := sorted({host for router in waiting for host in stalled_hosts(router, gateways)})):
            raise Refused(
                f"{node} cannot be drained: {_abbreviate(stalled)} cannot follow a move, and would lose traffic",
                code="last_gateway",
                subject=node,
                evidence=f"ovn-controller there is down or has no connection to SB; routers: {_abbreviate(stuck)}",
                hint="see `ovenbird status` for the cause; --force moves the routers anyway",
            )
        single = [each.name for each in affected if each.mode == FOREIGN and each.count == 1]
        remedy = "see `ovenbird gateway list` for unhealthy gateways"
        if single:
            remedy = f"give {_abbreviate(single)} a second gateway in the system that created it"
        raise Refused(
            f"{node} cannot be drained: {_drain_blocker(stuck, left)}",
            code="last_gateway",
            subject=node,
            evidence=_abbreviate(stuck)
            or f"drained or unhealthy: {_abbreviate(sorted(gateways.drained_or_avoided)) or 'none'}",
            hint=f"{remedy}; with --force, routers that cannot move stay on this one",
        )
    return tuple(sorted(moves))


def _drain_blocker(stuck: Sequence[str], left: Sequence[str]) -> str:
    if not left:
        return "no other gateway is in service"
    return f"{len(stuck)} router(s) have no other gateway that is known to be healthy"


def undrain_moves(
    node: str, names: Sequence[str], routers: Iterable[RouterState], gateways: Gateways
) -> tuple[PendingFailback, ...]:
    """Return the routers that will fail back to a gateway automatically once it is undrained."""
    _require_gateway(node, names)
    if node not in gateways.drained:
        return ()
    found = []
    for router in routers:
        if router.preferred == node and router.order[0] != node and router.failback is not Failback.MANUAL:
            after_s = router.delay_s if router.failback is Failback.DELAYED else 0.0
            found.append(
                PendingFailback(move=Move(router.name, router.active or router.order[0], node), after_s=after_s)
            )
    return tuple(sorted(found, key=lambda later: later.move))


def single_move(
    router: str, to: str, names: Sequence[str], routers: Iterable[RouterState], gateways: Gateways, *, force: bool
) -> tuple[Move, ...]:
    """Return the moves to put a router on a gateway; none if it is there. Raises `Refused` if that is not allowed."""
    _require_gateway(to, names)
    known = list(routers)
    found = next((each for each in known if each.name == router), None)
    if found is None and (ports := [each.name for each in known if router_of(each.name) == router]):
        raise UserError(
            f"Router/{router} has several gateway ports", code="not_found", hint=f"move one of them: {', '.join(ports)}"
        )
    if found is None:
        hint = did_you_mean(router, [each.name for each in known]) or "see `ovenbird gateway list`"
        hint += "; routers of other systems can be moved only with `manage_foreign_routers` in the Cluster"
        raise UserError(f"Router/{router} has no gateway to move from", code="not_found", hint=hint)
    if to in found.partitioned:
        raise Refused(
            f"{to} was removed from the HA chassis group of Router/{router}: it cannot reach {found.order[0]}",
            code="apart",
            subject=to,
            hint="see `ovenbird status` for the cause; the gateway rejoins automatically when it is resolved",
        )
    if found.mode == FOREIGN and to not in found.order:
        raise Refused(
            f"{to} is not one of the gateways of the foreign router {router}",
            code="not_eligible",
            subject=to,
            evidence=f"its gateways: {_abbreviate(found.order)}",
            hint="add the gateway in the system that created the router",
        )
    if to not in found.eligible:
        raise Refused(
            f"{to} has no uplink to the external network of Router/{router}, or is not in one of the router's zones",
            code="not_eligible",
            subject=to,
            evidence=f"eligible gateways: {_abbreviate(sorted(found.eligible))}",
        )
    if to in gateways.for_router(found).drained_or_avoided:
        if to in gateways.drained:
            hint = f"run `ovenbird gateway undrain {to}` first"
            raise Refused(f"{to} is drained", code="excluded", subject=to, hint=hint)
        hint = f"see `ovenbird describe router {router_of(router)}` for the failed health checks"
        raise Refused(f"{to} is unhealthy for Router/{router}", code="excluded", subject=to, hint=hint)
    if to not in gateways.healthy_since_s and not force:
        raise Refused(
            f"{to} is not known to be healthy",
            code="not_good",
            subject=to,
            hint=(
                "see `ovenbird gateway list` for the reason; --force makes it the preferred gateway anyway, and "
                "the router moves once it is healthy"
            ),
        )
    found_moves = (Move(each.name, each.active or each.order[0], to) for each in _moving_along(found, known))
    at = found.active or found.order[0]
    return () if at == to and found.order[0] == to else tuple(sorted(found_moves))


def preferring_another(router: str, gateway: str, routers: Sequence[RouterState]) -> list[str]:
    """Return the router and the routers that move with it, except those that prefer this gateway."""
    found = next(each for each in routers if each.name == router)
    return [each.name for each in _moving_along(found, routers) if (each.requested or each.preferred) != gateway]


def _moving_along(router: RouterState, routers: Sequence[RouterState]) -> list[RouterState]:
    """Return the router and all routers that move with it."""
    return [each for each in routers if each is router or (router.together and each.together == router.together)]


def rebalancing(routers: Iterable[RouterState], gateways: Gateways) -> tuple[Move, ...]:
    """Return the fewest moves that balance the routers; see `ovenbird.plan.gateways.order.rebalance`."""
    known = list(routers)
    # Skip routers that share an order, because moving one would move all.
    return rebalance(
        [_assignment(router, gateways, known) for router in known if not router.together], gateways.weights
    )


def _assignment(router: RouterState, gateways: Gateways, routers: Sequence[RouterState]) -> Assignment:
    """Return where a router counts: on its preferred gateway if it will fail back, otherwise on its first one."""
    gateways = gateways.for_router(router)
    candidates = router.eligible & (frozenset(gateways.healthy_since_s) - gateways.drained_or_avoided)
    candidates -= {
        each.preferred for each in routers if router.apart and each.apart == router.apart and each is not router
    }
    preferred = router.requested if router.requested in router.eligible else router.preferred
    fails_back = preferred == router.requested or router.failback is not Failback.MANUAL
    stays = not fails_back or preferred not in router.eligible or preferred in gateways.drained_or_avoided
    return Assignment(
        router=router.name, at=router.order[0] if stays else preferred, preferred=preferred, candidates=candidates
    )


def _require_gateway(node: str, names: Sequence[str]) -> None:
    if node not in names:
        there = ", ".join(names) or "none"
        raise UserError(f"{node} is not a gateway", code="not_found", subject=node, hint=f"the gateways are: {there}")


def _abbreviate(names: Sequence[str]) -> str:
    more = len(names) - MAX_SHOWN
    return ", ".join(names[:MAX_SHOWN]) + (f" and {more} more" if more > 0 else "")
