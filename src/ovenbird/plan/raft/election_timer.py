"""Chooses a database's election timer: long enough for the longest time that its servers block, and no longer.

ovsdb-server is single-threaded, including Raft. While the leader processes a large transaction or sends its whole
database to clients, it sends no heartbeats. With a short timer the others then elect a new leader, which is just as
busy. But a failed leader is replaced only after the timer, so a small database should keep a short one.

Three inputs predict how long a server will block: how long it blocked recently; the size of its database, which every
client downloads after an election; and recent writes to upstream databases, which are about to reach it. Clients block
for similar reasons. The timer must never go below the configured value.

A member that joins or returns receives old entries, which the cluster has long processed. They predict nothing.
Nor does a single stall, in which a server did not run at all, such as the pause of a virtual machine.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations

from ovenbird.model.cluster import Database
from ovenbird.model.reports.raft_status import RaftStatus

UPSTREAM = {Database.OVENBIRD: (), Database.NB: (Database.OVENBIRD,), Database.SB: (Database.OVENBIRD, Database.NB)}
"""The databases from which each database's content is derived."""
BUSY_FACTOR = 3
"""A leader sends three heartbeats per timer, and on a busy machine the followers are delayed too."""
MIN_CPU_SHARE = 0.1
"""A server that blocked with less CPU time than this has stalled: it was frozen, or waited for its disk or a CPU."""
CELLS_PER_MS = 250
"""Stored values per millisecond of the timer."""
UPSTREAM_BYTES_PER_MS = 100
"""Bytes of sudden growth in an upstream log per millisecond of the timer. 10,000 ports are 1.5 MB in the Ovenbird
database and 3.6 MB in NB. They block the SB leader for up to 11 s of CPU time, which took 33 s with a third of a
CPU.
"""
RECONNECT_MS_PER_HOST = 6
"""`BUSY_FACTOR` times the work for one host in a pass in which all of them open a monitor."""
MIN_UPSTREAM_BYTES = 100_000
"""Host reports and single changes are smaller than this."""
MAX_TIMER_MS = 64_000
"""The longest acceptable time to detect a failed leader. Traffic continues meanwhile, but changes are blocked."""
MIN_INACTIVITY_MS = 10_000
"""By default, ovsdb-server lets a hung client keep its locks for this long."""
NORTHD_PROBE, OWN_NORTHD_PROBE = "northd_probe_interval", "ovenbird-northd-probe"
"""Keys of `NB_Global.options`. The second repeats the first if Ovenbird wrote it."""
MEMORY_S = 300.0
"""A server that was busy is expected to be busy again for this long."""
AWAY_S = 30.0
"""A member that had no leader for this long has missed enough host reports to be mistaken for a large change."""
CATCH_UP_S = 3.0
"""The time from the leader's first message until a member has the entries that it missed."""
SILENT_S = 2.0
"""A member's status is read every second, so an older one means that it has no leader or does not respond."""
MAX_HOLD_S = MAX_TIMER_MS / 1000 / 2
"""Longer than any leader's heartbeat interval, which is a third of its timer."""
SLOW_FOLLOWER_MS = 10_000
"""A leader disconnects a slow follower, so one is taken for absent only when it has also been silent for this long."""
_BLOCKED = re.compile(r"Unreasonably long (\d+)ms poll interval \((\d+)ms user, (\d+)ms system\)")
"""The log message of ovsdb-server for an event loop iteration of one second or more, in any thread."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Contact:
    """When a member was seen with a leader."""

    first_s: float
    """The first time since it joined or was away."""
    regained_s: float
    """The first time since any interruption."""
    last_s: float


def next_contact(contact: Contact | None, status: RaftStatus, now_s: float) -> Contact | None:
    """Return the contact after a new status. A member that is not in its cluster yet has none."""
    if not status.is_serving:
        return contact if status.members and status.status != "joining cluster" else None
    if contact is None or now_s - contact.last_s > AWAY_S:
        return Contact(first_s=now_s, regained_s=now_s, last_s=now_s)
    regained_s = now_s if now_s - contact.last_s > SILENT_S else contact.regained_s
    return Contact(first_s=contact.first_s, regained_s=regained_s, last_s=now_s)


def is_caught_up(contact: Contact | None, now_s: float) -> bool:
    """Whether the entries that a member receives now are new to its cluster."""
    return contact is not None and now_s - contact.first_s > CATCH_UP_S and now_s - contact.last_s <= AWAY_S


def is_in_contact(contact: Contact | None, now_s: float) -> bool:
    """Whether a member has a leader, and has had it long enough to know the cluster's timer."""
    return contact is not None and now_s - contact.regained_s > CATCH_UP_S and now_s - contact.last_s <= SILENT_S


