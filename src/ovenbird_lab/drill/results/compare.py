"""Compares two runs or two sets of runs: measurements with their ratios, and new or resolved failure reasons.

A ratio is given only if both sides were measured. A difference within the noise of either side is flagged, because it
is meaningless on a busy machine. This module must not read a file.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ovenbird_lab.drill.judge.judge import MEASUREMENTS
from ovenbird_lab.drill.results.judged import Judged
from ovenbird_lab.drill.results.repeats import Repeats, Spread, repeats


@dataclass(frozen=True, slots=True, kw_only=True)
class Pair:
    """One measurement on both sides. A value is None if it was not measured."""

    figure: str
    """For example "outage_ms p50", or just "outage_ms" if each side has one run."""
    before: float | None
    after: float | None
    within_noise: bool

    @property
    def ratio(self) -> float | None:
        """The ratio after / before."""
        return self.after / self.before if self.before and self.after is not None else None

    def to_json(self) -> dict[str, Any]:
        """Return the pair as JSON, with milliseconds rounded to one decimal."""
        return {
            "figure": self.figure,
            "before": None if self.before is None else round(self.before, 1),
            "after": None if self.after is None else round(self.after, 1),
            "ratio": None if self.ratio is None else round(self.ratio, 2),
            "within_noise": self.within_noise,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """The differences between two runs or two sets of runs."""

    drills: tuple[str, str]
    runs: tuple[int, int]
    outcomes: tuple[dict[str, int], dict[str, int]]
    pairs: tuple[Pair, ...]
    appeared: tuple[str, ...]
    """Reasons and violations that only the second side has."""
    gone: tuple[str, ...]

    def to_json(self) -> dict[str, Any]:
        """Return the comparison as JSON."""
        return {
            "drills": list(self.drills),
            "runs": list(self.runs),
            "outcomes": list(self.outcomes),
            "figures": [pair.to_json() for pair in self.pairs],
            "appeared": list(self.appeared),
            "gone": list(self.gone),
        }


def compare(before: Sequence[Judged], after: Sequence[Judged]) -> Comparison:
    """Compare two non-empty sets of runs."""
    first, second = (repeats([run.verdict for run in side]) for side in (before, after))
    old, new = _failure_reasons(before), _failure_reasons(after)
    return Comparison(
        drills=(_names(before), _names(after)),
        runs=(len(before), len(after)),
        outcomes=(first.outcomes, second.outcomes),
        pairs=tuple(_pairs(first, second, alone=len(before) == len(after) == 1)),
        appeared=tuple(sorted(new - old)),
        gone=tuple(sorted(old - new)),
    )


def _pairs(first: Repeats, second: Repeats, *, alone: bool) -> list[Pair]:
    noise_ms = max((side.noise_ms.worst for side in (first, second) if side.noise_ms), default=0.0)
    found = []
    for figure in MEASUREMENTS:
        a: Spread | None = getattr(first, figure)
        b: Spread | None = getattr(second, figure)
        for part in ("worst",) if alone else ("p50", "p95", "worst"):
            x, y = (getattr(side, part) if side else None for side in (a, b))
            if x is None and y is None:
                continue
            close = x is not None and y is not None and abs(x - y) <= noise_ms
            name = figure if alone else f"{figure} {part}"
            found.append(Pair(figure=name, before=x, after=y, within_noise=close))
    return found


def _failure_reasons(side: Sequence[Judged]) -> set[str]:
    """Return the reasons why runs did not pass, without the measured values, which the table already shows."""
    counted: Counter[str] = Counter()
    for run in side:
        counted.update({f"{one.invariant}: violated" for one in run.verdict.violations})
        counted.update({_without_numbers(reason) for reason in run.verdict.reasons if not _is_violation(reason, run)})
    return set(counted)


def _is_violation(reason: str, run: Judged) -> bool:
    return any(reason == f"{one.invariant}: {one.what}" for one in run.verdict.violations)


def _without_numbers(reason: str) -> str:
    """Strip the numbers from a limit violation, so that it compares equal regardless of the outage length."""
    subject, colon, rest = reason.partition(": an outage of ")
    return f"{subject}: over its limit" if colon and rest else reason


def _names(side: Sequence[Judged]) -> str:
    return ", ".join(sorted({run.drill for run in side}))
