"""Decides which routers a returning gateway serves at once (ADR 0062). Pure.

The other hosts send to it as soon as BFD is up, if it has the highest priority. Holding such a router back would be an
outage that stock OVN does not have. Every other router stays where it is, and must not be answered for here.

A controller may have lowered its priorities while it was cut off from SB. Each gateway therefore tells each other one
for which ports it does not outrank it. These messages pass the tunnels before BFD is up.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from zlib import crc32

from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding.isolation import ABSENT_S, Isolation

FILTER_BITS = 2048
"""If two ports share a bit, a gateway may answer for one of them too early, as it does in stock OVN."""
CLAIM_S = 2.0
"""How long ovn-controller may take to install a router's flows after the first tunnel has recovered."""

Orders = Mapping[str, Sequence[str]]
"""Gateway port -> its gateways, by descending priority."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ranks:
    """What a gateway knows about its priorities."""

    above: Mapping[Announcement, frozenset[str]] = field(default_factory=dict)
    """Address of one of its routers -> the gateways with a higher priority, according to its own copy of SB."""
    granted: Mapping[str, frozenset[Announcement] | None] = field(default_factory=dict)
    """Gateway whose messages arrive -> the addresses for which that does not outrank it; None if it does not say."""

    @property
    def is_first_anywhere(self) -> bool:
        """Whether it has the highest priority for some router."""
        return not all(self.above.values())


@dataclass(frozen=True, slots=True, kw_only=True)
class Awaited:
    """The addresses that no gateway can serve at the moment, and that this one will serve when its tunnels recover.

    They are advertised by BGP in the meantime, so that their routes need not spread again after the outage.
    """

    addresses: frozenset[Announcement] = frozenset()
    until_s: float = 0.0
    """When they are given up if the tunnels have recovered; 0 outside such an outage."""


def awaited(
    before: Awaited, ranks: Ranks, served: frozenset[Announcement], state: Isolation, now_s: float, *, is_shared: bool
) -> Awaited:
    """Return the awaited addresses. `is_shared` is whether all gateways are isolated."""
    own = _own(ranks, absent=frozenset())
    if state.alone_since_s is None:
        return replace(before, addresses=(before.addresses & own) - served) if now_s < before.until_s else Awaited()
    if not (is_shared and ranks.above):
        return Awaited()
    if before.until_s:  # no address is added later, when the other gateways' last messages have expired
        return Awaited(addresses=before.addresses & own, until_s=now_s + CLAIM_S)
    # A gateway that was isolated long before the others has lost its routers, but its priorities may not show that.
    return Awaited(addresses=own, until_s=now_s + CLAIM_S) if now_s - state.alone_since_s < ABSENT_S else Awaited()


def port_filter(sender: str, recipient: str, orders: Orders) -> str:
    """Return the ports for which a gateway does not outrank another one, as a hexadecimal bit mask."""
    mask = 0
    for port, order in orders.items():
        if recipient in order and sender not in order[: order.index(recipient)]:
            mask |= _bit(port)
    return f"{mask:x}"


def ranks_of(gateway: str, orders: Orders, ports: Mapping[Announcement, str], filters: Mapping[str, str]) -> Ranks:
    """Return a gateway's ranks. `ports` has each address's gateway port, and `filters` each peer's `port_filter`."""
    above = {}
    for address, port in ports.items():
        order = orders.get(port, ())
        if gateway in order:
            above[address] = frozenset(order[: order.index(gateway)])
    granted: dict[str, frozenset[Announcement] | None] = {}
    for peer, text in filters.items():
        try:
            mask = int(text, 16)
        except ValueError:
            granted[peer] = None
        else:
            granted[peer] = frozenset(address for address in above if mask & _bit(ports[address]))
    return Ranks(above=above, granted=granted)


def own_addresses(
    ranks: Ranks,
    sessions: Mapping[str, bool | None],
    gateways: Collection[str],
    absent: frozenset[str],
    *,
    has_sb: bool,
) -> frozenset[Announcement]:
    """Return the addresses that a returning gateway serves at once. The `absent` gateways had failed before it."""
    peers = {peer for peer in gateways if peer in sessions} - absent
    if not has_sb and any(ranks.granted.get(peer) is None for peer in peers):
        return frozenset()  # that one may have got the routers
    return _own(ranks, absent)


def _own(ranks: Ranks, absent: frozenset[str]) -> frozenset[Announcement]:
    own = frozenset(address for address, above in ranks.above.items() if above <= absent)
    return own.intersection(*(granted for granted in ranks.granted.values() if granted is not None))


def _bit(port: str) -> int:
    return 1 << crc32(port.encode()) % FILTER_BITS
