"""Decides when a gateway with a dead uplink gives up its routers without a controller (ADR 0049). Pure.

It stops sending on its tunnels, so that BFD makes OVN fail over. First it asks the other gateways, with a number that
is new for each failure. Only one whose own uplink works after that request consents, so the last to fail never yields.

An uplink that passes no IP packets is *blocked*. That is weaker evidence than a dead one, because it depends on a
target that replies. It therefore counts only without SB, and a blocked gateway may still take over from a dead one.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from ovenbird.plan.gateway_host.forwarding.orders import Orders, outranking

CONTROLLER_S, CONTROLLER_S_PER_PORT = 1.0, 0.01
"""How long a controller may take to move the routers. A yield during its move would only force further recomputes."""
RETURN_S = 15.0
"""How long the uplinks and SB must work before the gateway returns, even if it will preempt."""
RECONNECT_S = 35.0
"""How long the other hosts may need to reconnect after an outage of SB.

Each attempt of ovn-controller takes up to 16 s with its backoff, and one of them may go to a member that is still down.
"""
BLOCKED_AGAIN_S = 60.0
"""For this long after a recall, a blocked uplink is no reason to yield. Two blocked gateways would take turns."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Offer:
    """What another gateway has recently said."""

    physnets: frozenset[str] = frozenset()
    """The physical networks on which it can take over routers."""
    blocked: frozenset[str] = frozenset()
    request: int = 0
    """The last request that it has heard from this gateway."""
    unreached: frozenset[str] = frozenset()
    """The hosts with which its BFD sessions are down."""

    def beside(self, dead: frozenset[str]) -> frozenset[str]:
        """Return the physical networks on which it does better than a gateway with these dead ones."""
        return self.physnets - (self.blocked - dead)


