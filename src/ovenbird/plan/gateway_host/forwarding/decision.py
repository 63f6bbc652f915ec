"""Decides whether, and for which addresses, a host may forward now (ADR 0048). Pure.

Watchers fill the `Snapshot`, `decide` turns it into a `Decision`, and one writer per resource applies that. All timers
of the decision are in its `State`. The neighboring modules are its parts.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from ovenbird.plan.chassis.southbound_path import Path, SouthboundState, Step, next_step
from ovenbird.plan.gateway_host.announcing.schedule import Announcement
from ovenbird.plan.gateway_host.forwarding import gate, isolation, pair, planned_move, returning, yielding
from ovenbird.plan.gateway_host.forwarding.gate import Gate, Phase, Sessions, Startup
from ovenbird.plan.gateway_host.forwarding.isolation import Isolation
from ovenbird.plan.gateway_host.forwarding.pair import PairState
from ovenbird.plan.gateway_host.forwarding.planned_move import Move, Requests
from ovenbird.plan.gateway_host.forwarding.returning import Awaited, Ranks, own_addresses
from ovenbird.plan.gateway_host.forwarding.yielding import Uplinks, Yield

RECENT_LOSS_S = 2.0
"""Longer than senders may be paused."""
STEADY_S = 0.5
"""How long an isolated gateway must have served an address. Its flows may be ahead of the BFD state."""

Addresses = frozenset[Announcement]


class Tunnels(Enum):
    """What the tunnels pass."""

    OPEN = "open"
    CLOSED = "closed"
    GATEWAYS_ONLY = "gateways only"
    RECEIVE_ONLY = "receive only"


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """What a host observes. Each field has one watcher, and a default that restricts nothing."""

    gateways: frozenset[str] = frozenset()
    """On a gateway: the other gateways."""
    sessions: Sessions | None = None
    startup: Startup | None = None
    paused_for: str = ""
    """The `Decision.pause` that has been attempted."""
    is_paused: bool = False
    requests: Requests = field(default_factory=Requests)
    southbound: SouthboundState | None = None
    known: Addresses = frozenset()
    served: Addresses = frozenset()
    """The addresses that the flows answer for."""
    is_controller_bad: bool = False
    """Whether ovn-controller has failed or has not started, so that any flows are stale."""
    claimed_elsewhere: Addresses = frozenset()
    """The served addresses whose ports other gateways claim; read while ovn-controller fails or any is suppressed."""
    follows_sb: bool | None = None
    """Whether ovn-controller responds and has a working SB connection; measured while `Decision.is_isolated`."""
    isolated_peers_s: Mapping[str, float] = field(default_factory=dict)
    """Gateway -> when it last said that it is isolated."""
    ranks: Ranks = field(default_factory=Ranks)
    """Gathered only while `Decision.needs_ranks`."""
    peer_round: pair.Round | None = None
    """The latest probes of the only other gateway."""
    shares_routers: bool = False
    """Whether SB still has both of two gateways in the group of a managed router."""
    uplinks: Uplinks = field(default_factory=Uplinks)


@dataclass(frozen=True, slots=True, kw_only=True)
class Muting:
    """The addresses that an isolation or stale flows affect. Times are monotonic."""

    served_since_s: Mapping[Announcement, float] = field(default_factory=dict)
    stale_since_s: Mapping[Announcement, float] = field(default_factory=dict)
    by_isolation: Addresses = frozenset()
    by_stale_flows: Addresses = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """What is kept between decisions. Times are monotonic."""

    seen: Snapshot = field(default_factory=Snapshot)
    gate: Gate = field(default_factory=Gate)
    first_sessions_s: float = -math.inf
    lost_gateway_s: float = -math.inf
    members_changed_s: float = 0.0
    outdated_s: float = -math.inf
    """When the host last lacked the SB members, or used its copy."""
    move: Move = field(default_factory=Move)
    pair: PairState = field(default_factory=PairState)
    yielding: Yield = field(default_factory=Yield)
    isolation: Isolation = field(default_factory=Isolation)
    muting: Muting = field(default_factory=Muting)
    awaited: Awaited = field(default_factory=Awaited)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """The rules of the provider bridges (`host.gateways.announcing.bridge_rules`)."""

    is_blocked: bool = False
    muted: Addresses = frozenset()
    suppressed: Addresses = frozenset()
    steered: Addresses = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The wanted state of each resource."""

    reason: str = ""
    """Why the host does not simply forward as OVN says; "" if it does."""
    tunnels: Tunnels = Tunnels.OPEN
    pause: str = ""
    """Why ovn-controller is paused. It is resumed whenever this changes."""
    is_handing_over: bool = False
    has_answered_move: bool = False
    """Whether it has tried to pause for the current planned move, which need not wait for it any longer."""
    southbound: Step = Step.STAY
    failed_peer: str = ""
    rules: Rules = Rules()
    answering: Addresses = frozenset()
    """The addresses that are served and not muted."""
    withdrawn: Addresses = frozenset()
    """Those among them that get no BGP route."""
    awaited: Addresses = frozenset()
    """The addresses that get a BGP route although they may not be served yet."""
    has_current_flows: bool = True
    may_announce: bool = True
    is_isolated: bool = False
    is_outdated: bool = False
    """Whether its flows may follow priorities that have been changed since."""
    probes_peer: bool = False
    has_timers: bool = False
    """Whether time alone may change the decision soon."""

    @property
    def may_probe(self) -> bool:
        """Whether the host may send probes as its routers, and their results show the state of the uplinks."""
        return not (self.reason or self.is_isolated)

    @property
    def needs_ranks(self) -> bool:
        """Whether OVN may take the wrong routers for its own: its BFD sessions are not all up, or it lacks SB."""
        is_gated = self.tunnels in (Tunnels.CLOSED, Tunnels.GATEWAYS_ONLY) or self.pause == Phase.GATEWAYS.value
        return self.is_isolated or self.is_outdated or is_gated or bool(self.awaited)

    @property
    def has_yielded(self) -> bool:
        """Whether it keeps its BFD sessions down on purpose."""
        return self.tunnels is Tunnels.RECEIVE_ONLY


