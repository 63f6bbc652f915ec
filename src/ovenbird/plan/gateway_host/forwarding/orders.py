"""The order of the gateways in each port's HA chassis group. Pure."""

from collections.abc import Mapping, Sequence

Orders = Mapping[str, Sequence[str]]
"""Gateway port -> its gateways, by descending priority."""


def outranking(gateway: str, order: Sequence[str]) -> Sequence[str]:
    """Return the gateways with a higher priority than one; none if it is no member."""
    return order[: order.index(gateway)] if gateway in order else ()
