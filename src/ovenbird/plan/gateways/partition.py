"""Detects pairs of gateways that must not share an HA chassis group, and when they may again. Pure.

OVN decides by BFD alone, which fails in two cases. If the tunnel between two gateways is down while all other hosts see
both, both serve the router and claim it in turn. And if no compute host is behind a router, the last live gateway of
its group considers itself isolated and serves nothing.

Both cases are detected from host reports and SB. Unknown state counts as no evidence, and a single piece of evidence
never takes a gateway out of service.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from itertools import combinations

from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, MISSED_HEARTBEAT_S, REPORT_VALID_S, is_reporting
from ovenbird.plan.gateways.hysteresis import HoldDown

SETTLE_S = 0.3
"""How long the session between two gateways must be down, if both have had other sessions up for `STEADY_S`."""
SETTLE_NEW_S = 3.0
"""The same if one of them came into service recently, because sessions come up one at a time."""
STEADY_S = 3.0
"""A gateway counts as established after it has had sessions up for this long."""
DEMOTED_S = 10.0
"""Active-backup databases that are cut off from the majority accept writes for less than this (ADR 0025)."""

Pair = frozenset[str]


class PairFault(Enum):
    """The kind of fault between two gateways."""

    PARTITION = "partition"
    """Both are working and reachable, but not from each other."""
    UNPAIRED = "unpaired"
    """One is dead, and the other does not take over its routers, or has released its own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """The state of one chassis. Gateways are evaluated; other hosts only provide evidence."""

    name: str
    is_gateway: bool
    heartbeat_age_s: float | None
    """The time since its agent's last heartbeat; None if unknown."""
    confirms: bool | None
    """Whether it has confirmed the current nb_cfg."""
    bfd: Mapping[str, bool | None] = field(default_factory=dict)
    """Peer -> whether the BFD session is up, according to the last report."""
    matters: bool = False
    """Whether SB shows it as a router's active gateway, or as a group member of a router that has none."""
    failed_peer: str = ""
    """The gateway that it has found dead on both networks (`ovenbird.plan.gateway_host.pair`)."""

    @property
    def has_heartbeat(self) -> bool:
        """Whether its report is recent enough to count."""
        return is_reporting(self.heartbeat_age_s, REPORT_VALID_S)


