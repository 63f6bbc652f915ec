"""Detects pairs of gateways that must not share an HA chassis group, and when they may again. Pure.

OVN decides by BFD alone, which fails in two cases. If the tunnel between two gateways is down while all other hosts see
both, both serve the router and claim it in turn. And if no compute host is behind a router, the last live gateway of
its group considers itself isolated and serves nothing.

Both cases are detected from host reports and SB. Unknown state counts as no evidence, and a single piece of evidence
never takes a gateway out of service.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from itertools import combinations

from ovenbird.model.cluster import Role
from ovenbird.model.reports.facts import NO_FACTS
from ovenbird.model.reports.heartbeat import HEARTBEAT_DUE_S, MISSED_HEARTBEAT_S, REPORT_VALID_S, is_reporting
from ovenbird.plan.gateways.bfd_timers import HANDSHAKE_S
from ovenbird.plan.gateways.hysteresis import HoldDown
from ovenbird.plan.gateways.snapshot import Snapshot

SETTLE_S = 0.3
"""How long the session between two gateways must be down, if both have had other sessions up for `STEADY_S`."""
SETTLE_NEW_S = HANDSHAKE_S
"""The same if one of them came into service recently, because sessions come up one at a time."""
STEADY_S = HANDSHAKE_S
"""A gateway counts as established after it has had sessions up for this long."""
FAILOVER_S = 3.0
"""How long OVN may take to move the routers of an isolated gateway without the controller."""
DEMOTED_S = 10.0
"""Active-backup databases that are cut off from the majority accept writes for less than this (ADR 0025)."""

Pair = frozenset[str]


class PairFault(Enum):
    """The kind of fault between two gateways."""

    PARTITION = "partition"
    """Both are working and reachable, but not from each other."""
    UNPAIRED = "unpaired"
    """One is dead or isolated, and the other does not take over its routers, or has released its own."""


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
    is_held: bool = False
    """Whether the startup gate still blocks its tunnels."""
    failed_peer: str = ""
    """The gateway that it has found dead on both networks (`ovenbird.plan.gateway_host.forwarding.pair`)."""
    is_out_of_groups: bool = False
    """Whether its tunnel probes reach hosts with which it has no BFD session."""
    is_stranded: bool = False
    """Whether it has been forwarding without SB for so long that it is not about to reconnect."""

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
    is_cut: bool = True
    """Whether no traffic passes between the two. Otherwise their tunnel has recovered, or is only lossy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionState:
    """The state of all pairs, kept between evaluations."""

    partitions: Mapping[Pair, Partition] = field(default_factory=dict)
    suspect_since_s: Mapping[tuple[Pair, PairFault], float] = field(default_factory=dict)
    seen_since_s: Mapping[str, float] = field(default_factory=dict)
    """Gateway -> since when it has continuously had a session up."""
    failures_s: Mapping[Pair, tuple[float, ...]] = field(default_factory=dict)
    """The recent separation times of each pair, which outlast its recovery."""
    cut_since_s: Mapping[Pair, float] = field(default_factory=dict)
    """Since when one of the two may have been cut off."""

    @property
    def is_waiting(self) -> bool:
        """Whether a suspected fault may need a decision soon."""
        return bool(self.suspect_since_s)

    def fault_between(self, gateway: str, other: str) -> PairFault | None:
        """Return the fault that explains why a router went from one gateway to the other.

        A suspected death does not: nothing has been done about it yet, and each pause of a switch looks like one.
        """
        pair = frozenset((gateway, other))
        if known := self.partitions.get(pair):
            return None if known.lost == other else known.why
        return PairFault.PARTITION if (pair, PairFault.PARTITION) in self.suspect_since_s else None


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
    failing: Collection[str] = (),
    cuts: Collection[Pair] = (),
) -> PartitionState:
    """Return the updated state of all pairs. `now_s` is from any monotonic clock.

    An `unstable` pair loses so many packets that it counts as partitioned even while its session is up. The `failing`
    gateways do not forward for some router. `cuts` are the tunnels of working gateways that are known to be down.
    """
    separated = [pair for pair, partition in before.partitions.items() if not partition.lost]
    witnesses = _without_known_faults(hosts, {*separated, *cuts})
    gateways = sorted((host for host in hosts if host.is_gateway), key=lambda host: host.name)
    connected = (host.name for host in gateways if _sees_others(host, partner=""))
    seen_since_s = {name: before.seen_since_s.get(name, now_s) for name in connected}
    partitions: dict[Pair, Partition] = {}
    suspect_since_s: dict[tuple[Pair, PairFault], float] = {}
    cut_since_s: dict[Pair, float] = {}
    failures_s = dict(before.failures_s)
    for first, second in combinations(gateways, 2):
        pair = frozenset((first.name, second.name))
        if _has_lost_contact(first, second):
            cut_since_s[pair] = before.cut_since_s.get(pair, now_s)

        current = before.partitions.get(pair)
        if current is not None:
            failures_s[pair] = current.failures_s
            current = _with_recovery(current, first, second, now_s, is_unstable=pair in unstable)
            current = _remaining(current, first, second, hosts if current.lost else witnesses, failing)
        is_rejoined = pair not in unstable and _has_rejoined_without_sb(first, second)
        if current is not None and (is_rejoined or _has_recovered(current, hold_down, now_s)):
            current = None

        suspect = _suspected_death(first, second, hosts)
        suspect = suspect or _suspected_partition(first, second, witnesses, is_unstable=pair in unstable)
        # A silent gateway counts as dead only if the databases have had the majority since contact was lost. Otherwise
        # this side may be the one that is cut off, and its gateway would keep routers that the other side takes too.
        is_unproven = pair in cut_since_s and now_s - cut_since_s[pair] < majority_age_s
        if suspect and suspect.lost and not suspect.is_alone and is_unproven:
            suspect = None
        if suspect and _is_news(suspect, current, first, second):
            since_s = before.suspect_since_s.get((pair, suspect.why), now_s)
            if now_s - since_s >= _settle_s(suspect, first, second, seen_since_s, now_s):
                current = replace(suspect, failures_s=hold_down.add_failure(failures_s.get(pair, ()), now_s))
            else:
                suspect_since_s[pair, suspect.why] = since_s
        if current is not None:
            partitions[pair] = current
    return PartitionState(
        partitions=partitions,
        suspect_since_s=suspect_since_s,
        seen_since_s=seen_since_s,
        failures_s=failures_s,
        cut_since_s=cut_since_s,
    )


