"""Statistics over repeated runs of one drill: p50, p95 and worst, defined conservatively for few runs.

Percentiles use the nearest-rank method without interpolation, so every reported value was actually measured. A p95
needs 20 runs; with fewer it would equal the worst run and is omitted. Invalid runs are counted but contribute no
measurements. This module must not read a clock or a file.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from ovenbird_lab.drill.judge.judge import MEASUREMENTS, Outcome, Verdict

P95_RUNS = 20
"""Minimum number of runs for which p95 can differ from the worst run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Spread:
    """The distribution of one measurement over several runs."""

    runs: int
    """Number of runs that measured it."""
    best: float
    p50: float
    p95: float | None
    """None if there are fewer than `P95_RUNS` runs."""
    worst: float

    def to_json(self) -> dict[str, Any]:
        """Return the distribution as JSON, rounded to one decimal."""
        p95 = None if self.p95 is None else round(self.p95, 1)
        return {
            "runs": self.runs,
            "best": round(self.best, 1),
            "p50": round(self.p50, 1),
            "p95": p95,
            "worst": round(self.worst, 1),
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Repeats:
    """Statistics over all runs of one drill. A value is None if no run measured it."""

    outcomes: dict[str, int]
    """Outcome (pass, fail, invalid) -> number of runs."""
    outage_ms: Spread | None
    path_outage_ms: Spread | None
    tcp_outage_ms: Spread | None
    write_outage_ms: Spread | None
    nb_outage_ms: Spread | None
    return_outage_ms: Spread | None
    path_return_ms: Spread | None
    lost_ms: Spread | None
    lost_return_ms: Spread | None
    settled_ms: Spread | None
    back_in_service_ms: Spread | None
    noise_ms: Spread | None
    violated: tuple[str, ...]
    """Invariants that any run violated."""

    def to_json(self) -> dict[str, Any]:
        """Return the statistics as JSON."""
        spreads = {name: getattr(self, name) for name in MEASUREMENTS}
        return {
            "outcomes": self.outcomes,
            **{name: spread.to_json() if spread else None for name, spread in spreads.items()},
            "violated": list(self.violated),
        }


def percentile(values: Sequence[float], percent: float) -> float:
    """Return the nearest-rank percentile. `values` must not be empty, and `percent` must be in (0, 100]."""
    ordered = sorted(values)
    return ordered[max(1, math.ceil(len(ordered) * percent / 100)) - 1]


def spread(values: Iterable[float | None]) -> Spread | None:
    """Return the distribution of the values, ignoring None, which stands for a run without this measurement."""
    known = [value for value in values if value is not None]
    if not known:
        return None
    return Spread(
        runs=len(known),
        best=min(known),
        p50=percentile(known, 50),
        p95=percentile(known, 95) if len(known) >= P95_RUNS else None,
        worst=max(known),
    )


def repeats(verdicts: Sequence[Verdict]) -> Repeats:
    """Return the statistics over several runs of one drill."""
    counted = Counter(verdict.outcome for verdict in verdicts)
    valid = [verdict for verdict in verdicts if verdict.outcome is not Outcome.INVALID]
    violated = {violation.invariant for verdict in valid for violation in verdict.violations}
    spreads = {name: spread(getattr(verdict.measurements, name) for verdict in valid) for name in MEASUREMENTS}
    return Repeats(
        outcomes={outcome.value: counted[outcome] for outcome in Outcome},
        violated=tuple(sorted(violated)),
        **spreads,
    )
