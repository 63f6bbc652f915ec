"""Remembers the orders that hosts still use because they have missed a change (ADR 0062). Pure.

The transaction that changes an order also increments nb_cfg. The last value that a host has confirmed therefore
tells which order it has, also if it was down at the time. The record is kept in NB, for the next controller.
"""

from collections.abc import Collection, Iterator, Mapping

from ovenbird.plan.objects.rows import EarlierOrders


def order_at(earlier: EarlierOrders, confirmed: int) -> tuple[str, ...] | None:
    """Return the order of a host that has confirmed this nb_cfg; None if that is the current one."""
    return next((order for until, order in earlier if confirmed <= until), None)


def with_change(earlier: EarlierOrders, order: tuple[str, ...], nb_cfg: int) -> EarlierOrders:
    """Add an order that is replaced now. No host is known to have seen one that has not outlasted an increment."""
    return earlier if earlier and earlier[-1][0] == nb_cfg else (*earlier, (nb_cfg, order))


def prolonged(earlier: EarlierOrders, nb_cfg: int) -> EarlierOrders:
    """Note that the last order is still in NB, because its planned move has not begun."""
    return (*earlier[:-1], (nb_cfg, earlier[-1][1])) if earlier else ()


def in_use(by_port: Mapping[str, EarlierOrders], confirmed: Collection[int]) -> dict[str, EarlierOrders]:
    """Leave out the orders that no host has."""

    def used(earlier: EarlierOrders) -> Iterator[tuple[int, tuple[str, ...]]]:
        since = -1
        for until, order in earlier:
            if any(since < number <= until for number in confirmed):
                yield until, order
            since = until

    return {port: kept for port, earlier in by_port.items() if (kept := tuple(used(earlier)))}
