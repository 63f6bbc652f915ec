"""CPU steal time, as the kernel reports it."""

from ovenbird.process.system.cpu_time import parse_steal_ms, steal_delta_ms, stolen_ms
from ovenbird_lab.drill.record.record import CPU_STEAL
from ovenbird_lab.drill.watch.machine import steal_events

BEFORE = """\
cpu  739919 3461 420531 1268306 20770 0 72987 5388 0 0
cpu0 369919 1461 210531 634306 10770 0 36987 2688 0 0
cpu1 370000 2000 210000 634000 10000 0 36000 2700 0 0
intr 123 0 8
"""


def test_steal_time_between_two_readings() -> None:
    before = parse_steal_ms(BEFORE)
    assert before == {"cpu0": 26_880.0, "cpu1": 27_000.0}
    now = parse_steal_ms(BEFORE.replace(" 2688 ", " 2689 ").replace(" 2700 ", " 2707 "))
    assert steal_delta_ms(before, now) == {"cpu0": 10.0, "cpu1": 70.0}
    assert steal_delta_ms({}, now) == {}, "a CPU that was added later has no steal time"


def test_truncated_line_and_missing_column_are_ignored() -> None:
    assert parse_steal_ms(BEFORE[: BEFORE.index(" 2700 ") + 3]) == {"cpu0": 26_880.0}
    assert parse_steal_ms("cpu  1 2 3 4\ncpu0 1 2 3 4\n") == {}


def test_this_machine_reports_steal_time_per_cpu() -> None:
    steal = stolen_ms()
    assert "cpu0" in steal
    assert "cpu" not in steal


def test_small_steal_time_is_not_an_event() -> None:
    [theft] = steal_events({"cpu0": 10.0, "cpu1": 70.0}, before_ns=1_000_000, at_ns=56_000_000)
    assert (theft.at_ns, theft.kind, theft.subject) == (56_000_000, CPU_STEAL, "cpu1")
    assert theft.data == {"ms": 70.0, "between_ms": 55.0}