def allowed_members(
    candidates: Sequence[str],
    members: Collection[str],
    active: str | None,
    partitions: Mapping[Pair, Partition],
    avoided: Collection[str] = (),
    senders: Collection[str] = (),
    stopped: Collection[str] = (),
) -> tuple[str, ...]:
    """Return the candidates that may be in a router's group, in order. At least one is always kept.

    A dead gateway is removed if OVN did not replace it or the router has no active gateway (`active` is None). It is
    also not added to a group that it is not already in (`members`). Of two partitioned gateways, the first stays
    unless only the other is healthy, or only the other has workloads of the router, which the first cannot reach.
    Of two `avoided` gateways, one that has `stopped` forwarding comes last.
    """
    lost = set()
    for pair, partition in partitions.items():
        is_in_the_way = partition.is_alone or active in (partition.lost, None) or partition.lost not in members
        if partition.lost and pair.issubset(candidates) and is_in_the_way:
            lost.add(partition.lost)
    alive = [name for name in candidates if name not in lost] or list(candidates)

    separated = {pair for pair, partition in partitions.items() if not partition.lost}
    cut_off = {name for pair in separated if partitions[pair].is_cut for name in pair}

    def rank(name: str) -> tuple[bool, ...]:
        # If all workloads are on one gateway, the other cannot reach any, however healthy it is.
        has_all_workloads = name in cut_off and set(senders) == {name}
        return not has_all_workloads, name in avoided, name in avoided and name in stopped, name not in senders

    chosen: list[str] = []
    for name in sorted(alive, key=rank):
        if all(frozenset((name, other)) not in separated for other in chosen):
            chosen.append(name)
    return tuple(name for name in alive if name in chosen)


def format_partitions(partitions: Mapping[Pair, Partition]) -> frozenset[str]:
    """Format pairs as "partition g1 g2", or as "unpaired g1 g2" with the dead gateway first."""
    texts = set()
    for pair, partition in partitions.items():
        names = [partition.lost, *pair - {partition.lost}] if partition.lost else sorted(pair)
        texts.add(" ".join((partition.why.value, *names)))
    return frozenset(texts)


def parse_partitions(texts: Iterable[str]) -> dict[Pair, Partition]:
    """Parse the output of `format_partitions`, ignoring invalid entries."""
    partitions: dict[Pair, Partition] = {}
    for text in texts:
        word, _, rest = text.partition(" ")
        names = rest.split()
        why = next((why for why in PairFault if why.value == word), None)
        if why is not None and len(names) == len(set(names)) == 2:
            partitions[frozenset(names)] = Partition(why=why, lost=names[0] if why is PairFault.UNPAIRED else "")
    return partitions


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


