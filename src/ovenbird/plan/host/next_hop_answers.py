"""Has the outside learnt that this gateway carries an address? What is asked, and what follows from the answers.

An announcement tells, and nobody answers it. So the upstream next hop is asked by ARP in the router's name (its address
and MAC as the sender) until an answer arrives at *this* host: then the next hop knows the router's MAC address, and the
switches between know that it is here. Every ARP implementation answers such a question, and learns from it (RFC 826).

Pure: times come in, nothing is sent. A next hop that answers nobody, or that never answered such a question, proves
nothing by its silence.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from ovenbird.model.facts import AnnouncementsReport, ClaimReport, ClaimState
from ovenbird.plan.host.announcing import Announcement

REPLY_TIMEOUT_S = 5.0
"""Without an answer for so long, all early announcements included, something is wrong."""
REPORT_FOR_S = 120.0
"""How long an answered question, or a MAC address that was let go, is told: who writes the history has read it then."""
LOST_S = 10.0
"""A peer that was lost longer ago has nothing to do with a claim."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Upstream:
    """The next hop of an ExternalNetwork."""

    physnet: str
    vlan: int
    """0: untagged."""
    address: str
    cidr: str
    """Of the network: only an address of it is asked for, others are routed and might be refused."""
    mac: str
    """"" while it does not answer."""

    def serves(self, one: Announcement) -> bool:
        """Whether an address is on its network."""
        if (one.physnet, one.vlan) != (self.physnet, self.vlan) or "." not in one.address:
            return False
        return ip_address(one.address) in ip_network(self.cidr, strict=False)


@dataclass(slots=True)
class Claim:
    """One MAC address that this host has taken."""

    taken_s: float
    taken_ms: int
    """Unix milliseconds."""
    lost: Mapping[str, int]
    """Peer whose BFD session went down just before -> how many milliseconds before."""
    address: str = ""
    """That the next hop was asked for."""
    upstream: Upstream | None = None
    """Who was asked."""
    asked_s: float | None = None
    answered_s: float | None = None
    """The first time."""
    reopened_s: float | None = None
    """Since when it must be asked again: who carried it before has only then let go."""
    learnt: ClaimState = ClaimState.WAITING

    @property
    def is_open(self) -> bool:
        """Whether an answer is wanted."""
        return self.answered_s is None or self.reopened_s is not None

    @property
    def open_since_s(self) -> float:
        """Since when."""
        return self.taken_s if self.reopened_s is None else self.reopened_s

    def report(self) -> ClaimReport:
        """Return it for the host's facts."""
        # The wall clock, by which the kernel notes arrivals, may have been set meanwhile.
        answered_ms = None if self.answered_s is None else max(0, round(1000 * (self.answered_s - self.taken_s)))
        return ClaimReport(
            address=self.address,
            next_hop=self.upstream.address if self.upstream is not None else "",
            taken_ms=self.taken_ms,
            state=self.learnt,
            answered_ms=answered_ms,
            lost=self.lost,
        )


@dataclass(slots=True)
class Claims:
    """What this host carries, by MAC address. Moments are of one clock, in seconds; `*_ms` is unix time."""

    _claims: dict[str, Claim] = field(default_factory=dict)
    _released: dict[str, tuple[float, int]] = field(default_factory=dict)
    """MAC address -> when it was let go: by the clock, and unix milliseconds."""
    _proven: set[str] = field(default_factory=set)
    """Next hops that have answered such a question."""

    def set_served(self, held: Collection[Announcement], lost: Mapping[str, float], now_s: float, now_ms: int) -> bool:
        """Note what is carried now; `lost`: peer -> when its session went down. Returns whether anything changed."""
        macs = {one.mac for one in held}
        gone, new = self._claims.keys() - macs, macs - self._claims.keys()
        for mac in gone:
            del self._claims[mac]
            self._released[mac] = (now_s, now_ms)
        before = {peer: round(1000 * (now_s - at_s)) for peer, at_s in lost.items() if now_s - at_s < LOST_S}
        for mac in new:
            self._released.pop(mac, None)
            self._claims[mac] = Claim(now_s, now_ms, before)
        return bool(gone or new)

    @property
    def unconfirmed(self) -> frozenset[str]:
        """MAC addresses of which nobody outside has been heard to know."""
        return frozenset(mac for mac, claim in self._claims.items() if claim.is_open)

    def reconfirm(self, now_s: float, lately_s: float) -> None:
        """Ask again for what was taken lately: an answer of who carried it before may have turned a switch back."""
        for claim in self._claims.values():
            if now_s - claim.taken_s <= lately_s:
                claim.reopened_s = now_s

    def awaited_physnets(self, now_s: float) -> frozenset[str]:
        """Return the physical networks from which an answer may still come."""
        return frozenset(
            claim.upstream.physnet
            for claim in self._claims.values()
            if claim.upstream is not None
            and claim.asked_s is not None
            and claim.is_open
            and now_s - claim.asked_s < REPLY_TIMEOUT_S
        )

    def next_hop_to_probe(self, one: Announcement, upstreams: Iterable[Upstream], now_s: float) -> Upstream | None:
        """Return who should be asked together with an announcement; None when nobody should.

        Each MAC address is asked for once in a moment, whatever the number of its addresses.
        """
        claim = self._claims.get(one.mac)
        if claim is None or not claim.is_open or claim.asked_s == now_s:
            return None
        return next((each for each in upstreams if each.mac and each.serves(one)), None)

    def note_request(self, one: Announcement, upstream: Upstream, now_s: float) -> None:
        """Note that somebody is asked."""
        claim = self._claims[one.mac]
        claim.upstream, claim.address, claim.asked_s = upstream, one.address, now_s

    def handle_reply(self, mac: str, next_hop: str, vlan: int, now_s: float) -> bool:
        """Note an answer to a MAC address of ours. Returns whether it was the one that was awaited."""
        claim = self._claims.get(mac)
        if claim is None or not claim.is_open or claim.upstream is None or claim.asked_s is None:
            return False
        if (claim.upstream.address, claim.upstream.vlan) != (next_hop, vlan):
            return False
        if claim.asked_s < claim.open_since_s:
            return False  # the answer to a question of before
        claim.answered_s = now_s if claim.answered_s is None else claim.answered_s
        claim.reopened_s, claim.learnt = None, ClaimState.ANSWERED
        self._proven.add(next_hop)
        return True

    def expire(self, upstreams: Collection[Upstream], now_s: float) -> bool:
        """Judge what was not answered, and forget what is old. Returns whether anything changed."""
        changed = False
        alive = {each.address for each in upstreams if each.mac}
        for claim in self._claims.values():
            if claim.is_open and now_s - claim.open_since_s >= REPLY_TIMEOUT_S:
                asked = claim.upstream.address if claim.upstream is not None else ""
                found = ClaimState.SILENT if asked in alive & self._proven else ClaimState.UNKNOWN
                changed |= claim.learnt is not found
                claim.learnt = found
        old = [mac for mac, (at_s, _) in self._released.items() if now_s - at_s > REPORT_FOR_S]
        for mac in old:
            del self._released[mac]
        return changed or bool(old)

    def report(self, now_s: float) -> AnnouncementsReport:
        """Return it for the host's facts."""
        claims = {
            mac: claim.report()
            for mac, claim in sorted(self._claims.items())
            if claim.learnt is ClaimState.SILENT or now_s - claim.taken_s < REPORT_FOR_S
        }
        return AnnouncementsReport(claims=claims, released={mac: at_ms for mac, (_, at_ms) in self._released.items()})
