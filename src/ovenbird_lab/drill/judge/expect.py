"""What must hold in a drill, as the catalogue states it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ovenbird_lab.drill.judge.invariants import ALWAYS

QUIET_MS = 150.0
"""What a stream that must lose nothing may wait all the same: scheduling on a small, busy machine."""


class Effect(Enum):
    """Where a fault must be felt for the run to prove anything; that it took effect is verified by its injector."""

    NOWHERE = "nowhere"
    STREAMS = "streams"
    WRITES = "writes"


@dataclass(frozen=True, slots=True, kw_only=True)
class Expect:
    """What must hold in a drill."""

    streams: Mapping[str, float] = field(default_factory=dict)
    """Stream -> largest outage allowed, milliseconds. A name ending in * stands for all that begin so."""
    others_ms: float | None = QUIET_MS
    """Limit of every other stream of packets; None: not limited."""
    write_outage_ms: float | None = None
    """Longest time without an acknowledged write; None: not limited."""
    return_outage_ms: float | None = None
    unaffected_ms: float | None = None
    """Limit of the flows that are spread over gateways and were not on the one that was hit; some must have been there,
    and some not. None: no such flows."""
    effect: Effect = Effect.NOWHERE
    sessions_survive: bool = False
    """Whether every TCP connection must live through the run, but those that are in `breaking`."""
    unaffected: frozenset[str] | None = None
    """Streams that need not feel the fault, while every other must for the run to prove anything; None: any may."""
    breaking: frozenset[str] = frozenset()
    """TCP connections that are stated not to survive: no limit holds for them, and no figure of the run is theirs."""
    moves: bool = False
    """Whether the fault must hit the gateway that carries the router, and the router leave it."""
    failovers: tuple[str, ...] = ()
    """Who must be seen to be succeeded: "controller", or the leader of a database ("nb", "sb", "ovenbird")."""
    must_return: bool = True
    invariants: tuple[str, ...] = ALWAYS


def stream_limit_ms(expect: Expect, name: str) -> float | None:
    """Return the limit of a stream: by its name, by a pattern, or that of all others; None if it has none."""
    if name in expect.breaking:
        return None
    if name in expect.streams:
        return expect.streams[name]
    for pattern, limit_ms in expect.streams.items():
        if pattern.endswith("*") and name.startswith(pattern[:-1]):
            return limit_ms
    return expect.others_ms