@dataclass(frozen=True, slots=True, kw_only=True)
class Partition:
    """A pair of gateways that must not share a group."""

    why: PairFault
    lost: str = ""
    """The dead gateway; "" if both work, in which case each router keeps its current one."""
    is_alone: bool = False
    """Whether the survivor has no BFD peer left, so that it cannot even keep the routers that are active on it."""
    recovered_since_s: float | None = None
    """Since when their session has been up again."""
    failures_s: tuple[float, ...] = ()
    """The recent times at which the pair was separated."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionState:
    """The state of all pairs, kept between evaluations."""

    partitions: Mapping[Pair, Partition] = field(default_factory=dict)
    suspect_since_s: Mapping[tuple[Pair, PairFault], float] = field(default_factory=dict)
    seen_since_s: Mapping[str, float] = field(default_factory=dict)
    """Gateway -> since when it has continuously had a session up."""
    failures_s: Mapping[Pair, tuple[float, ...]] = field(default_factory=dict)
    """The recent separation times of pairs that have recovered."""
    cut_since_s: Mapping[Pair, float] = field(default_factory=dict)
    """Since when one of the two may have been cut off."""

    @property
    def is_waiting(self) -> bool:
        """Whether a suspected fault may need a decision soon."""
        return bool(self.suspect_since_s)


def time_since_majority_s(standby_ages_s: Sequence[float | None]) -> float:
    """Return how long ago active-backup databases certainly had the majority, given the standbys' heartbeat ages."""
    ages_s = sorted([0.0, *(DEMOTED_S if age_s is None else age_s for age_s in standby_ages_s)])
    return min(DEMOTED_S, ages_s[len(ages_s) // 2])


def evaluate(
    hosts: Sequence[Host],
    before: PartitionState,
    now_s: float,
    hold_down: HoldDown,
    *,
    majority_age_s: float = 0.0,
    unstable: Collection[Pair] = (),
) -> PartitionState:
    """Return the updated state of all pairs. `now_s` is from any monotonic clock.

    A silent gateway counts as dead only if the databases have had the majority since contact was lost. Otherwise
    this side may be the one that is cut off, and its gateway would keep routers that the other side takes too.
    An `unstable` pair loses so many packets that it counts as partitioned even while its session is up.
    """
    gateways = sorted((host for host in hosts if host.is_gateway), key=lambda host: host.name)
    seen = {host.name: before.seen_since_s.get(host.name, now_s) for host in gateways if _sees_others(host, partner="")}
    partitions: dict[Pair, Partition] = {}
    suspects: dict[tuple[Pair, PairFault], float] = {}
    failures, cut = dict(before.failures_s), {}
    for one, other in combinations(gateways, 2):
        pair = frozenset((one.name, other.name))
        if _has_lost_contact(one, other):
            cut[pair] = before.cut_since_s.get(pair, now_s)
        why, lost = _suspected_fault(one, other, hosts, is_unstable=pair in unstable)
        is_alone = bool(lost) and (_outlives(one, other) or _outlives(other, one))
        if lost and not is_alone and now_s - cut[pair] < majority_age_s:
            why = None
        known = before.partitions.get(pair)
        now = _update_partition(known, one, other, hosts, now_s) if known is not None else None
        now = replace(now, recovered_since_s=None) if now and pair in unstable else now
        if now is not None and _has_recovered(now, hold_down, now_s):
            now = None
        if why is not None and (now is None or (lost and now.lost != lost)):
            since_s = before.suspect_since_s.get((pair, why), now_s)
            if now_s - since_s >= _settle_s(why, pair, seen, now_s):
                failures_s = hold_down.add_failure(failures.pop(pair, ()), now_s)
                now = Partition(why=why, lost=lost, is_alone=is_alone, failures_s=failures_s)
            else:
                suspects[pair, why] = since_s
        if now is not None:
            partitions[pair] = now
        elif known is not None:
            failures[pair] = known.failures_s
    return PartitionState(
        partitions=partitions, suspect_since_s=suspects, seen_since_s=seen, failures_s=failures, cut_since_s=cut
    )


def allowed_members(
    candidates: Sequence[str],
    members: Collection[str],
    active: str | None,
    partitions: Mapping[Pair, Partition],
    unhealthy: Collection[str] = (),
) -> tuple[str, ...]:
    """Return the candidates that may be in a router's group, in order. At least one is always kept.

    A dead gateway is removed if OVN did not replace it or the router has no active gateway (`active` is None). It is
    also not added to a group that it is not already in (`members`). Of two partitioned gateways, the first stays
    unless only the other is healthy.
    """
    lost = {
        one.lost
        for pair, one in partitions.items()
        if one.lost
        and pair.issubset(candidates)
        and (one.is_alone or active in (one.lost, None) or one.lost not in members)
    }
    alive = [name for name in candidates if name not in lost] or list(candidates)
    cut = {pair for pair, one in partitions.items() if not one.lost}
    chosen: list[str] = []
    for name in sorted(alive, key=lambda name: name in unhealthy):
        if all(frozenset((name, other)) not in cut for other in chosen):
            chosen.append(name)
    return tuple(name for name in alive if name in chosen)


def format_partitions(partitions: Mapping[Pair, Partition]) -> frozenset[str]:
    """Format pairs as "partition g1 g2", or as "unpaired g1 g2" with the dead gateway first."""
    return frozenset(
        " ".join((one.why.value, *sorted(pair, key=lambda name: (name != one.lost, name))))
        for pair, one in partitions.items()
    )


def parse_partitions(texts: Iterable[str]) -> dict[Pair, Partition]:
    """Parse the output of `format_partitions`, ignoring invalid entries."""
    found: dict[Pair, Partition] = {}
    for text in texts:
        word, _, rest = text.partition(" ")
        names = rest.split()
        why = next((why for why in PairFault if why.value == word), None)
        if why is not None and len(names) == len(set(names)) == 2:
            found[frozenset(names)] = Partition(why=why, lost=names[0] if why is PairFault.UNPAIRED else "")
    return found


def needs_confirmation(hosts: Sequence[Host]) -> bool:
    """Return whether a gateway may be dead, and nb_cfg must be incremented to find out."""
    gateways = [host for host in hosts if host.is_gateway]
    return any(
        host.matters
        and host.confirms is True
        and host.heartbeat_age_s is not None
        and host.heartbeat_age_s >= MISSED_HEARTBEAT_S - 2.0
        and any(other.has_heartbeat and other.bfd.get(host.name) is False for other in gateways)
        for host in gateways
    )


def seen_by(hosts: Sequence[Host]) -> dict[str, frozenset[str]]:
    """Return, for each chassis, the hosts with a current report whose BFD session with it is up."""
    found: dict[str, set[str]] = {}
    for host in hosts:
        for peer, up in host.bfd.items() if host.has_heartbeat else ():
            if up:
                found.setdefault(peer, set()).add(host.name)
    return {peer: frozenset(names) for peer, names in found.items()}


def _has_lost_contact(one: Host, other: Host) -> bool:
    """Return whether their session is down, unless both have reported that and still send heartbeats."""
    ends = one.bfd.get(other.name), other.bfd.get(one.name)
    both_report = all(is_reporting(host.heartbeat_age_s, HEARTBEAT_DUE_S) for host in (one, other))
    return False in ends and not (ends == (False, False) and both_report)


def _suspected_fault(
    one: Host, other: Host, hosts: Sequence[Host], *, is_unstable: bool
) -> tuple[PairFault | None, str]:
    """Return the suspected fault of a pair, and the dead gateway if there is one."""
    for alive, dead in ((one, other), (other, one)):
        if _outlives(alive, dead) or (_misses(alive, dead) and _is_dead(dead, alive, hosts)):
            return PairFault.UNPAIRED, dead.name
    is_down = one.bfd.get(other.name) is False and other.bfd.get(one.name) is False
    if one.has_heartbeat and other.has_heartbeat and (is_down or is_unstable):
        sees = _sees_others(one, other.name), _sees_others(other, one.name)
        nobody = _has_others(one, other.name), _has_others(other, one.name)
        # A gateway that sees none of its other peers, or that none of them sees, is isolated or dead, and OVN handles
        # that. Its last report may be stale.
        gone = _is_gone(one, other, hosts) or _is_gone(other, one, hosts)
        return (PairFault.PARTITION, "") if not gone and (all(sees) or not any(nobody)) else (None, "")
    return None, ""


def _outlives(alive: Host, dead: Host) -> bool:
    """Return whether `alive` has found `dead` silent on both networks, and nothing newer contradicts that."""
    if alive.failed_peer != dead.name or alive.heartbeat_age_s is None or alive.heartbeat_age_s >= MISSED_HEARTBEAT_S:
        return False
    silent_s = MISSED_HEARTBEAT_S if dead.failed_peer else alive.heartbeat_age_s
    return dead.heartbeat_age_s is None or dead.heartbeat_age_s > silent_s


def _misses(alive: Host, dead: Host) -> bool:
    """Return whether `alive` is working and sees its session with `dead` down."""
    works = alive.heartbeat_age_s is not None and alive.heartbeat_age_s < MISSED_HEARTBEAT_S and alive.confirms is True
    return works and alive.bfd.get(dead.name) is False


def _is_dead(dead: Host, alive: Host, hosts: Sequence[Host]) -> bool:
    """Return whether a router depends on `dead`, which has no heartbeat, confirms nothing and has no session up."""
    unresponsive = (
        dead.heartbeat_age_s is not None and dead.heartbeat_age_s >= MISSED_HEARTBEAT_S and dead.confirms is False
    )
    seen = seen_by(hosts).get(dead.name, frozenset()) - {dead.name, alive.name}
    return dead.matters and unresponsive and not seen


def _settle_s(why: PairFault, pair: Pair, seen: Mapping[str, float], now_s: float) -> float:
    if why is PairFault.UNPAIRED:
        return 0.0  # the evidence for this fault already takes long enough to collect
    return SETTLE_S if all(now_s - seen.get(name, now_s) >= STEADY_S for name in pair) else SETTLE_NEW_S


def _update_partition(
    known: Partition, one: Host, other: Host, hosts: Sequence[Host], now_s: float
) -> Partition | None:
    """Return the updated state of a separated pair, or None if the separation must end without a hold-down."""
    ends = one.bfd.get(other.name), other.bfd.get(one.name)
    # Every change leaves a chassis unconfirmed for a moment, which must not restart the hold-down.
    follow_sb = known.recovered_since_s is not None or (one.confirms and other.confirms)
    if one.has_heartbeat and other.has_heartbeat and ends == (True, True) and follow_sb:
        since_s = now_s if known.recovered_since_s is None else known.recovered_since_s
        return replace(known, recovered_since_s=since_s)
    if known.why is PairFault.PARTITION and (_is_gone(one, other, hosts) or _is_gone(other, one, hosts)):
        return None  # the other one must be able to take over
    return replace(known, recovered_since_s=None)


def _has_recovered(one: Partition, hold_down: HoldDown, now_s: float) -> bool:
    """Return whether the pair's session has been up for the whole hold-down."""
    return one.recovered_since_s is not None and now_s - one.recovered_since_s >= hold_down.duration_s(
        one.failures_s, now_s
    )


def _is_gone(name: Host, partner: Host, hosts: Sequence[Host]) -> bool:
    """Return whether a host has BFD peers besides its partner, and all of them see it down."""
    reported = [
        host.bfd[name.name] for host in hosts if host.has_heartbeat and host is not partner and name.name in host.bfd
    ]
    return bool(reported) and not any(reported) and None not in reported


def _sees_others(host: Host, partner: str) -> bool:
    return host.has_heartbeat and any(up for peer, up in host.bfd.items() if peer != partner)


def _has_others(host: Host, partner: str) -> bool:
    return any(peer != partner for peer in host.bfd)
