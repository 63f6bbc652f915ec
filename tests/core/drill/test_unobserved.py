"""A period in which a database was not observed is reported as unknown, not as an outage or as healthy."""

from dataclasses import replace

from tests.core.drill.judge_support import END_MS, EXPECT, FAULT_MS, run, stream

from ovenbird_lab.drill.judge.expect import Effect
from ovenbird_lab.drill.judge.invariants import check, unproven
from ovenbird_lab.drill.judge.judge import Outcome, judge
from ovenbird_lab.drill.record.databases import unobserved_gaps
from ovenbird_lab.drill.record.outage import NS_PER_MS, Gap
from ovenbird_lab.drill.record.record import EPOCH_CHANGED, MEMBER_WATCHED, Event, RunRecord

EXPECTED = replace(EXPECT, effect=Effect.NOWHERE)
AWAY = (3000, 11000)
"""The period, in milliseconds, in which no write was observed in NB."""


def visibility(at_ms: int, node: str, word: str) -> Event:
    data = {"database": "nb", "node": node, "sight": word}
    return Event(at_ns=at_ms * NS_PER_MS, kind=MEMBER_WATCHED, subject=f"nb@{node}", what="", data=data)


def record(*sights: Event) -> RunRecord:
    """Return a run with a period without observed NB writes, and the given visibility events."""
    epoch = Event(
        at_ns=1, kind=EPOCH_CHANGED, subject="", what="", data={"epoch": 1, "holder": "c1", "revision": 1, "member": ""}
    )
    first = [visibility(0, node, "seen") for node in ("c1", "c2", "c3")]
    silent = run(stream(), stream(AWAY, name="nb", kind="nb"))
    return replace(silent, timeline=[epoch, *first, *sights])


def lost(*words: str, back_ms: int = 10_900) -> list[Event]:
    nodes = [f"c{number}" for number in range(1, len(words) + 1)]
    return [visibility(3050, node, word) for node, word in zip(nodes, words, strict=True)] + [
        visibility(back_ms, "c1", "seen")
    ]


def spans(found: list[Gap]) -> list[tuple[float, float]]:
    return [(gap.start_ns / NS_PER_MS, gap.end_ns / NS_PER_MS) for gap in found]


def test_database_is_unobserved_if_no_member_is_visible_and_a_majority_may_be_up() -> None:
    assert spans(unobserved_gaps(record(*lost("unknown", "unknown", "unknown")), "nb")) == [(3050, 10_900)]
    assert spans(unobserved_gaps(record(*lost("unknown", "off", "unknown")), "nb")) == [(3050, 10_900)]
    assert unobserved_gaps(record(*lost("off", "off", "unknown")), "nb") == [], "nothing can be written without quorum"
    assert unobserved_gaps(record(*lost("unknown", "unknown")), "nb") == [], "the third member stayed visible"
    never_back = lost("unknown", "unknown", "unknown")[:-1]
    assert spans(unobserved_gaps(record(*never_back), "nb")) == [(3050, END_MS)]
    assert unobserved_gaps(run(stream()), "nb") == [], "records of earlier versions have no visibility events"


def test_unobserved_outage_is_reported_as_unknown_in_a_passing_run() -> None:
    verdict = judge(record(*lost("unknown", "unknown", "unknown")), EXPECTED)
    assert verdict.outcome is Outcome.PASS
    assert verdict.measurements.nb_outage_ms is None
    assert "nb" not in verdict.measurements.calls
    assert verdict.reasons == ("the NB write outage is unknown: NB could not be observed for 7.8 of 8.0 s",)


def test_observed_outage_is_measured() -> None:
    for words in (("off", "off", "off"), ("unknown", "unknown")):
        verdict = judge(record(*lost(*words)), EXPECTED)
        assert (verdict.measurements.nb_outage_ms, verdict.reasons) == (8000, ())


def test_unobserved_outage_that_may_exceed_its_limit_invalidates_the_run() -> None:
    unseen = record(*lost("unknown", "unknown", "unknown"))
    strict = replace(EXPECTED, return_outage_ms=None, streams={**EXPECT.streams, "nb": 5000.0})
    assert judge(unseen, strict).outcome is Outcome.INVALID
    assert judge(record(), strict).outcome is Outcome.FAIL
    patient = replace(EXPECTED, return_outage_ms=None, streams={**EXPECT.streams, "nb": 9000.0})
    assert judge(unseen, patient).outcome is Outcome.PASS, "the gap is shorter than the limit"


def test_mostly_unobserved_invariant_is_unproven() -> None:
    names = ("one-controller",)
    assert unproven(record(), names) == ()
    unseen = record(*lost("unknown", "unknown", "unknown"))
    assert check(unseen, names) == ()
    assert unproven(unseen, names) == names
    assert judge(unseen, replace(EXPECTED, invariants=names)).outcome is Outcome.INVALID
    short = record(*lost("unknown", "unknown", "unknown", back_ms=FAULT_MS + 3000))
    assert unproven(short, names) == ()
