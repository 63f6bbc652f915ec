"""Decides with which peers a host negotiates keys, and which keys it deletes. Pure.

Either host of a pair starts a session if it has no current one. The kernel sends with the newest SA and accepts all,
so a second session is harmless. A member's keys are deleted only after others have replaced them.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from ovenbird.model.cluster import IKE_PORT
from ovenbird.plan.ipsec.strongswan import Session
from ovenbird.plan.ipsec.xfrm import KernelSa

OVERLAP_S = 3
"""How long replaced keys are kept. Sessions that are closer in age both stay: the hosts may order them differently."""
RETRY_S = 3.0
GIVE_UP_S = 60.0
"""An attempt without a result is replaced after this time, and so are the keys of a tunnel that passes nothing."""
STUCK_S = 10.0
"""A session whose rekeying takes longer than this is replaced. The new one shows why, if it fails too."""
REPORT_AFTER_S = 5.0
STARTS_PER_PASS = 20
"""A responder sends with new keys at once, so its answer must not wait in a long queue."""

NO_ANSWER = f"IKE gets no answer on UDP port {IKE_PORT}"
REJECTED = "IKE authentication fails"
NO_SA = "IKE authentication succeeds, but no ESP keys are installed"


@dataclass(frozen=True, slots=True)
class Peer:
    """Another chassis."""

    endpoint: str
    connection: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """What a host sees."""

    now_s: float
    endpoint: str
    peers: Mapping[str, Peer]
    kernel: frozenset[KernelSa]
    sessions: Sequence[Session] | None
    """None if charon does not answer."""
    silent: frozenset[str] = frozenset()
    """The peers whose tunnels return no probes."""

    def peers_with_keys(self) -> set[str]:
        """Return the peers for which the kernel has keys in both directions."""
        outbound = {sa.destination for sa in self.kernel if sa.source == self.endpoint}
        inbound = {sa.source for sa in self.kernel if sa.destination == self.endpoint}
        return {name for name, peer in self.peers.items() if peer.endpoint in outbound and peer.endpoint in inbound}


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """A peer that needs a new session."""

    since_s: float
    started_s: float = -math.inf
    why: str = NO_ANSWER


@dataclass(slots=True, kw_only=True)
class Decision:
    """What to do now, and what the next decision must know."""

    start: list[str] = field(default_factory=list)
    """Connections."""
    end: list[str] = field(default_factory=list)
    """Session IDs."""
    delete: set[KernelSa] = field(default_factory=set)
    needs: dict[str, Need] = field(default_factory=dict)
    orphans: set[KernelSa] = field(default_factory=set)
    """SAs without a session, such as those of a killed charon."""
    rekeying_since_s: dict[str, float] = field(default_factory=dict)
    """By session ID."""
    is_settled: bool = True
    """Whether nothing waits for time to pass."""

    def overdue(self, now_s: float) -> dict[str, str]:
        """Return the peers with which the negotiation fails, and why."""
        return {name: need.why for name, need in self.needs.items() if now_s - need.since_s >= REPORT_AFTER_S}


def decide(seen: Observation, before: Decision) -> Decision:
    """Return the next actions."""
    decision = Decision()
    members = {peer.endpoint for peer in seen.peers.values()}
    decision.delete = {sa for sa in seen.kernel if members.isdisjoint((sa.source, sa.destination))}
    if seen.sessions is None:
        return replace(decision, is_settled=False)
    by_peer = defaultdict(list)
    for session in seen.sessions:
        by_peer[session.peer].append(session)
        if session.is_rekeying:
            decision.rekeying_since_s[session.id] = before.rekeying_since_s.get(session.id, seen.now_s)
        if session.peer and session.peer not in seen.peers:
            decision.end.append(session.id)
    stuck = {key for key, since_s in decision.rekeying_since_s.items() if seen.now_s - since_s >= STUCK_S}
    replaced = set()
    for name in sorted(
        seen.peers, key=lambda name: before.needs[name].started_s if name in before.needs else -math.inf
    ):
        peer = seen.peers[name]
        age_s = _newest_working_age_s(seen, peer, [one for one in by_peer[name] if one.id not in stuck])
        if age_s is None or (name in seen.silent and age_s >= GIVE_UP_S):
            _negotiate(decision, seen, name, by_peer[name], before.needs.get(name))
        elif age_s >= OVERLAP_S:
            decision.end += [session.id for session in by_peer[name] if _is_replaced(session, peer, age_s)]
            replaced.add(peer.endpoint)
        else:
            decision.is_settled = False
    owned = {sa for session in seen.sessions for child in session.children for sa in child}
    decision.orphans = {sa for sa in seen.kernel - owned if not replaced.isdisjoint((sa.source, sa.destination))}
    decision.delete |= decision.orphans & before.orphans  # one listing can miss a Child SA while its session is rekeyed
    decision.is_settled &= not (decision.needs or decision.orphans or decision.rekeying_since_s)
    return decision


def _newest_working_age_s(seen: Observation, peer: Peer, sessions: Sequence[Session]) -> int | None:
    ages_s = [
        session.age_s or 0
        for session in sessions
        if session.connection == peer.connection and any(child <= seen.kernel for child in session.children)
    ]
    return min(ages_s, default=None)


def _is_replaced(session: Session, peer: Peer, newest_age_s: int) -> bool:
    if session.age_s is None:
        return session.is_initiator and not session.children
    return session.connection != peer.connection or session.age_s - newest_age_s >= OVERLAP_S


def _negotiate(
    decision: Decision, seen: Observation, name: str, sessions: Sequence[Session], need: Need | None
) -> None:
    connection = seen.peers[name].connection
    attempts = [session for session in sessions if session.is_initiator and not session.children]
    need = need or Need(since_s=seen.now_s)
    if attempts:
        need = replace(need, why=NO_ANSWER if attempts[-1].age_s is None else NO_SA)
    elif seen.now_s - need.started_s < GIVE_UP_S:
        need = replace(need, why=REJECTED)
    is_waiting = any(attempt.connection == connection for attempt in attempts)
    is_due = seen.now_s - need.started_s >= (GIVE_UP_S if is_waiting else RETRY_S)
    if is_due and len(decision.start) < STARTS_PER_PASS:
        decision.end += [attempt.id for attempt in attempts]
        decision.start.append(connection)
        need = replace(need, started_s=seen.now_s)
    decision.needs[name] = need