def seen_by(hosts: Sequence[Host], *, as_up: bool = True) -> dict[str, frozenset[str]]:
    """Return, for each chassis, the hosts with a current report whose BFD session with it is up, or else down."""
    witnesses: dict[str, set[str]] = {}
    for host in hosts:
        if not host.has_heartbeat:
            continue
        for peer, is_up in host.bfd.items():
            if is_up is as_up:
                witnesses.setdefault(peer, set()).add(host.name)
    return {peer: frozenset(names) for peer, names in witnesses.items()}


def _without_known_faults(hosts: Sequence[Host], known: Collection[Pair]) -> Sequence[Host]:
    """Omit the sessions that are down for a known cause, and so do not show that the gateway has failed."""
    if not known:
        return hosts
    witnesses = []
    for host in hosts:
        bfd = {peer: is_up for peer, is_up in host.bfd.items() if is_up or frozenset((host.name, peer)) not in known}
        witnesses.append(replace(host, bfd=bfd))
    return witnesses


def _is_news(suspect: Partition, known: Partition | None, first: Host, second: Host) -> bool:
    """Return whether a suspected fault would replace what is known about a pair."""
    if known is None or suspect.lost not in ("", known.lost):
        return True
    # If a dead gateway returns without a session to the other, both would serve the routers that still list both.
    are_in_service = all(host.confirms and not host.is_held for host in (first, second))
    return bool(known.lost) and not suspect.lost and are_in_service


def _has_lost_contact(first: Host, second: Host) -> bool:
    """Return whether their session is down, unless both have reported that and still send heartbeats."""
    ends = first.bfd.get(second.name), second.bfd.get(first.name)
    both_report = all(is_reporting(host.heartbeat_age_s, HEARTBEAT_DUE_S) for host in (first, second))
    return False in ends and not (ends == (False, False) and both_report)


def _suspected_death(first: Host, second: Host, hosts: Sequence[Host]) -> Partition | None:
    """Return the fault if one of the two seems dead or isolated, however briefly that has lasted."""
    for alive, dead in ((first, second), (second, first)):
        has_failed = _is_dead(dead, alive, hosts) or _is_isolated(dead, alive, hosts)
        if _outlives(alive, dead) or (_misses(alive, dead) and has_failed):
            return Partition(why=PairFault.UNPAIRED, lost=dead.name, is_alone=_outlives(alive, dead))
    return None


def _suspected_partition(first: Host, second: Host, hosts: Sequence[Host], *, is_unstable: bool) -> Partition | None:
    """Return the fault if the two seem to work but not to reach each other, however briefly that has lasted."""
    is_down = first.bfd.get(second.name) is False and second.bfd.get(first.name) is False
    if not (first.has_heartbeat and second.has_heartbeat and (is_down or is_unstable)):
        return None
    # A gateway that none of its other peers sees, or that sees none of them, is isolated or dead, and OVN handles that.
    if _is_gone(first, second, hosts) or _is_gone(second, first, hosts):
        return None
    if is_unstable:  # the probes that return show that both work
        return Partition(why=PairFault.PARTITION, is_cut=False)
    both_see_others = _reaches_others(first, second.name) and _reaches_others(second, first.name)
    has_witnesses = _has_others(first, second.name) or _has_others(second, first.name)
    return Partition(why=PairFault.PARTITION) if both_see_others or not has_witnesses else None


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


def _is_isolated(isolated: Host, alive: Host, hosts: Sequence[Host]) -> bool:
    """Return whether a router depends on a gateway that still reports, but has lost all its tunnels."""
    is_alone = isolated.has_heartbeat and not any(isolated.bfd.values()) and _is_gone(isolated, alive, hosts)
    return isolated.matters and is_alone and _sees_others(alive, isolated.name)


def _settle_s(suspect: Partition, first: Host, second: Host, seen_since_s: Mapping[str, float], now_s: float) -> float:
    """Return how long a suspected fault must last."""
    if not suspect.lost:
        are_steady = all(now_s - seen_since_s.get(host.name, now_s) >= STEADY_S for host in (first, second))
        return SETTLE_S if are_steady else SETTLE_NEW_S
    lost = first if first.name == suspect.lost else second
    if suspect.is_alone or not is_reporting(lost.heartbeat_age_s, HEARTBEAT_DUE_S):
        return 0.0  # this evidence already takes long enough to collect
    return FAILOVER_S


