"""Starts planned moves in batches, and tells what may be written to NB meanwhile. Pure.

Each host computes a move at its own pace, and the more ports move at once, the longer all hosts wait for each other.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from ovenbird.model.reports.facts import HostFacts
from ovenbird.plan.gateways.foreign import states
from ovenbird.plan.gateways.foreign.lists import Edit
from ovenbird.plan.gateways.health.sessions import RETURN_S
from ovenbird.plan.gateways.order.orders import Orders, Promotion
from ovenbird.plan.gateways.order.rebalance import Move
from ovenbird.plan.gateways.values import PLANNED_CAUSES
from ovenbird.plan.objects.gateway_ports import router_of

BATCH_SIZE = 32
"""Gateway ports per batch, unless a single router has more.

Both gateways answer for the ports of a batch until it has finished. 25 ports take 0.6 s with seven hosts on two CPUs.
"""


def begin_batch(orders: Orders, held: Collection[str] = ()) -> tuple[Orders, tuple[Move, ...]]:
    """Take the next batch from the waiting moves. Those of the ports in `held` keep waiting.

    Ports that are written to NB together stay together. A move that a later decision has overruled is dropped.
    """
    if not orders.waiting:
        return orders, ()
    waiting = {port: move for port, move in orders.waiting.items() if orders.first(port) == move.after}
    foreign = orders.ports.foreign
    by_owner: dict[str, list[Move]] = {}
    for port in sorted(waiting):
        owner = foreign[port].gateways.uuid if port in foreign else router_of(port)
        by_owner.setdefault(owner, []).append(waiting[port])

    batch: list[Move] = []
    for moves in by_owner.values():
        if any(move.router in held or _needs_another_batch(move, batch) for move in moves):
            continue
        if batch and len(batch) + len(moves) > BATCH_SIZE:
            break
        batch += moves
    for move in batch:
        del waiting[move.router]
    return replace(orders, waiting=waiting, is_unwritten=orders.is_unwritten or bool(batch)), tuple(batch)


def _needs_another_batch(move: Move, batch: Collection[Move]) -> bool:
    # A gateway that both takes and loses a port could not be paused, so it would drop packets.
    is_opposed = any(move.before == other.after or move.after == other.before for other in batch)
    # If one of several old gateways resumed early, the senders could follow it only at the cost of the others.
    return is_opposed or (bool(batch) and all(move.before != other.before for other in batch))


def awaits_sessions(move: Move, senders: Collection[str], reports: Mapping[str, HostFacts], healthy_s: float) -> bool:
    """Whether a sender cannot follow yet, because its BFD session with a gateway that has just returned is down.

    A gateway is healthy with its first session. `healthy_s` is for how long the new gateway has been healthy.
    """
    return healthy_s < RETURN_S and any(
        reports[host].bfd_up.get(move.after) is False for host in senders if host in reports
    )


def has_emergency(orders: Orders, promotions: Collection[Promotion]) -> bool:
    """Return whether a router leaves a gateway that no longer forwards. Paused hosts must then follow at once."""
    active = orders.conditions.active if orders.conditions else {}
    unplanned = (one for one in promotions if one.cause not in PLANNED_CAUSES and one.port not in orders.waiting)
    return any(active.get(one.port) != one.gateway for one in unplanned)


def waiting_routers(orders: Orders) -> frozenset[str]:
    """Return the declared routers whose rows must not be written yet."""
    return frozenset(router_of(port) for port in orders.waiting if port not in orders.ports.foreign)


def due_edits(orders: Orders) -> Iterator[Edit]:
    """Yield the edits of foreign lists to write now. A list whose planned move has not begun is left as it is."""
    foreign = orders.ports.foreign
    waiting_lists = {foreign[port].gateways.uuid for port in orders.waiting if port in foreign}
    for uuid, state in orders.lists.items():
        if uuid not in waiting_lists:
            yield from state.edits


def after_write(orders: Orders, written: Collection[Edit], now_s: float) -> Orders:
    """Return the orders after a transaction with these edits. The next decision checks what effect they had."""
    orders = replace(orders, is_unwritten=False)
    if not written:
        return orders
    changed = {edit.gateways.uuid for edit in written}
    lists = {
        uuid: states.after_write(state, now_s)
        for uuid, state in orders.lists.items()
        if any(edit.gateways.uuid in changed for edit in state.edits)
    }
    ports = {name for name, port in orders.ports.foreign.items() if port.gateways.uuid in lists}
    return replace(orders, lists={**orders.lists, **lists}, unsettled=orders.unsettled | ports)