def decide(before: State, seen: Snapshot, now_s: float) -> tuple[State, Decision]:
    """Return the next state and the decision. It may be called at any rate."""
    state = _advance(before, seen, now_s)
    move, isolated = state.move, state.isolation
    held_back = state.muting.by_isolation
    if isolated.recovering:
        has_sb = seen.southbound is not None and seen.southbound.path is Path.MEMBERS and bool(seen.follows_sb)
        held_back -= own_addresses(seen.ranks, seen.sessions or {}, seen.gateways, isolated.absent, has_sb=has_sb)
    is_outdated = now_s - state.outdated_s < isolation.WORKS_S
    given_way = returning.given_way(seen.ranks, seen.sessions or {}) if is_outdated else frozenset()
    muted = held_back | given_way | state.muting.by_stale_flows
    answering = _without_macs(seen.served, muted)
    pause = _pause(state, now_s)
    # A paused ovn-controller keeps its flows, so the old gateway forwards until all senders have switched.
    has_answered_move = now_s < move.pause_until_s and seen.paused_for == pause
    is_handing_over = has_answered_move and seen.is_paused
    # The new gateway must not attract traffic while the senders still use the old one. In a failover there is no reason
    # to wait for them, because no other gateway serves the addresses.
    is_early = now_s < move.early_until_s and now_s - state.lost_gateway_s > RECENT_LOSS_S
    steered: Addresses = frozenset()
    if is_handing_over:
        steered = answering
    elif is_early:
        steered = answering - move.served_before
    # An announcement from stale flows would attract the traffic of a router that has moved.
    has_current_flows = not (seen.is_controller_bad or seen.is_paused)
    failed_peer = seen.peer_round.peer if seen.peer_round and state.pair.phase is pair.Phase.ALONE else ""
    is_catching_up = isolated.recovering or (is_outdated and not _lacks_members(seen))
    return state, Decision(
        reason=_reason(state, pause, is_early=is_early, gives_way=not given_way.isdisjoint(seen.served)),
        tunnels=_tunnels(state),
        pause=pause,
        is_handing_over=is_handing_over,
        has_answered_move=has_answered_move,
        southbound=_southbound_step(state, now_s, needs_copy=bool(failed_peer) and seen.shares_routers),
        failed_peer=failed_peer,
        rules=Rules(is_blocked=isolated.blocked, muted=muted, suppressed=frozenset(move.suppressed_s), steered=steered),
        answering=answering,
        withdrawn=move.withdrawn(now_s),
        awaited=state.awaited.addresses,
        has_current_flows=has_current_flows,
        may_announce=has_current_flows and not is_early and seen.startup is None,
        is_isolated=isolated.is_active,
        is_outdated=is_outdated,
        probes_peer=state.pair.phase is not pair.Phase.IDLE,
        has_timers=bool(pause or is_early or move.suppressed_s or state.awaited.addresses or is_catching_up),
    )