def is_waiting_for_leader(status: RaftStatus) -> bool:
    """Whether a member has not heard from a leader yet, and will start an election when its own timer expires."""
    return status.status == "cluster member" and status.role == "follower" and not status.is_serving


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """One measurement of a server and its upstream logs."""

    at_s: float
    busy_ms: int = 0
    """The longest time that work blocked the server since the previous sample."""
    stalled_ms: int = 0
    """Its longest stall since the previous sample."""
    upstream_bytes: int = 0
    """Growth of an upstream log since the previous sample."""

    @property
    def shows_load(self) -> bool:
        """Whether the sample can affect the timer."""
        return bool(self.busy_ms or self.stalled_ms) or self.upstream_bytes >= MIN_UPSTREAM_BYTES


def read_sample(at_s: float, log: str, upstream_bytes: int = 0) -> Sample:
    """Return the sample for the lines that a server has logged since the previous one."""
    busy, stalled = [0], [0]
    for blocked_ms, user_ms, system_ms in (map(int, found) for found in _BLOCKED.findall(log)):
        (busy if user_ms + system_ms >= MIN_CPU_SHARE * blocked_ms else stalled).append(blocked_ms)
    return Sample(at_s=at_s, busy_ms=max(busy), stalled_ms=max(stalled), upstream_bytes=upstream_bytes)


def _repeated_stall_ms(samples: Sequence[Sample]) -> int:
    """Return the longest time for which a server has stalled twice.

    Each thread logs a stall separately, so the second one counts only from the end of the first.
    """
    pairs = combinations((sample for sample in samples if sample.stalled_ms), 2)
    return round(max((min(a.stalled_ms, b.stalled_ms, 1000 * (b.at_s - a.at_s)) for a, b in pairs), default=0))


def needed_ms(cells: int, samples: Sequence[Sample]) -> float:
    """Return the election timer that a server needs, given its number of stored values and its recent samples."""
    busy_ms, upstream_bytes = _repeated_stall_ms(samples), 0
    for sample in samples:
        busy_ms, upstream_bytes = max(busy_ms, sample.busy_ms), max(upstream_bytes, sample.upstream_bytes)
    upstream_ms = upstream_bytes / UPSTREAM_BYTES_PER_MS if upstream_bytes >= MIN_UPSTREAM_BYTES else 0.0
    return max(BUSY_FACTOR * busy_ms, cells / CELLS_PER_MS, upstream_ms)


def reconnect_ms(database: Database, hosts: int) -> float:
    """Return the election timer that a new leader needs while all hosts connect to it. Hosts do not use NB.

    A leader that loses its term meanwhile starts the next storm. It cannot measure this load before it is too late.
    """
    return 0.0 if database is Database.NB else RECONNECT_MS_PER_HOST * hosts


def wanted_timer_ms(needed: float, now_ms: int, least_ms: int) -> int:
    """Return the target timer: the configured minimum, doubled as often as needed.

    A longer timer is kept while the need is only a little below half of it, because each change is a log entry.
    """
    wanted = _doubled(needed, least_ms)
    return now_ms if wanted < now_ms == _doubled(1.5 * needed, least_ms) else wanted


def _doubled(needed: float, least_ms: int) -> int:
    timer_ms = least_ms
    while timer_ms < needed and 2 * timer_ms <= MAX_TIMER_MS:
        timer_ms *= 2
    return timer_ms


def client_inactivity_ms(timers_ms: Iterable[int]) -> int:
    """Return how long a client of these databases may be inactive: as long as their leaders, whose load it shares."""
    return max((MIN_INACTIVITY_MS, *timers_ms))


def has_foreign_northd_probe(options: Mapping[str, str]) -> bool:
    """Whether an operator or another system has set ovn-northd's probe interval in these `NB_Global.options`."""
    return NORTHD_PROBE in options and options[NORTHD_PROBE] != options.get(OWN_NORTHD_PROBE)


def northd_probe_changes(options: Mapping[str, str], inactivity_ms: int) -> dict[str, str | None]:
    """Return the changes to `NB_Global.options` with which ovn-northd waits this long for a server. None deletes a key.

    It disconnects after two probe intervals, which by default are `MIN_INACTIVITY_MS`. As it needs the leader, it can
    only return to the same server, and must then download and compute everything again.
    """
    if has_foreign_northd_probe(options):
        return {OWN_NORTHD_PROBE: None} if OWN_NORTHD_PROBE in options else {}
    wanted = str(inactivity_ms // 2) if inactivity_ms > MIN_INACTIVITY_MS else None
    return {key: wanted for key in (NORTHD_PROBE, OWN_NORTHD_PROBE) if options.get(key) != wanted}


def is_follower_behind(status: RaftStatus, index: int) -> bool:
    """Whether a follower that is still there lacks an entry of this leader.

    One that has missed two increases of the timer times out between heartbeats, and then deposes every leader.
    """
    return any(
        one.is_connected or (one.last_message_ms is not None and one.last_message_ms < SLOW_FOLLOWER_MS)
        for one in status.members
        if not one.is_self and one.match_index < index
    )


def next_election_timer_ms(now_ms: int, wanted_ms: int) -> int | None:
    """Return the next value to request from the leader, which allows the timer to at most double per step.

    Return None if no change is needed or the current value is unknown.
    """
    if now_ms <= 0 or now_ms == wanted_ms:
        return None
    return min(wanted_ms, 2 * now_ms)
