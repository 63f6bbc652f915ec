"""Decides the election timer of a database: long enough for what its servers do in one go, and no longer.

An ovsdb-server does one thing at a time, RAFT included: while its leader takes in a great transaction, or gives clients
all it holds, it is silent, and a short timer makes the others elect another, who is as busy. Who is lost is replaced
only after the timer, so that a small database keeps a short one. Three things tell how long a server will be silent:
how long it was of late; how much it holds, which every client asks for after an election; and what has just been
written to databases from which it follows, before it comes. Clients that compute are silent for like reasons. This
module must never go below the cluster's own value.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from ovenbird.model.cluster import Database

UPSTREAM = {Database.OVENBIRD: (), Database.NB: (Database.OVENBIRD,), Database.SB: (Database.OVENBIRD, Database.NB)}
"""Databases from whose content another one's follows."""
BUSY_FACTOR = 3
"""Followers hear of a leader three times in a timer, and on a busy machine they are late themselves."""
CELLS_PER_MS = 250
"""Values that a server holds, for each millisecond of the timer."""
UPSTREAM_BYTES_PER_MS = 100
"""Bytes by which a log upstream has grown at once, for each millisecond. 10,000 ports are 1.5 MB in the Ovenbird
database and 3.6 MB in NB. They cost SB's leader up to 11 s of a processor before its followers hear of it again, which
was 33 s where it had a third of one."""
MIN_UPSTREAM_BYTES = 100_000
"""Agents' reports and single changes are less."""
MAX_TIMER_MS = 64_000
"""So long a lost leader may be missed: traffic goes on without it, changes do not."""
MIN_INACTIVITY_MS = 10_000
"""A client that hangs keeps its locks for so long, by ovsdb-server's own rule."""
MEMORY_S = 300.0
"""For so long a server that was busy is expected to be so again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """What one look at a server and at the logs upstream has told."""

    at_s: float
    busy_ms: int = 0
    """For how long the server had no time for anything else, at most, since the look before."""
    upstream_bytes: int = 0
    """By how much a log upstream has grown since the look before."""


def needed_ms(cells: int, samples: Iterable[Sample]) -> float:
    """Return the election timer that a server needs which holds so many values and was seen like this of late."""
    busy_ms = coming_bytes = 0
    for sample in samples:
        busy_ms, coming_bytes = max(busy_ms, sample.busy_ms), max(coming_bytes, sample.upstream_bytes)
    coming_ms = coming_bytes / UPSTREAM_BYTES_PER_MS if coming_bytes >= MIN_UPSTREAM_BYTES else 0.0
    return max(BUSY_FACTOR * busy_ms, cells / CELLS_PER_MS, coming_ms)


def wanted_timer_ms(needed: float, now_ms: int, least_ms: int) -> int:
    """Return the timer to go to: the least one doubled as often as needed.

    One that is longer than that stays as it is while little less than its half is needed: each change is a log entry.
    """
    wanted = _doubled(needed, least_ms)
    return now_ms if wanted < now_ms == _doubled(1.5 * needed, least_ms) else wanted


def _doubled(needed: float, least_ms: int) -> int:
    timer_ms = least_ms
    while timer_ms < needed and 2 * timer_ms <= MAX_TIMER_MS:
        timer_ms *= 2
    return timer_ms


def client_inactivity_ms(timers_ms: Iterable[int]) -> int:
    """Return for how long a client of these databases may be silent: as long as their leaders, with as much to do."""
    return max((MIN_INACTIVITY_MS, *timers_ms))


def next_election_timer_ms(now_ms: int, wanted_ms: int) -> int | None:
    """Return the value to ask the leader for next: it lets the timer at most double per step.

    None when nothing is to be done or the present one is unknown.
    """
    if now_ms <= 0 or now_ms == wanted_ms:
        return None
    return min(wanted_ms, 2 * now_ms)