@dataclass(frozen=True, slots=True, kw_only=True)
class Duty:
    """A gateway port that is active on this gateway."""

    port: str
    physnet: str
    standbys: frozenset[str]
    """Empty if OVN or Ovenbird may not move it."""
    is_pinned: bool = False
    """Whether it is on a declared gateway router. That stays here, but carries only its uplink's traffic."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bound:
    """A port that SB has bound to this gateway, other than that of a workload or a declared gateway router."""

    type: str
    has_standby: bool
    """Whether its HA chassis group has another chassis."""

    @property
    def is_pinned(self) -> bool:
        """Whether no other chassis would take it over, so that silent tunnels would only cut it off."""
        follows_bfd = self.type in ("chassisredirect", "external")
        return not (follows_bfd and self.has_standby)


@dataclass(frozen=True, slots=True, kw_only=True)
class Uplinks:
    """The observations. The details are needed only while a physical network is dead, or the gateway has yielded."""

    dead: frozenset[str] = frozenset()
    blocked: frozenset[str] = frozenset()
    request: int = 0
    """Changes whenever another physical network fails."""
    duties: frozenset[Duty] = frozenset()
    is_needed: bool = False
    """Whether it has workloads, which need their own tunnels, or the cluster is paused."""
    bound: frozenset[Bound] = frozenset()
    """As last known. Unlike `duties`, it includes ports without an announced address, such as an l2gateway."""
    offers: Mapping[str, Offer] = field(default_factory=dict)
    heard: frozenset[str] = frozenset()
    """The peers whose BFD packets arrive."""
    first_for: frozenset[str] | None = None
    """The result of `first_among`; None while SB is unreachable."""

    @property
    def failed(self) -> frozenset[str]:
        """The physical networks that carry no traffic."""
        return self.dead | self.blocked

    @property
    def movable(self) -> frozenset[Duty]:
        """The duties that yielding would give up."""
        return frozenset(duty for duty in self.duties if not duty.is_pinned)

    @property
    def needs_tunnels(self) -> bool:
        """Whether yielding would cut off something that stays here."""
        has_gateway_router = any(duty.is_pinned and duty.physnet not in self.failed for duty in self.duties)
        return self.is_needed or has_gateway_router or any(port.is_pinned for port in self.bound)

    def has_lost(self, duties: Collection[Duty]) -> bool:
        """Return whether SB shows that a controller has given all these duties to other gateways."""
        return self.first_for is not None and self.first_for.isdisjoint(duty.port for duty in duties)


@dataclass(frozen=True, slots=True, kw_only=True)
class Yield:
    """The state that is kept between decisions. Times are monotonic."""

    possible_since_s: float | None = None
    duties: frozenset[Duty] = frozenset()
    """What it has given up; empty unless it yields."""
    sound_since_s: float | None = None
    recalled_s: float | None = None
    """When it returned because no other gateway could serve any longer."""


def first_among(gateway: str, heard: frozenset[str], orders: Orders) -> frozenset[str]:
    """Return the gateway ports for which no live gateway has a higher priority than this one."""
    listed = ((port, order) for port, order in orders.items() if gateway in order)
    return frozenset(port for port, order in listed if heard.isdisjoint(outranking(gateway, order)))


def advance(before: Yield, seen: Uplinks, now_s: float, *, has_sb_for_s: float) -> Yield:
    """Return the state after these observations. `has_sb_for_s` is how long SB has been reachable, if it is."""
    are_senders_current = has_sb_for_s >= RECONNECT_S
    if before.duties:
        return _continue(before, seen, now_s, are_senders_current=are_senders_current)
    was_recalled = before.recalled_s is not None and now_s - before.recalled_s < BLOCKED_AGAIN_S
    if was_recalled or seen.first_for is not None:
        seen = replace(seen, blocked=frozenset())
    # At a large site, the flows remain for seconds after a move. Silent tunnels would only force another recompute.
    if not _may_yield(seen) or (are_senders_current and seen.has_lost(seen.movable)):
        return Yield(recalled_s=before.recalled_s)
    # The time counts from the consent, because gateways do not notice the end of a shared outage together.
    since_s = now_s if before.possible_since_s is None else before.possible_since_s
    ports = 0 if seen.first_for is None else len(seen.movable) - 1  # without SB, no move can arrive
    if now_s - since_s >= CONTROLLER_S + CONTROLLER_S_PER_PORT * ports:
        return Yield(duties=seen.movable)
    return replace(before, possible_since_s=since_s)


def _may_yield(seen: Uplinks) -> bool:
    """Return whether yielding helps some router and harms nothing."""
    if not seen.movable or seen.needs_tunnels:
        return False
    if any(duty.physnet not in seen.failed for duty in seen.duties):
        return False  # a router on a working uplink would be interrupted for nothing
    willing: dict[str, frozenset[str]] = {}
    for peer, offer in seen.offers.items():
        knows_this_failure = offer.request == seen.request
        reaches_our_senders = offer.unreached.isdisjoint(seen.heard)
        if knows_this_failure and reaches_our_senders:
            willing[peer] = offer.beside(seen.dead)
    return _are_covered(seen.movable, willing)


def _continue(before: Yield, seen: Uplinks, now_s: float, *, are_senders_current: bool) -> Yield:
    """Keep yielding even if the uplink recovers: without a controller, a return would preempt and lose packets."""
    # On a physical network that is still dead here, any live gateway does at least as well.
    able = dict.fromkeys(seen.heard, seen.failed)
    for peer, offer in seen.offers.items():
        able[peer] = offer.beside(seen.dead) | seen.dead
    if seen.needs_tunnels or not _are_covered(before.duties, able):
        return Yield(recalled_s=now_s)
    if seen.first_for is None:  # without SB, nothing shows whether a return would preempt
        return replace(before, sound_since_s=None)
    # A host that has not reconnected still has the old priorities, and would send here as soon as BFD is up.
    returned = Yield() if are_senders_current else before
    if seen.has_lost(before.duties):
        return returned
    if seen.failed:
        return replace(before, sound_since_s=None)
    since_s = now_s if before.sound_since_s is None else before.sound_since_s
    if now_s - since_s >= RETURN_S:
        return returned
    return replace(before, sound_since_s=since_s)


def _are_covered(duties: Collection[Duty], physnets: Mapping[str, frozenset[str]]) -> bool:
    """Return whether each duty has a standby that can serve its physical network. `physnets` is by gateway."""
    return all(any(duty.physnet in physnets.get(peer, ()) for peer in duty.standbys) for duty in duties)