def can_take_over(seen: Snapshot, decision: Decision) -> bool:
    """Return whether OVN would activate routers here if another gateway yielded. That needs SB, and a third host."""
    has_sb = seen.southbound is not None and (seen.southbound.members or seen.southbound.path is Path.COPY)
    # ovn-controller serves no router while all its BFD sessions are down, and the one to the yielding gateway will be.
    live_peers = [peer for peer, is_up in (seen.sessions or {}).items() if is_up]
    has_witness = len(live_peers) > 1 or any(peer not in seen.gateways for peer in live_peers)
    return has_sb and has_witness and decision.tunnels is Tunnels.OPEN and not seen.is_controller_bad


def _advance(before: State, seen: Snapshot, now_s: float) -> State:
    measured_sessions = seen.sessions or {}
    members_changed_s = _members_changed_s(before, seen, now_s)
    if seen.startup is None:
        sessions = measured_sessions
        yielded = yielding.advance(before.yielding, seen.uplinks, now_s, has_sb_for_s=now_s - members_changed_s)
    else:
        # The gate itself keeps the sessions down, which must not look like an isolation or a failed peer.
        sessions = {}
        yielded = Yield()
    paired = _pair(before, seen, sessions)
    # The survivor of two gateways has no live session either. If it counted as isolated, it would mute the routers
    # that it has to take over.
    is_survivor = paired.phase is pair.Phase.ALONE
    witnesses = {} if is_survivor else sessions
    are_all_isolated = isolation.are_all_isolated(witnesses, seen.gateways, seen.isolated_peers_s, now_s)
    isolated = _isolation(before.isolation, seen, witnesses, yielded, now_s, are_all_isolated=are_all_isolated)
    sessions_before = before.seen.sessions or {}
    lost = {peer for peer, is_up in sessions.items() if is_up is False and sessions_before.get(peer)}
    # A compute host has sessions only with gateways.
    has_lost_gateway = bool(lost if seen.southbound is None else lost & seen.gateways)
    move = planned_move.advance(
        before.move, seen.requests, seen.served, seen.claimed_elsewhere, now_s, has_lost_gateway=has_lost_gateway
    )
    return State(
        seen=seen,
        gate=gate.advance(before.gate, seen.startup, measured_sessions, seen.ranks, now_s),
        first_sessions_s=_first_sessions_s(before, seen, sessions, now_s),
        lost_gateway_s=now_s if has_lost_gateway else before.lost_gateway_s,
        members_changed_s=members_changed_s,
        outdated_s=now_s if _lacks_members(seen) or _lacks_members(before.seen) else before.outdated_s,
        move=move,
        pair=paired,
        yielding=yielded,
        isolation=isolated,
        muting=_muting(before.muting, seen, isolated, now_s),
        awaited=returning.awaited(before.awaited, seen.ranks, seen.served, isolated, now_s, is_shared=are_all_isolated),
    )


def _lacks_members(seen: Snapshot) -> bool:
    return seen.southbound is not None and not (seen.southbound.members and seen.southbound.path is Path.MEMBERS)


def _pair(before: State, seen: Snapshot, sessions: Sessions) -> PairState:
    """Advance only with a new round of probes, so that a stall of this process is not taken for the peer's silence."""
    if seen.peer_round is None:
        return PairState()
    if seen.peer_round is before.seen.peer_round:
        return before.pair
    return pair.next_state(before.pair, replace(seen.peer_round, sessions=sessions))


def _first_sessions_s(before: State, seen: Snapshot, sessions: Sessions, now_s: float) -> float:
    """Return since when a new gateway has waited for BFD with the other gateways; -inf if it does not wait.

    If it saw a compute host first, it would claim routers that are active elsewhere.
    """
    since_s = before.first_sessions_s
    if since_s == -math.inf and not seen.served and gate.are_first_sessions(before.seen.sessions, sessions):
        since_s = now_s
    return since_s if gate.awaits_gateways(sessions, seen.gateways, seen.ranks, now_s - since_s) else -math.inf


def _members_changed_s(before: State, seen: Snapshot, now_s: float) -> float:
    """Return when the SB members last became reachable or unreachable."""
    previous, current = before.seen.southbound, seen.southbound
    if previous and current and previous.members == current.members:
        return before.members_changed_s
    return now_s


