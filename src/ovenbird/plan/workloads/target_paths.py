"""Decides which hosts the clients of load balancers cannot reach, and which targets to exclude (ADR 0056). Pure.

OVN probes a target from the target's own host, so its health check passes although that host has lost its tunnels. The
evidence here is what the other ends of those tunnels report: BFD, and the tunnel probes where no session is up. A
missing heartbeat is no evidence. Times are from any monotonic clock.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.load_balancers import Exclusion, Listener
from ovenbird.plan.gateways.health.sessions import RETURN_S

CONFIRM_S = 1.0
"""How long a BFD session must be down. By then, a gateway that is cut off itself has lost its routers."""

Path = tuple[str, str]
"""(the gateway at which the traffic enters, the host of a target)"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Hosts:
    """The hosts and their reports at one moment."""

    reports: Mapping[str, HostFacts]
    """The current reports of the chassis."""
    gateways: AbstractSet[str]
    answering: AbstractSet[str]
    """The chassis whose agent is new enough to install the flow that answers tunnel probes."""
    with_targets: AbstractSet[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Peers:
    """What one chassis reports about its tunnels."""

    established: frozenset[str] = frozenset()
    """The peers whose BFD session has been up. A new session is down too, although its path works."""
    up: frozenset[str] = frozenset()
    bfd_down_since_s: Mapping[str, float] = field(default_factory=dict)
    silent: frozenset[str] = frozenset()
    cut_off_s: float = -math.inf
    """When it last could not reach most hosts, of which it is one itself."""

    def has_lost(self, peer: str, now_s: float) -> bool:
        return peer in self.silent or now_s - self.bfd_down_since_s.get(peer, now_s) >= CONFIRM_S


@dataclass(frozen=True, slots=True, kw_only=True)
class Paths:
    """The paths that do not work, or have not worked recently."""

    broken: Mapping[Path, str] = field(default_factory=dict)
    """Each with its evidence."""
    last_broken_s: Mapping[Path, float] = field(default_factory=dict)
    """These paths, and those that are still in their hold-down."""
    reached: frozenset[str] = frozenset()
    """The hosts with targets that a witness reaches."""
    peers: Mapping[str, _Peers] = field(default_factory=dict)


def observe(before: Paths, hosts: Hosts, now_s: float, hold_down_s: float) -> Paths:
    """Return the paths after new reports."""
    if not hosts.reports:  # an outage of the database is no evidence of a recovery
        return replace(before, last_broken_s=dict.fromkeys(before.last_broken_s, now_s))
    # A chassis that reaches nobody is the one that is cut off, unless all are. Compute hosts are many, so their reports
    # are read only if no gateway reaches anybody.
    for candidates in (hosts.gateways & hosts.reports.keys(), hosts.reports.keys()):
        peers = {name: _peers(name, before.peers.get(name, _Peers()), hosts, now_s) for name in candidates}
        current = peers.keys() - _outdated(peers, hosts.gateways)
        connected = {name for name in current if peers[name].up}
        if connected:
            break
    reached = _reached(connected or current, peers, hosts)

    broken: dict[Path, str] = {}
    for gateway in current & hosts.gateways:
        if now_s - peers[gateway].cut_off_s >= RETURN_S:
            lost = (host for host in hosts.with_targets if peers[gateway].has_lost(host, now_s))
            broken |= {(gateway, host): f"{host} is unreachable from {gateway}" for host in lost}
    held = {path: at_s for path, at_s in before.last_broken_s.items() if now_s - at_s < hold_down_s}
    return Paths(
        broken=broken,
        last_broken_s=held | dict.fromkeys(broken, now_s),
        reached=reached,
        peers=peers,
    )


def _peers(name: str, before: _Peers, hosts: Hosts, now_s: float) -> _Peers:
    facts = hosts.reports[name]
    sessions = facts.bfd_up
    bfd_up = frozenset(peer for peer, is_up in sessions.items() if is_up)
    established = before.established.intersection(sessions) | bfd_up
    bfd_down = [peer for peer in established - bfd_up if sessions[peer] is False]
    up, silent = bfd_up, frozenset[str]()
    if facts.tunnels is not None and facts.tunnels.silent is not None:
        silent = frozenset(facts.tunnels.silent).intersection(hosts.answering) - bfd_up
        up = up.union(hosts.answering).difference(silent, bfd_down, (name,))
    is_cut_off = len(silent.union(bfd_down)) > len(up) + 1
    return _Peers(
        cut_off_s=now_s if is_cut_off else before.cut_off_s,
        established=established,
        up=up,
        bfd_down_since_s={peer: before.bfd_down_since_s.get(peer, now_s) for peer in bfd_down},
        silent=silent,
    )


def _outdated(peers: Mapping[str, _Peers], gateways: AbstractSet[str]) -> set[str]:
    """Return the chassis that claim to reach a gateway which has lost them, as the last report of a dead one does."""
    return {
        name
        for gateway in gateways & peers.keys()
        for name in (*peers[gateway].bfd_down_since_s, *peers[gateway].silent)
        if name in peers and gateway in peers[name].up
    }


def _reached(witnesses: Collection[str], peers: Mapping[str, _Peers], hosts: Hosts) -> frozenset[str]:
    return frozenset(witnesses).union(*(peers[name].up for name in witnesses)).intersection(hosts.with_targets)


def exclusions(
    listeners: Iterable[Listener], *, unreachable: AbstractSet[str], recovering: AbstractSet[str]
) -> frozenset[Exclusion]:
    """Return the targets to exclude, given the ports whose path is broken and those whose path is in its hold-down.

    A listener always keeps a target that its health check has not failed. It prefers one in its hold-down to one that
    is unreachable, and keeps all if they are all unreachable: the evidence may be wrong, and local clients reach them.
    """
    excluded = set[Exclusion]()
    for listener in listeners:
        usable = {target.served_by for target in listener.targets if not target.is_offline}
        for ports in (unreachable | recovering, unreachable):
            if usable - ports:
                excluded.update(
                    (listener.socket, target.socket) for target in listener.targets if target.served_by in ports
                )
                break
    return frozenset(excluded)
