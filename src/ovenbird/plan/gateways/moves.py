"""What an operator's word about gateways would move, and what forbids it. The same decision as the controller's.

Each answer is a prediction from what is known now: the controller decides again when it acts.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.errors import Refused, UserError
from ovenbird.model.explain import did_you_mean
from ovenbird.plan.declared.gateway_ports import router_of
from ovenbird.plan.gateways.failback import Failback, FailbackState, Gateways, RouterState, decide
from ovenbird.plan.gateways.rebalance import Assignment, Move, rebalance

_LONG_AGO = FailbackState(changed_s=-math.inf, settled=True)
MAX_SHOWN = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingFailback:
    """A router that goes home by itself."""

    move: Move
    after_s: float
    """Seconds for which its home must have been good."""


def drain_moves(
    node: str, names: Sequence[str], routers: Iterable[RouterState], gateways: Gateways, *, force: bool
) -> tuple[Move, ...]:
    """Return the moves of draining a gateway. Refused `last_gateway`, unless forced: something has nowhere to go."""
    _require_gateway(node, names)
    left = [name for name in names if name not in gateways.excluded and name != node]
    drained = replace(gateways, drained=gateways.drained | {node})
    affected = [router for router in routers if node in (router.order[0], router.active)]
    moves, stuck = [], []
    for router in affected:
        first = decide(router, _LONG_AGO, drained, 0.0).order[0]
        if first == node:
            stuck.append(router.name)
        else:
            moves.append(Move(router.name, node, first))
    if (stuck or not left) and not force:
        raise Refused(
            f"{node} cannot be drained: {_drain_blocker(stuck, left)}",
            code="last_gateway",
            subject=node,
            evidence=_abbreviate(stuck) or f"drained or unfit: {_abbreviate(sorted(gateways.excluded)) or 'none'}",
            hint="see `ovenbird gateway list` for gateways that are not good; --force drains it as far as that goes",
        )
    return tuple(sorted(moves))


def _drain_blocker(stuck: Sequence[str], left: Sequence[str]) -> str:
    if not left:
        return "there is no other gateway that is not drained"
    return f"{len(stuck)} router(s) have no other gateway that is known to be good"


def undrain_moves(
    node: str, names: Sequence[str], routers: Iterable[RouterState], gateways: Gateways
) -> tuple[PendingFailback, ...]:
    """Return the routers that will go home to a gateway by themselves once it is not drained any more."""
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
    """Return the move of one router, none when it is there. Refused when the gateway must not carry it."""
    _require_gateway(to, names)
    known = list(routers)
    found = next((each for each in known if each.name == router), None)
    if found is None and (legs := [each.name for each in known if router_of(each.name) == router]):
        raise UserError(
            f"Router/{router} has several legs", code="not_found", hint=f"move one of them: {', '.join(legs)}"
        )
    if found is None:
        hint = did_you_mean(router, [each.name for each in known]) or "see `ovenbird gateway list`"
        raise UserError(f"Router/{router} has no gateway to move from", code="not_found", hint=hint)
    if to in found.barred:
        raise Refused(
            f"{to} was taken out of the group of Router/{router}: it and {found.order[0]} don't see each other",
            code="apart",
            subject=to,
            hint="`ovenbird status` says why; it comes back by itself",
        )
    if to not in found.eligible:
        raise Refused(
            f"{to} has no uplink to the external network of Router/{router}, or is in none of its zones",
            code="not_eligible",
            subject=to,
            evidence=f"these have: {_abbreviate(sorted(found.eligible))}",
        )
    if to in gateways.for_router(found).excluded:
        if to in gateways.drained:
            hint = f"`ovenbird gateway undrain {to}` first"
            raise Refused(f"{to} is drained", code="excluded", subject=to, hint=hint)
        hint = f"`ovenbird describe router {router_of(router)}` says what it lacks"
        raise Refused(f"{to} is unfit for Router/{router}", code="excluded", subject=to, hint=hint)
    if to not in gateways.healthy_since_s and not force:
        raise Refused(
            f"{to} is not known to be good",
            code="not_good",
            subject=to,
            hint="`ovenbird gateway list` says why; --force makes it the router's home all the same, for when it is",
        )
    found_moves = (Move(each.name, each.active or each.order[0], to) for each in _moving_along(found, known))
    at = found.active or found.order[0]
    return () if at == to and found.order[0] == to else tuple(sorted(found_moves))


def _moving_along(router: RouterState, routers: Sequence[RouterState]) -> list[RouterState]:
    """Return all that move when a router does."""
    return [each for each in routers if each is router or (router.together and each.together == router.together)]


def rebalancing(routers: Iterable[RouterState], gateways: Gateways) -> tuple[Move, ...]:
    """Return the fewest moves that balance the routers; see `ovenbird.plan.gateways.rebalance`."""
    known = list(routers)
    # Those that share an order stay together: a move of one would be a move of all.
    return rebalance(
        [_assignment(router, gateways, known) for router in known if not router.together], gateways.weights
    )


def _assignment(router: RouterState, gateways: Gateways, routers: Sequence[RouterState]) -> Assignment:
    """Return where a router counts: at home if it goes there by itself, else where it is."""
    gateways = gateways.for_router(router)
    places = router.eligible & (frozenset(gateways.healthy_since_s) - gateways.excluded)
    places -= {each.preferred for each in routers if router.apart and each.apart == router.apart and each is not router}
    home = router.requested if router.requested in router.eligible else router.preferred
    goes_home = home == router.requested or router.failback is not Failback.MANUAL
    stays = not goes_home or home not in router.eligible or home in gateways.excluded
    return Assignment(router=router.name, at=router.order[0] if stays else home, preferred=home, candidates=places)


def _require_gateway(node: str, names: Sequence[str]) -> None:
    if node not in names:
        there = ", ".join(names) or "none"
        raise UserError(f"{node} is not a gateway", code="not_found", subject=node, hint=f"there are: {there}")


def _abbreviate(names: Sequence[str]) -> str:
    more = len(names) - MAX_SHOWN
    return ", ".join(names[:MAX_SHOWN]) + (f" and {more} more" if more > 0 else "")
