"""What `test_invariants.py` shares with other tests."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import (
    Event,
    Final,
    Meta,
    RunRecord,
    Window,
    Write,
)

MS = 1_000_000
END_MS = 20_000
CLEAN = {"digest": "d", "servers": ["a", "b", "c"], "cid": "x", "error": ""}
NODES = ("c1", "c2", "c3")


def event(at_ms: int, kind: str, subject: str = "", **data: Any) -> Event:
    return Event(at_ns=at_ms * MS, kind=kind, subject=subject, what="", data=data)


def write(number: int, outcome: str = "acked") -> Write:
    return Write(
        number=number,
        object=f"drill-w-{number}",
        sent_ns=number * 100 * MS,
        answered_ns=number * 100 * MS + MS if outcome == "acked" else None,
        outcome=outcome,
    )


def final_with(*numbers: int, **changes: Any) -> Final:
    """Return a final state that contains exactly these writes."""
    return replace(
        Final(
            objects={f"drill-w-{number}": number for number in numbers},
            nb_objects={f"drill-w-{number}": (number,) for number in numbers},
            members={name: dict.fromkeys(NODES, CLEAN) for name in ("nb", "sb", "ovenbird")},
            realised="done",
            plan_changes=0,
            active={"cr-r": "g1"},
            answers={"172.16.0.1": "g1"},
        ),
        **changes,
    )


def run(
    *timeline: Event,
    writes: Sequence[Write] = (),
    final: Final | None = None,
    streams: Sequence[Record] = (),
    announced: Sequence[str] = (),
) -> RunRecord:
    window = Window(fault="kill", targets=("c1",), injected_ns=5000 * MS, healed_ns=8000 * MS, verified=True)
    meta = Meta(
        drill="test",
        seed=1,
        lab="test",
        baseline=False,
        started_ns=0,
        load_started_ns=1000 * MS,
        ended_ns=END_MS * MS,
        windows=[window],
        announced=announced,
    )
    return RunRecord(meta=meta, timeline=timeline, writes=writes, final=final or final_with(), streams=streams)
