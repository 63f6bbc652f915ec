"""Tracks whether the upstream router has learned that this gateway serves an address. Pure.

An announcement gets no reply. So an ARP request with the router's IP and MAC address as the sender is sent to the
upstream router until a reply arrives at this host. That proves that the upstream router knows the MAC address, and that
the switches in between forward it here. Every ARP implementation answers such a request and learns from it (RFC 826).

A missing reply proves nothing if the next hop is down or has never answered such a request.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from ovenbird.model.reports.facts import AnnouncementsReport, ClaimReport, ClaimState
from ovenbird.plan.gateway_host.announcing.schedule import Announcement

REPLY_TIMEOUT_S = 5.0
"""No reply within this time, which covers all early announcements, indicates a problem."""
REPORT_FOR_S = 120.0
"""How long a confirmed or released MAC address stays in the report. The controller has read it by then."""
LOST_S = 3600.0
"""A peer failure that is older than this is unrelated to a claim. A takeover may have had to wait for a controller."""
MAX_TIMED = 4
"""Of the MAC addresses that arrive together, this many are confirmed at once. The others wait for the budget."""
PACED_REQUESTS = 3
RELEASE_LEAD_S = 1.0
"""The agent may see the flows of an address disappear this long before it sees the BFD change that caused it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Upstream:
    """The next hop of an ExternalNetwork."""

    physnet: str
    vlan: int
    """0 if untagged."""
    address: str
    cidr: str
    """The network's prefix. Requests are sent only from addresses in it; others are routed and might be ignored."""
    mac: str
    """Its MAC address; "" while it does not respond."""

    def serves(self, announcement: Announcement) -> bool:
        """Return whether an address is in this next hop's network."""
        if (announcement.physnet, announcement.vlan) != (self.physnet, self.vlan) or "." not in announcement.address:
            return False
        return ip_address(announcement.address) in ip_network(self.cidr, strict=False)


@dataclass(slots=True)
class Claim:
    """One MAC address that this host has acquired."""

    taken_s: float
    taken_ms: int
    """Unix milliseconds."""
    lost: Mapping[str, int]
    """Peer whose BFD session went down before the claim -> how many milliseconds before."""
    gap_ms: int | None = None
    address: str = ""
    """The sender address of the request."""
    upstream: Upstream | None = None
    """The next hop that the request was sent to."""
    requested_s: float | None = None
    answered_s: float | None = None
    """The time of the first reply."""
    reopened_s: float | None = None
    """When a new confirmation became necessary, because the previous gateway released the address only then."""
    state: ClaimState = ClaimState.WAITING
    is_timed: bool = True
    """Whether its requests go out at once. Otherwise the time of the reply says nothing."""
    requests: int = 0

    @property
    def is_open(self) -> bool:
        """Whether a reply is still needed."""
        return self.answered_s is None or self.reopened_s is not None

    @property
    def open_since_s(self) -> float:
        """Since when a reply has been needed."""
        return self.taken_s if self.reopened_s is None else self.reopened_s

    def report(self) -> ClaimReport:
        """Return the claim for the host report."""
        if not (self.is_timed or self.state is ClaimState.SILENT):
            state = ClaimState.UNKNOWN if self.state is ClaimState.WAITING else self.state
            return ClaimReport(taken_ms=self.taken_ms, state=state, lost=self.lost, gap_ms=self.gap_ms)
        # The kernel timestamps packets with the wall clock, which may have been adjusted in the meantime.
        answered_ms = None if self.answered_s is None else max(0, round(1000 * (self.answered_s - self.taken_s)))
        return ClaimReport(
            address=self.address,
            next_hop=self.upstream.address if self.upstream is not None else "",
            taken_ms=self.taken_ms,
            state=self.state,
            answered_ms=answered_ms,
            lost=self.lost,
            gap_ms=self.gap_ms,
        )


