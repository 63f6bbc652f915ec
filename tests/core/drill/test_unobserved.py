"""What nobody saw during a run is not known, and its verdict says so instead of calling it an outage, or well."""

from __future__ import annotations

from dataclasses import replace

from tests.core.drill.test_judge import END_MS, EXPECT, FAULT_MS, run, stream

from ovenbird_lab.drill.judge.expect import Effect
from ovenbird_lab.drill.judge.invariants import check, unproven
from ovenbird_lab.drill.judge.judge import Outcome, judge
from ovenbird_lab.drill.record.outage import NS_PER_MS, Gap
from ovenbird_lab.drill.record.record import EPOCH_CHANGED, MEMBER_WATCHED, Event, RunRecord
from ovenbird_lab.drill.record.unobserved import unobserved_gaps

EXPECTED = replace(EXPECT, effect=Effect.NOWHERE)
AWAY = (3000, 11000)
"""Milliseconds in which no write was seen in NB."""


def sight(at_ms: int, node: str, word: str) -> Event:
    data = {"database": "nb", "node": node, "sight": word}
    return Event(at_ns=at_ms * NS_PER_MS, kind=MEMBER_WATCHED, subject=f"nb@{node}", what="", data=data)


def record(*sights: Event) -> RunRecord:
    """A run in which NB showed nothing for a while, as its observers saw it."""
    epoch = Event(
        at_ns=1, kind=EPOCH_CHANGED, subject="", what="", data={"epoch": 1, "holder": "c1", "revision": 1, "member": ""}
    )
    first = [sight(0, node, "seen") for node in ("c1", "c2", "c3")]
    silent = run(stream(), stream(AWAY, name="nb", kind="nb"))
    return replace(silent, timeline=[epoch, *first, *sights])


def lost(*words: str, back_ms: int = 10_900) -> list[Event]:
    nodes = [f"c{number}" for number in range(1, len(words) + 1)]
    return [sight(3050, node, word) for node, word in zip(nodes, words, strict=True)] + [sight(back_ms, "c1", "seen")]


def spans(found: list[Gap]) -> list[tuple[float, float]]:
    return [(gap.start_ns / NS_PER_MS, gap.end_ns / NS_PER_MS) for gap in found]


def test_a_database_is_hidden_while_nobody_sees_it_and_most_members_may_work() -> None:
    assert spans(unobserved_gaps(record(*lost("unknown", "unknown", "unknown")), "nb")) == [(3050, 10_900)]
    assert spans(unobserved_gaps(record(*lost("unknown", "off", "unknown")), "nb")) == [(3050, 10_900)]
    assert unobserved_gaps(record(*lost("off", "off", "unknown")), "nb") == [], "without a quorum nothing is written"
    assert unobserved_gaps(record(*lost("unknown", "unknown")), "nb") == [], "the third one saw it all"
    never_back = lost("unknown", "unknown", "unknown")[:-1]
    assert spans(unobserved_gaps(record(*never_back), "nb")) == [(3050, END_MS)]
    assert unobserved_gaps(run(stream()), "nb") == [], "a record of an earlier version does not tell"


def test_an_outage_that_nobody_saw_is_not_known_and_a_pass_says_so() -> None:
    verdict = judge(record(*lost("unknown", "unknown", "unknown")), EXPECTED)
    assert verdict.outcome is Outcome.PASS
    assert verdict.measurements.nb_outage_ms is None
    assert "nb" not in verdict.measurements.calls
    assert verdict.reasons == ("how long NB took no writes is not known: nobody saw it for 7.8 of 8.0 s",)


def test_an_outage_that_was_seen_is_told() -> None:
    for words in (("off", "off", "off"), ("unknown", "unknown")):
        verdict = judge(record(*lost(*words)), EXPECTED)
        assert (verdict.measurements.nb_outage_ms, verdict.reasons) == (8000, ())


def test_a_limit_that_nobody_can_have_seen_kept_proves_nothing() -> None:
    unseen = record(*lost("unknown", "unknown", "unknown"))
    strict = replace(EXPECTED, return_outage_ms=None, streams={**EXPECT.streams, "nb": 5000.0})
    assert judge(unseen, strict).outcome is Outcome.INVALID
    assert judge(record(), strict).outcome is Outcome.FAIL
    patient = replace(EXPECTED, return_outage_ms=None, streams={**EXPECT.streams, "nb": 9000.0})
    assert judge(unseen, patient).outcome is Outcome.PASS, "it cannot have been longer than that"


def test_an_invariant_that_was_hardly_watched_is_not_called_held() -> None:
    names = ("one-controller",)
    assert unproven(record(), names) == ()
    unseen = record(*lost("unknown", "unknown", "unknown"))
    assert check(unseen, names) == ()
    assert unproven(unseen, names) == names
    assert judge(unseen, replace(EXPECTED, invariants=names)).outcome is Outcome.INVALID
    short = record(*lost("unknown", "unknown", "unknown", back_ms=FAULT_MS + 3000))
    assert unproven(short, names) == ()
