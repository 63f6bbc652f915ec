"""The expectations of a drill, as defined in the catalogue."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ovenbird_lab.drill.judge.invariants import ALWAYS

QUIET_MS = 150.0
"""Maximum gap in a stream that should be unaffected, allowing for scheduling delays on a small, busy machine."""


class Effect(Enum):
    """Where a fault must have a visible impact for the run to be valid. The injector verifies the fault itself."""

    NOWHERE = "nowhere"
    STREAMS = "streams"
    WRITES = "writes"


@dataclass(frozen=True, slots=True, kw_only=True)
class Expect:
    """The limits and invariants of a drill."""

    streams: Mapping[str, float] = field(default_factory=dict)
    """Stream name -> maximum outage in milliseconds. A name that ends in * matches by prefix."""
    others_ms: float | None = QUIET_MS
    """Limit for all other packet streams, or None for no limit."""
    write_outage_ms: float | None = None
    """Maximum time without an acknowledged write, or None for no limit."""
    return_outage_ms: float | None = None
    unaffected_ms: float | None = None
    """Limit for the flows that did not use the failed gateway, or None if no flows are spread over gateways.

    At least one flow must have used the failed gateway, and at least one must not.
    """
    effect: Effect = Effect.NOWHERE
    sessions_survive: bool = False
    """Whether every TCP connection, except those in `breaking`, must survive the run."""
    unaffected: frozenset[str] | None = None
    """Streams that the fault need not affect. All others must be affected for a valid run. None disables this check."""
    breaking: frozenset[str] = frozenset()
    """TCP connections that are known to break. They have no limit and are excluded from the run's totals."""
    moves: bool = False
    """Whether the fault must hit the router's active gateway and cause a failover."""
    waits_for_bfd: bool = False
    """Whether nothing can notice the fault before BFD does. A shorter outage shows that the fault was too gentle."""
    settles_s: float | None = None
    """From this long after the fault until it is healed, the router must stay where it is and lose no packets."""
    failovers: tuple[str, ...] = ()
    """Roles that must fail over: "controller", or the leader of a database ("nb", "sb", "ovenbird")."""
    must_return: bool = True
    invariants: tuple[str, ...] = ALWAYS


def stream_limit_ms(expect: Expect, name: str) -> float | None:
    """Return a stream's limit, by exact name, prefix pattern or default, or None if it has no limit."""
    if name in expect.breaking:
        return None
    if name in expect.streams:
        return expect.streams[name]
    for pattern, limit_ms in expect.streams.items():
        if pattern.endswith("*") and name.startswith(pattern[:-1]):
            return limit_ms
    return expect.others_ms
