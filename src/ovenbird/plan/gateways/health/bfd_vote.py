"""Decides by the vote of their BFD peers which hosts are dead. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from ovenbird.plan.gateways.snapshot import Reports


@dataclass(frozen=True, slots=True, kw_only=True)
class BfdEndpoint:
    """One end of a BFD session."""

    host: str
    peer: str
    up: bool | None
    has_heartbeat: bool
    """Whether the agent of `host` has a recent heartbeat."""


def dead_peers(endpoints: Iterable[BfdEndpoint]) -> frozenset[str]:
    """Return the hosts that more than half of their BFD peers see down.

    A peer does not vote if it is unreachable itself: no host sees it up, and either a host sees it down or it has no
    heartbeat. A peer that sees no host up while others do is the isolated one, so its "down" does not count.

    This is needed for gateway routers, which OVN leaves on their chassis even if it is dead. A single peer may be
    isolated, or too busy to process BFD packets, so a majority of the peers must see the session down. An unknown state
    or a missing report never counts as a vote for down. Peers that are unreachable themselves, for example in the same
    failed rack, do not vote.
    """
    known = list(endpoints)
    reporting = [endpoint for endpoint in known if endpoint.has_heartbeat]
    up = {endpoint.peer for endpoint in reporting if endpoint.up}
    down = {endpoint.peer for endpoint in reporting if endpoint.up is False}
    lost = {endpoint.host for endpoint in known if endpoint.host in down or not endpoint.has_heartbeat} - up
    seeing = {endpoint.host for endpoint in reporting if endpoint.up} - lost
    votes: dict[str, list[bool]] = {}
    for endpoint in known:
        if endpoint.host not in lost:
            says_down = endpoint.has_heartbeat and endpoint.up is False and (endpoint.host in seeing or not seeing)
            votes.setdefault(endpoint.peer, []).append(says_down)
    return frozenset(peer for peer, ballots in votes.items() if 2 * sum(ballots) > len(ballots))


def has_only_new_sessions(host: str, reports: Reports) -> bool:
    """Return whether a host sends heartbeats, and no session with it has ever been up."""
    if host not in reports or not reports[host].has_heartbeat:
        return False
    sessions = (session for report in reports.values() for session in report.facts.bfd if session.chassis == host)
    return not any(session.flaps for session in sessions)


def bfd_endpoints(reports: Reports) -> Iterator[BfdEndpoint]:
    """Yield both ends of every reported BFD session."""
    for name, report in reports.items():
        has_heartbeat = report.has_heartbeat
        for peer, is_up in report.facts.bfd_up.items():
            yield BfdEndpoint(host=name, peer=peer, up=is_up, has_heartbeat=has_heartbeat)
