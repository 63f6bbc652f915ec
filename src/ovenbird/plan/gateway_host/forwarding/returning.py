"""Decides which routers a gateway may serve when its priorities may be outdated (ADR 0062). Pure.

The other hosts send to it as soon as BFD is up, if it has the highest priority. Holding such a router back would be an
outage that stock OVN does not have. Every other router stays where it is, and must not be answered for here.

A controller may have lowered its priorities while it was cut off from SB. Each gateway therefore tells each other one
for which ports it does not outrank it. These messages pass the tunnels before BFD is up. For as long as a gateway
lacks SB, it gives way to each live one that has newer priorities and outranks it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from hashlib import blake2b
from itertools import batched
from zlib import crc32

from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding.isolation import ABSENT_S, Isolation
from ovenbird.plan.gateway_host.forwarding.orders import Orders, outranking

FILTER_BITS = 2048
"""If two ports share a bit, a gateway may answer for one of them too early, as it does in stock OVN."""
PAGE_BITS, PAGE_HASHES, PAGES = 4096, 4, 8
"""Giving way must be exact, so it uses further Bloom filters. Each message has one of them, and the others follow."""
PORTS_PER_PAGE = 64
CLAIM_S = 2.0
"""How long ovn-controller may take to install a router's flows after the first tunnel has recovered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ranks:
    """What a gateway knows about its priorities."""

    above: Mapping[Announcement, frozenset[str]] = field(default_factory=dict)
    """Address of one of its routers -> the gateways with a higher priority, according to its own copy of SB."""
    granted: Mapping[str, frozenset[Announcement] | None] = field(default_factory=dict)
    """Peer whose messages arrive -> the addresses for which the peer does not outrank this gateway.

    The value is None if the peer's messages do not say.
    """
    overruled: Mapping[str, frozenset[Announcement]] = field(default_factory=dict)
    """Peer with newer priorities -> the addresses for which the peer outranks this gateway, unlike in the local SB."""

    @property
    def is_first_anywhere(self) -> bool:
        """Whether this gateway has the highest priority for some router."""
        return not all(self.above.values())


@dataclass(frozen=True, slots=True, kw_only=True)
class Awaited:
    """The addresses that no gateway can serve at the moment, and that this gateway serves once its tunnels recover.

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


@dataclass(frozen=True)
class Grants:
    """The ports for which a gateway does not outrank another one."""

    ports: frozenset[str]

    @cached_property
    def mask(self) -> str:
        """The short filter, in hexadecimal."""
        return f"{sum(set(map(_bit, self.ports))):x}"

    @cached_property
    def pages(self) -> tuple[str, ...]:
        """The further filters. Each has a checksum of the ports, its number and its bits."""
        checksum, count = crc32(" ".join(sorted(self.ports)).encode()), 1 + len(self.ports) // PORTS_PER_PAGE
        bits = ({bit for port in self.ports for bit in _page_bits(port)[page]} for page in range(min(count, PAGES)))
        return tuple(f"{checksum:x} {page} {sum(1 << bit for bit in each):x}" for page, each in enumerate(bits))


@dataclass(frozen=True, slots=True)
class Heard:
    """What a gateway has received of another one's `Grants`."""

    mask: str = ""
    pages: frozenset[str] = frozenset()
    """They are sent only while the sender has the newer priorities."""

    def after(self, mask: str, page: str) -> Heard:
        """Add a message. Earlier pages stay valid until the ports change."""
        checksum = page.partition(" ")[0]
        kept = (each for each in self.pages if each.partition(" ")[0] == checksum)
        return Heard(mask, frozenset((page, *kept)) if page else frozenset())


def grants_of(sender: str, recipient: str, orders: Orders) -> Grants:
    """Return the ports for which a gateway does not outrank another one."""
    listed = ((port, order) for port, order in orders.items() if recipient in order)
    return Grants(frozenset(port for port, order in listed if sender not in outranking(recipient, order)))


def ranks_of(gateway: str, orders: Orders, ports: Mapping[Announcement, str], heard: Mapping[str, Heard]) -> Ranks:
    """Return a gateway's ranks. `ports` has each address's gateway port, and `heard` what each peer has sent."""
    above = {}
    for address, port in ports.items():
        order = orders.get(port, ())
        if gateway in order:
            above[address] = frozenset(outranking(gateway, order))
    granted: dict[str, frozenset[Announcement] | None] = dict.fromkeys(heard)
    overruled = {}
    for peer, received in heard.items():
        with suppress(ValueError, IndexError):  # it does not say
            mask = int(received.mask, 16)
            granted[peer] = frozenset(address for address in above if mask & _bit(ports[address]))
            if received.pages:
                disputed = {ports[address] for address in above if peer not in above[address]}
                lost = disputed.difference(_in_pages(disputed, received.pages))
                overruled[peer] = frozenset(address for address in above if ports[address] in lost)
    return Ranks(above=above, granted=granted, overruled=overruled)


def _in_pages(ports: Iterable[str], pages: Iterable[str]) -> Iterator[str]:
    masks = [(int(number), int(bits, 16)) for _, number, bits in map(str.split, pages)]
    return (port for port in ports if all(mask >> bit & 1 for page, mask in masks for bit in _page_bits(port)[page]))


def given_way(ranks: Ranks, sessions: Mapping[str, bool | None]) -> frozenset[Announcement]:
    """Return the addresses that a live gateway with newer priorities has."""
    return frozenset[Announcement]().union(*(ours for peer, ours in ranks.overruled.items() if sessions.get(peer)))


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


@lru_cache(maxsize=4096)
def _page_bits(port: str) -> tuple[tuple[int, ...], ...]:
    """Return a port's bits in each page."""
    digest = blake2b(port.encode(), digest_size=2 * PAGE_HASHES * PAGES).digest()
    bits = (int.from_bytes(pair) % PAGE_BITS for pair in batched(digest, 2, strict=True))
    return tuple(batched(bits, PAGE_HASHES, strict=True))