@dataclass(slots=True)
class Claims:
    """The MAC addresses that this host serves. Times are seconds of one clock, except `*_ms`, which is Unix time."""

    _claims: dict[str, Claim] = field(default_factory=dict)
    _released: dict[str, tuple[float, int]] = field(default_factory=dict)
    """MAC address -> when it was released, by the clock and in Unix milliseconds."""
    _proven: set[str] = field(default_factory=set)
    """The next hops that have answered such a request before."""

    def set_served(
        self, served: Collection[Announcement], lost: Mapping[str, float], now_s: float, now_ms: int
    ) -> bool:
        """Update the served addresses, and return whether they changed. `lost` maps peers to their failure times."""
        macs = {announcement.mac for announcement in served}
        gone = self._claims.keys() - macs
        new = macs - self._claims.keys()
        for mac in gone:
            del self._claims[mac]
            self._released[mac] = (now_s, now_ms)
        if not new:
            return bool(gone)
        lost_ago_ms = {peer: round(1000 * (now_s - at_s)) for peer, at_s in lost.items() if now_s - at_s < LOST_S}
        # The routers of one takeover arrive in several steps, which must not multiply the requests outside the budget.
        timed_count = sum(claim.is_timed and now_s - claim.taken_s < 1 for claim in self._claims.values())
        for count, mac in enumerate(sorted(new), timed_count):
            released_s, _ = self._released.pop(mac, (-math.inf, 0))
            # An isolated gateway releases its routers. If it gets them back, the outage is the gap in between.
            is_resumed = any(released_s >= at_s - RELEASE_LEAD_S for at_s in lost.values())
            gap_ms = round(1000 * (now_s - released_s)) if is_resumed else None
            self._claims[mac] = Claim(now_s, now_ms, lost_ago_ms, gap_ms, is_timed=count < MAX_TIMED)
        return True

    def is_urgent(self, mac: str, now_s: float) -> bool:
        """Return whether a MAC address' request goes out regardless of the budget."""
        claim = self._claims.get(mac)
        return claim is not None and claim.is_timed and now_s - claim.open_since_s < REPLY_TIMEOUT_S

    @property
    def unconfirmed(self) -> frozenset[str]:
        """The MAC addresses that the upstream router has not confirmed yet."""
        return frozenset(mac for mac, claim in self._claims.items() if claim.is_open)

    def reconfirm(self, now_s: float, recent_s: float, moved: Collection[str] = ()) -> None:
        """Reopen recent claims and those of `moved`: a reply from the previous gateway may have redirected a switch."""
        for mac, claim in self._claims.items():
            if now_s - claim.taken_s <= recent_s or mac in moved:
                claim.reopened_s = now_s

    def awaited_physnets(self, now_s: float) -> frozenset[str]:
        """Return the physical networks from which a reply may still arrive."""
        return frozenset(
            claim.upstream.physnet
            for claim in self._claims.values()
            if claim.upstream is not None
            and claim.requested_s is not None
            and claim.is_open
            and now_s - claim.requested_s < REPLY_TIMEOUT_S
        )

    def next_hop_to_probe(
        self, announcement: Announcement, upstreams: Iterable[Upstream], now_s: float
    ) -> Upstream | None:
        """Return the next hop to send a request to along with an announcement, or None.

        Each MAC address gets one request per round, however many IP addresses it has.
        """
        claim = self._claims.get(announcement.mac)
        if claim is None or not claim.is_open or claim.requested_s == now_s:
            return None
        return next((upstream for upstream in upstreams if upstream.mac and upstream.serves(announcement)), None)

    def note_request(self, announcement: Announcement, upstream: Upstream, now_s: float) -> None:
        """Record that a request was sent."""
        claim = self._claims[announcement.mac]
        claim.upstream = upstream
        claim.address = announcement.address
        claim.requested_s = now_s
        claim.requests += 1

    def handle_reply(self, mac: str, next_hop: str, vlan: int, now_s: float) -> bool:
        """Process a reply to one of our MAC addresses, and return whether it was the expected one."""
        claim = self._claims.get(mac)
        if claim is None or not claim.is_open or claim.upstream is None or claim.requested_s is None:
            return False
        if (claim.upstream.address, claim.upstream.vlan) != (next_hop, vlan):
            return False
        if claim.requested_s < claim.open_since_s:
            return False  # the reply to an earlier request
        if claim.answered_s is None:
            claim.answered_s = now_s
        claim.reopened_s = None
        claim.state = ClaimState.ANSWERED
        claim.requests = 0
        self._proven.add(next_hop)
        return True

    def expire(self, upstreams: Collection[Upstream], now_s: float) -> bool:
        """Time out unanswered claims and drop old entries. Return whether anything changed."""
        changed = False
        alive = {upstream.address for upstream in upstreams if upstream.mac}
        for claim in self._claims.values():
            was_asked = claim.is_timed or claim.requests > PACED_REQUESTS
            if claim.is_open and was_asked and now_s - claim.open_since_s >= REPLY_TIMEOUT_S:
                # Only a router that is alive and is known to answer such requests proves anything by its silence.
                is_conclusive = claim.upstream is not None and claim.upstream.address in alive & self._proven
                state = ClaimState.SILENT if is_conclusive else ClaimState.UNKNOWN
                changed |= claim.state is not state
                claim.state = state
        old = [mac for mac, (at_s, _) in self._released.items() if now_s - at_s > REPORT_FOR_S]
        for mac in old:
            del self._released[mac]
        return changed or bool(old)

    def report(self, now_s: float) -> AnnouncementsReport:
        """Return the claims for the host report."""
        claims = {
            mac: claim.report()
            for mac, claim in sorted(self._claims.items())
            if claim.state is ClaimState.SILENT or now_s - claim.taken_s < REPORT_FOR_S
        }
        return AnnouncementsReport(claims=claims, released={mac: at_ms for mac, (_, at_ms) in self._released.items()})
