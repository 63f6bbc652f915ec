"""A verdict together with the rules that produced it, as stored in verdict.json.

A regenerated report must show the limits that applied at the time, not the current ones. This module does not evaluate
runs.
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.judge.expect import stream_limit_ms
from ovenbird_lab.drill.judge.invariants import INVARIANTS, Violation, unproven
from ovenbird_lab.drill.judge.judge import MEASUREMENTS, Measurements, Outcome, Verdict
from ovenbird_lab.drill.record.databases import NAME as NB
from ovenbird_lab.drill.record.integrity import inconsistencies
from ovenbird_lab.drill.record.record import RunRecord

HELD, VIOLATED, UNPROVEN, UNCHECKED = "held", "violated", "no evidence", "not checked"


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """One invariant and its result."""

    name: str
    what: str
    state: str
    """One of: held, violated, no evidence (the record has no data for it), not checked (the run is invalid)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Judged:
    """The verdict of a run and the rules that were applied."""

    drill: str
    what: str
    """The drill's one-line description."""
    verdict: Verdict
    stream_limits_ms: Mapping[str, float | None]
    write_limit_ms: float | None
    nb_limit_ms: float | None
    return_limit_ms: float | None
    invariants: Sequence[Checked]
    expected_failure: str = ""
    """Why the drill is known to fail, or "" if it should pass."""
    checker: str = ""
    """The Ovenbird version that evaluated the run."""

    @property
    def outcome(self) -> Outcome:
        """The outcome: pass, fail or invalid."""
        return self.verdict.outcome

    @property
    def worst_stream(self) -> str:
        """Name of the stream with the largest outage, or "" if there are no streams."""
        streams = self.verdict.measurements.streams
        return max(sorted(streams), key=lambda name: streams[name]["outage_ms"], default="")

    @property
    def packet_limit_ms(self) -> float | None:
        """The limit of the stream with the largest outage. Each stream can have its own limit."""
        return self.stream_limits_ms.get(self.worst_stream)

    @property
    def is_expected(self) -> bool:
        """Whether the run failed as expected."""
        return bool(self.expected_failure) and self.outcome is Outcome.FAIL

    def to_json(self) -> dict[str, Any]:
        """Return the content of verdict.json: the keys of the verdict, plus the rules."""
        return {
            "drill": self.drill,
            "what": self.what,
            **self.verdict.to_json(),
            "stream_limits_ms": dict(self.stream_limits_ms),
            "write_limit_ms": self.write_limit_ms,
            "nb_limit_ms": self.nb_limit_ms,
            "return_limit_ms": self.return_limit_ms,
            "invariants": [asdict(one) for one in self.invariants],
            "expected_failure": self.expected_failure,
            "checker": self.checker,
        }

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Judged:
        """Parse the output of `to_json`. Raises KeyError or a similar error for other data."""
        keys = (*MEASUREMENTS, "streams", "calls")
        data = {**dict.fromkeys(MEASUREMENTS), **data}  # verdicts of earlier versions lack some measurements
        verdict = Verdict(
            outcome=Outcome(data["outcome"]),
            reasons=tuple(data["reasons"]),
            measurements=Measurements(**{key: data[key] for key in keys}, spreading=data.get("spreading")),
            violations=tuple(Violation(**one) for one in data["violations"]),
        )
        return cls(
            drill=data["drill"],
            what=data["what"],
            verdict=verdict,
            stream_limits_ms=data["stream_limits_ms"],
            write_limit_ms=data["write_limit_ms"],
            nb_limit_ms=data["nb_limit_ms"],
            return_limit_ms=data["return_limit_ms"],
            invariants=tuple(Checked(**one) for one in data["invariants"]),
            expected_failure=data["expected_failure"],
            checker=data["checker"],
        )


def judged(record: RunRecord, drill: Drill, verdict: Verdict, *, checker: str = "") -> Judged:
    """Combine a verdict with the rules of its drill."""
    return Judged(
        drill=drill.name,
        what=drill.what,
        verdict=verdict,
        stream_limits_ms={name: stream_limit_ms(drill.expect, name) for name in sorted(verdict.measurements.streams)},
        write_limit_ms=drill.expect.write_outage_ms,
        nb_limit_ms=drill.expect.streams.get(NB),
        return_limit_ms=drill.expect.return_outage_ms,
        invariants=_checked(record, drill, verdict),
        expected_failure=drill.expected_failure,
        checker=checker,
    )


def _checked(record: RunRecord, drill: Drill, verdict: Verdict) -> tuple[Checked, ...]:
    names = drill.expect.invariants
    violated = {violation.invariant for violation in verdict.violations}
    no_evidence = set(unproven(record, names))

    def state(name: str) -> str:
        if name in violated:
            return VIOLATED
        if verdict.outcome is Outcome.INVALID:
            return UNCHECKED
        return UNPROVEN if name in no_evidence else HELD

    whole = (
        ()
        if not inconsistencies(record)
        else (Checked(name="record-whole", what=inconsistencies(record)[0], state=VIOLATED),)
    )
    return (*whole, *(Checked(name=name, what=INVARIANTS[name].what, state=state(name)) for name in names))
