"""The checks of a soak test. They get observations and the time, and return violations. Pure.

Every bound is tens of seconds, so that a slow machine does not break it.
"""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median

from ovenbird_lab.drill.soak.paths import Damage, Impact, Path

TRAFFIC_S = 30.0
"""Traffic must flow again within this time after it has a path."""
STATUS_S = 30.0
"""The status must not be HEALTHY once a stream has been dead for this long."""
TWO_GATEWAYS_S = 20.0
CONVERGENCE_S = 300.0
LIMITS = {"memory_mb": 400, "descriptors": 500, "log_kb_per_s": 50, "extra_rows": 200}
"""Per process, log file or table. `extra_rows` is the growth since the start."""

LOST_WRITE, SPLIT_BRAIN, TWO_GATEWAYS = "lost-write", "split-brain", "two-gateways"
TRAFFIC, DENIED, STATUS, CONVERGENCE = "traffic", "denied-traffic", "status", "convergence"
CRASH, GROWTH = "crash", "growth"
KILLED, WORSE_THAN_STOCK = "killed", "worse-than-stock"
OPERATORS_KINDS = ("Host/", "Cluster/")
"""The objects that steps and repairs change. The clients change only ports."""
RECENT_S = 2.0
"""A stream whose last reply is this recent is flowing."""


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken promise."""

    check: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """What was observed at one moment. Times are Unix seconds."""

    at_s: float
    damage: Damage
    paths: Mapping[str, Path]
    """The allowed streams whose workloads are running."""
    replies_s: Mapping[str, float]
    """Stream -> its last reply."""
    denied: Collection[str] = ()
    """The streams that security groups must drop."""
    healthy: Collection[str] = ()
    """The hosts that have reported HEALTHY since `at_s`."""
    contested: Mapping[str, Collection[str]] = field(default_factory=dict)
    """Address -> the hosts that have both answered ARP for it within the last seconds."""


class Watch:
    """Checks traffic, status and gateways over a series of samples."""

    def __init__(self) -> None:
        self._path_since_s: dict[str, float] = {}
        self._wanted_since_s: dict[str, float] = {}
        self._contested_since_s: dict[str, float] = {}

    def dead_streams(self, sample: Sample) -> list[str]:
        """Return the streams that have been dead for so long that the status must show it."""
        return _silent(self._wanted_since_s, sample, STATUS_S)

    def check_status(self, sample: Sample) -> Iterator[Violation]:
        """Yield the violation if a host is HEALTHY although a stream is dead. The sample may be an earlier one."""
        if sample.healthy and (dead := self.dead_streams(sample)):
            hosts = ", ".join(sorted(sample.healthy))
            yield Violation(STATUS, f"the status on {hosts} is HEALTHY, but {dead[0]} has been dead for {STATUS_S:g} s")

    def observe(self, sample: Sample) -> Iterator[Violation]:
        """Yield the violations of traffic and gateways that the next sample shows."""
        damage = sample.damage
        given_up = damage.hosts(Impact.WORKLOADS)
        with_path = [name for name, path in sample.paths.items() if damage.must_flow(path)]
        if not damage.has_controller:  # a host that has only just returned needs the central hosts to finish recovering
            with_path = [name for name in with_path if self._has_resumed(name, sample)]
        wanted = [name for name, path in sample.paths.items() if not path.hosts & given_up]
        contested = () if damage.may_split_gateways else sample.contested
        self._path_since_s = _since(self._path_since_s, with_path, sample.at_s)
        self._wanted_since_s = _since(self._wanted_since_s, wanted, sample.at_s)
        self._contested_since_s = _since(self._contested_since_s, contested, sample.at_s)
        for name in _silent(self._path_since_s, sample, TRAFFIC_S):
            yield Violation(TRAFFIC, f"{name} has had a path but no reply for {TRAFFIC_S:g} s")
        for name in sorted(sample.replies_s.keys() & sample.denied):
            yield Violation(DENIED, f"{name} got a reply, although a security group denies it")
        for address, since_s in self._contested_since_s.items():
            if sample.at_s - since_s > TWO_GATEWAYS_S:
                hosts = " and ".join(sorted(sample.contested[address]))
                yield Violation(TWO_GATEWAYS, f"{hosts} have answered for {address} for {TWO_GATEWAYS_S:g} s")

    def _has_resumed(self, name: str, sample: Sample) -> bool:
        """Return whether a stream has had a reply since it got its path back."""
        return sample.replies_s.get(name, -math.inf) >= self._path_since_s.get(name, sample.at_s - RECENT_S)


def _since(before: Mapping[str, float], names: Collection[str], now_s: float) -> dict[str, float]:
    return {name: before.get(name, now_s) for name in names}


def _silent(since_s: Mapping[str, float], sample: Sample, bound_s: float) -> list[str]:
    return [name for name, at_s in since_s.items() if sample.at_s - max(at_s, sample.replies_s.get(name, 0)) > bound_s]


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """One `apply` or `delete` of a port. Each port is created once and deleted at most once."""

    port: str
    is_delete: bool
    host: str
    sent_s: float
    outcome: str
    """"acked", "refused" or "unknown"."""
    revision: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedLoss:
    """The changes that `changes.lost` has named in a round of a Raft cluster."""

    named: frozenset[tuple[int, str]] = frozenset()
    """Revision and port, or `KIND/NAME` of another object."""
    was_provoked: bool = False
    """Whether a fault has made a member of the Ovenbird database forget data. Nothing else may cause a loss."""

    def names(self, change: Change) -> bool:
        """Return whether an acknowledged change is reported as lost."""
        return change.outcome == "acked" and (change.revision, change.port) in self.named

    def excuses(self, change: Change) -> bool:
        """Return whether a change may be missing, and its revision be issued again."""
        return self.was_provoked and self.names(change)


NO_LOSS = ReportedLoss()


@dataclass(frozen=True, slots=True, kw_only=True)
class Undo:
    """The changes that an operator has undone or given up, or whose loss the cluster has reported."""

    until_s: float = math.inf
    after_revision: int = -1
    only_deletes: bool = False
    forks: bool = False
    """Whether the history may have forked, so that revision numbers repeat."""
    kept: Collection[tuple[str, bool]] = ()
    """The `port` and `is_delete` of the changes that the surviving member has received. They must not be lost."""

    def covers(self, change: Change) -> bool:
        """Return whether a change may have been undone."""
        if (change.port, change.is_delete) in self.kept:
            return False
        is_later = change.outcome != "acked" or change.revision > self.after_revision
        return change.sent_s <= self.until_s and is_later and (change.is_delete or not self.only_deletes)


def check_changes(
    changes: Sequence[Change],
    undos: Sequence[Undo],
    declared: Collection[str],
    nb_rows: Mapping[str, int],
    loss: ReportedLoss = NO_LOSS,
) -> Iterator[Violation]:
    """Compare the changes with the written ports in the desired state, and with their numbers of rows in NB."""
    creates = {one.port: one for one in changes if not one.is_delete}
    deletes = {one.port: one for one in changes if one.is_delete and one.outcome != "refused"}

    def is_settled(change: Change | None) -> bool:
        return change is not None and change.outcome == "acked" and not any(undo.covers(change) for undo in undos)

    def holds(change: Change) -> bool:
        return is_settled(change) and not loss.excuses(change)

    for port in sorted({*creates, *declared, *nb_rows}):
        create, delete = creates.get(port), deletes.get(port)
        if port in declared and (create is None or create.outcome == "refused"):
            yield Violation(LOST_WRITE, f"{port} exists, although its creation was refused or never sent")
        elif port in declared and delete is not None and holds(delete):
            yield Violation(LOST_WRITE, f"{port} exists, although {_acknowledged(delete)}")
        elif port not in declared and delete is None and create is not None and holds(create):
            yield Violation(LOST_WRITE, f"{port} is missing, although {_acknowledged(create)}")
        # A port that is missing shows that its deletion took effect only if its creation did.
        effective = create if port in declared else delete if create is not None and holds(create) else None
        if effective is not None and is_settled(effective) and loss.names(effective):
            yield Violation(LOST_WRITE, f"{_acknowledged(effective)}, and {port} is wrongly reported as a lost change")
        if nb_rows.get(port, 0) != (port in declared):
            state = "declared" if port in declared else "not declared"
            yield Violation(LOST_WRITE, f"{port} is {state}, but has {nb_rows.get(port, 0)} rows in NB")
    yield from _check_names(changes, undos, loss)
    yield from check_forks(changes, undos, loss)


def _check_names(changes: Sequence[Change], undos: Sequence[Undo], loss: ReportedLoss) -> Iterator[Violation]:
    """Find changes that are reported as lost, although nobody has made them."""
    acknowledged = {(one.revision, one.port) for one in changes if one.outcome == "acked"}
    # The clients do not know the revisions of requests without a response, of rollbacks and of restores.
    reverts = [undo for undo in undos if not undo.forks]
    unknown = {one.port for one in changes if one.outcome == "unknown" or any(undo.covers(one) for undo in reverts)}
    for revision, name in sorted(loss.named - acknowledged):
        if name not in unknown and not name.startswith(OPERATORS_KINDS):
            yield Violation(LOST_WRITE, f"{name} is reported as lost in revision {revision}, but nobody changed it")


def check_forks(changes: Sequence[Change], undos: Sequence[Undo], loss: ReportedLoss = NO_LOSS) -> Iterator[Violation]:
    """Find revisions that two hosts gave to different changes. One host may combine changes into one revision."""
    first: dict[int, Change] = {}
    forks: dict[tuple[str, str], int] = {}
    for one in changes:
        may_repeat = loss.excuses(one) or any(undo.forks and undo.covers(one) for undo in undos)
        if one.outcome == "acked" and not may_repeat:
            other = first.setdefault(one.revision, one)
            if other.host != one.host:
                forks.setdefault((other.host, one.host), one.revision)
    for hosts, revision in forks.items():
        yield Violation(SPLIT_BRAIN, f"{' and '.join(hosts)} both created revision {revision}")


def _acknowledged(change: Change) -> str:
    return (
        f"{change.host} acknowledged its {'deletion' if change.is_delete else 'creation'} as revision {change.revision}"
    )


def check_outages(ours_ms: Sequence[float], stock_ms: Sequence[float], detect_ms: float) -> Iterator[Violation]:
    """Compare the outages of the same steps with the agents running and stopped."""
    if median(ours_ms) > median(stock_ms) + detect_ms:
        message = f"traffic stopped for {median(ours_ms):.0f} ms, but for {median(stock_ms):.0f} ms without the agents"
        yield Violation(WORSE_THAN_STOCK, f"{message}; the BFD detection time is {detect_ms:.0f} ms")


def check_limits(usage: Mapping[tuple[str, str], float]) -> Iterator[Violation]:
    """Check (subject, key of `LIMITS`) -> amount."""
    for (subject, what), amount in usage.items():
        if amount > LIMITS[what]:
            yield Violation(GROWTH, f"{what} of {subject} is {amount:.0f}; the limit is {LIMITS[what]}")
