"""What `test_judge.py` shares with other tests."""

from ovenbird_lab.drill.judge.expect import Effect, Expect
from ovenbird_lab.drill.record.outage import NS_PER_MS, Record
from ovenbird_lab.drill.record.record import (
    Meta,
    RunRecord,
    Window,
    Write,
)

FAULT_MS, HEAL_MS, BACK_MS, END_MS = 2000, 2000, 8000, 12000
EXPECT = Expect(streams={"snat": 1500.0}, effect=Effect.STREAMS, return_outage_ms=2500.0, invariants=())


def stream(*silences: tuple[int, int], name: str = "snat", kind: str = "icmp") -> Record:
    """Return a stream with a 5 ms interval that delivers nothing within `silences` (milliseconds, exclusive)."""
    times = range(0, END_MS + 5, 5)
    return Record(
        name=name,
        interval_ms=5,
        kind=kind,
        sent=[(i, at * NS_PER_MS) for i, at in enumerate(times)],
        received=[
            (i, at * NS_PER_MS) for i, at in enumerate(times) if not any(start < at < end for start, end in silences)
        ],
    )


def run(
    *streams: Record, back_ms: int | None = BACK_MS, verified: bool = True, writes: tuple[Write, ...] = ()
) -> RunRecord:
    window = Window(
        fault="kill",
        targets=("g1",),
        injected_ns=FAULT_MS * NS_PER_MS,
        healed_ns=HEAL_MS * NS_PER_MS,
        verified=verified,
    )
    return RunRecord(
        meta=Meta(
            drill="t",
            seed=1,
            lab="t",
            baseline=False,
            started_ns=0,
            load_started_ns=0,
            ended_ns=END_MS * NS_PER_MS,
            windows=(window,),
            back_ns=None if back_ms is None else back_ms * NS_PER_MS,
            detect_limit_ms=600,
        ),
        streams=streams,
        writes=writes,
    )