def _isolation(
    before: Isolation, seen: Snapshot, sessions: Sessions, yielded: Yield, now_s: float, *, are_all_isolated: bool
) -> Isolation:
    if seen.southbound is None:  # a compute host, whose addresses no other host takes over
        return Isolation()
    # In both of these cases no other gateway serves the routers, so muting would only prolong the outage.
    is_recalled = yielded.recalled_s is not None and now_s - yielded.recalled_s < isolation.MAX_RECOVERY_S
    is_shared = is_recalled or are_all_isolated
    fresh = seen.southbound.path is Path.MEMBERS
    return isolation.evaluate(sessions, seen.gateways, seen.follows_sb, before, now_s, fresh=fresh, is_shared=is_shared)


def _muting(before: Muting, seen: Snapshot, isolated: Isolation, now_s: float) -> Muting:
    # When the tunnels recover, the flows may claim a router before the BFD state shows the recovery. So an address
    # counts as this gateway's own only after it has served it for a while.
    served_since_s = {}
    if isolated.is_active:
        served_since_s = {address: before.served_since_s.get(address, now_s) for address in seen.served}
    steady = _older_than(STEADY_S, served_since_s, now_s)
    # The flows of a failed ovn-controller keep answering for routers that other gateways have taken over.
    works = not seen.is_controller_bad
    stale_since_s = isolation.stale_addresses(seen.served, seen.claimed_elsewhere, works, before.stale_since_s, now_s)
    return Muting(
        served_since_s=served_since_s,
        stale_since_s=stale_since_s,
        by_isolation=isolation.muted(seen.known, steady, before.by_isolation, isolated),
        by_stale_flows=_older_than(isolation.STALE_AFTER_S, stale_since_s, now_s),
    )


def _older_than(age_s: float, since_s: Mapping[Announcement, float], now_s: float) -> Addresses:
    return frozenset(address for address, at_s in since_s.items() if now_s - at_s >= age_s)


def _without_macs(addresses: Addresses, muted: Addresses) -> Addresses:
    """Leave out all addresses that share a MAC address with a muted one, because muting works by MAC address."""
    if not muted:
        return addresses
    muted_macs = {(address.localnet, address.mac) for address in muted}
    return frozenset(address for address in addresses if (address.localnet, address.mac) not in muted_macs)


def _pause(state: State, now_s: float) -> str:
    """Return why ovn-controller must be paused, or ""."""
    # BFD sessions come up one at a time. ovn-controller would claim the routers of gateways that it does not see yet.
    if state.gate.phase is Phase.GATEWAYS or state.first_sessions_s > -math.inf:
        return Phase.GATEWAYS.value
    if now_s < state.move.pause_until_s:
        return f"planned move {state.seen.requests.own}"
    return ""


def _tunnels(state: State) -> Tunnels:
    if state.gate.phase is Phase.OPEN:
        # A gateway that yields sends no BFD, so that OVN fails over. It still receives, to learn who is alive.
        return Tunnels.RECEIVE_ONLY if state.yielding.duties else Tunnels.OPEN
    # No session may come up before the pause of ovn-controller has been attempted.
    is_paused = state.gate.phase is Phase.GATEWAYS and state.seen.paused_for == Phase.GATEWAYS.value
    return Tunnels.GATEWAYS_ONLY if is_paused else Tunnels.CLOSED


def _southbound_step(state: State, now_s: float, *, needs_copy: bool) -> Step:
    if state.seen.southbound is None:
        return Step.STAY
    return next_step(replace(state.seen.southbound, for_s=now_s - state.members_changed_s, needs_copy=needs_copy))


def _reason(state: State, pause: str, *, is_early: bool, gives_way: bool) -> str:
    """Return the most restrictive of the reasons that apply."""
    reasons = (
        (state.gate.phase is not Phase.OPEN, state.gate.phase.value),
        (state.yielding.duties, "it has yielded its routers, because its uplink failed and no controller moved them"),
        (state.isolation.blocked, "it is isolated, and ovn-controller cannot release its routers"),
        (state.isolation.recovering, "it was isolated, and does not know the active gateways yet"),
        (state.isolation.restricted, "all its BFD sessions are down"),
        (state.muting.by_stale_flows, "ovn-controller has failed, and other gateways have claimed its routers"),
        (gives_way, "it lacks SB, and another gateway has newer priorities for its routers"),
        (pause, pause),
        (state.pair.phase is pair.Phase.ALONE, "the only other gateway has failed"),
        (is_early, "the senders of a planned move still use the old gateway"),
    )
    return next((text for applies, text in reasons if applies), "")