def _with_recovery(known: Partition, first: Host, second: Host, now_s: float, *, is_unstable: bool) -> Partition:
    """Return a separated pair with the time since which its session has been up."""
    ends = first.bfd.get(second.name), second.bfd.get(first.name)
    if is_unstable or ends == (True, True):
        known = replace(known, is_cut=False)
    elif ends == (False, False):
        known = replace(known, is_cut=True)
    is_up = all(ends) and not is_unstable
    if not (is_up and first.has_heartbeat and second.has_heartbeat):
        return replace(known, recovered_since_s=None)
    # Every change leaves a chassis unconfirmed for a moment, which must not restart the hold-down.
    if known.recovered_since_s is None and first.confirms and second.confirms:
        return replace(known, recovered_since_s=now_s)
    return known


def _remaining(
    known: Partition, first: Host, second: Host, hosts: Sequence[Host], failing: Collection[str]
) -> Partition | None:
    """Return what is left of a separation if one of the two must be able to take over from the other now."""
    is_recovering = known.recovered_since_s is not None
    if not known.lost:
        is_one_gone = _is_gone(first, second, hosts) or _is_gone(second, first, hosts)
        return None if is_one_gone and not is_recovering else known

    lost, survivor = (first, second) if known.lost == first.name else (second, first)
    has_returned = is_reporting(lost.heartbeat_age_s, HEARTBEAT_DUE_S) and lost.confirms and not lost.is_held
    # The last report of a gateway that has only just died looks the same, so the others must agree.
    misses_a_live_peer = any(is_up is False and survivor.bfd.get(peer) for peer, is_up in lost.bfd.items())
    is_isolated = misses_a_live_peer and not _sees_others(lost, survivor.name)
    if not has_returned or is_isolated or survivor.failed_peer or _is_gone(lost, survivor, hosts):
        return known
    if _is_gone(survivor, lost, hosts):
        return None  # the survivor has lost its tunnels, so their session would never recover
    if survivor.name not in failing:
        return known
    # Without a working session they still cannot share a group, but each router can then have the healthy one.
    return None if is_recovering else Partition(why=PairFault.PARTITION, failures_s=known.failures_s)


def _has_rejoined_without_sb(first: Host, second: Host) -> bool:
    """Return whether their session is up, and one is stranded. That never confirms, and still has the old groups."""
    ends = {one.bfd.get(other.name) for one, other in ((first, second), (second, first)) if one.has_heartbeat}
    return (first.is_stranded or second.is_stranded) and ends == {True}


def _has_recovered(partition: Partition, hold_down: HoldDown, now_s: float) -> bool:
    """Return whether the pair's session has been up for the whole hold-down."""
    if partition.recovered_since_s is None:
        return False
    return now_s - partition.recovered_since_s >= hold_down.duration_s(partition.failures_s, now_s)


def _is_gone(gateway: Host, partner: Host, hosts: Sequence[Host]) -> bool:
    """Return whether a BFD peer besides its partner sees a gateway down, and none sees it up."""
    witnesses = (host for host in hosts if host.has_heartbeat and host is not partner)
    sessions = [host.bfd[gateway.name] for host in witnesses if gateway.name in host.bfd]
    return False in sessions and True not in sessions


def _sees_others(host: Host, partner: str) -> bool:
    return host.has_heartbeat and any(up for peer, up in host.bfd.items() if peer != partner)


def _reaches_others(host: Host, partner: str) -> bool:
    return _sees_others(host, partner) if _has_others(host, partner) else host.is_out_of_groups


def _has_others(host: Host, partner: str) -> bool:
    return any(peer != partner for peer in host.bfd)


def chassis_states(
    snapshot: Snapshot, needed: Collection[str] = (), probed: Collection[str] = (), stranded: Collection[str] = ()
) -> tuple[Host, ...]:
    """Return the state of every chassis, including its BFD view of the others. Routers depend on the `needed` ones."""
    states = []
    for host in snapshot.cluster.hosts:
        if not host.is_chassis:
            continue
        report = snapshot.reports.get(host.name)
        facts = report.facts if report is not None else NO_FACTS
        states.append(
            Host(
                name=host.name,
                is_gateway=Role.GATEWAY in host.roles,
                heartbeat_age_s=report.heartbeat_age_s if report is not None else None,
                confirms=snapshot.confirms.get(host.name),
                matters=host.name in needed,
                bfd=facts.bfd_up,
                is_held=facts.held is not False,
                is_out_of_groups=host.name in probed,
                is_stranded=host.name in stranded,
                failed_peer=facts.southbound.failed_peer if facts.southbound else "",
            )
        )
    return tuple(states)
