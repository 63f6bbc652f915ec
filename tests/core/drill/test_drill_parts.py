"""Small components of a drill: write outcomes, error log lines, NB commits, and saving and loading a record."""

import asyncio
import time
from pathlib import Path

import pytest
from tests.core.drill.invariants_support import event, final_with, run, write
from tests.waiting import eventually

from ovenbird.client.client import Client
from ovenbird.model.errors import Bug, OvenbirdError, Refused, Timeout, Unavailable, UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird_lab.drill.judge.invariants import check
from ovenbird_lab.drill.load.many_routers import SAMPLED, sampled
from ovenbird_lab.drill.load.writer import document, mac_of, number_of, outcome_of
from ovenbird_lab.drill.record.databases import commits
from ovenbird_lab.drill.record.outage import Record
from ovenbird_lab.drill.record.record import EPOCH_CHANGED, Write, load, save
from ovenbird_lab.drill.run import runner
from ovenbird_lab.drill.run.final import nb_writes
from ovenbird_lab.drill.watch.flow_recompute import Sample, burst, describe_bursts
from ovenbird_lab.drill.watch.host_watch import parse_error_line

MS = 1_000_000


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (UserError("bad"), "refused"),
        (Refused("in use"), "refused"),
        (Unavailable("no server available"), "refused"),
        (Timeout("concurrent writes", code="busy"), "refused"),
        (Timeout("too many conflicts", code="conflict"), "refused"),
        (Timeout("no response", code="no_answer"), "unknown"),
        (Timeout("may have been applied", code="outcome_unknown"), "unknown"),
        (Bug("unexpected error"), "unknown"),
    ],
)
def test_write_is_refused_only_if_certainly_not_applied(error: OvenbirdError, outcome: str) -> None:
    assert outcome_of(error) == outcome


def test_client_without_servers_raises_unavailable() -> None:
    with pytest.raises(Unavailable, match="no API server"):
        Client([]).post("/v1/apply", {})


@pytest.mark.parametrize("number", [1, 255, 256, 59_999])
def test_write_number_can_be_recovered_from_nb(number: int) -> None:
    [declared] = parse_documents(document(number), "drill")
    assert declared.name == f"drill-w-{number}"
    assert number_of(mac_of(number)) == number
    row = {"name": declared.name, "addresses": f"{mac_of(number)} 10.214.0.11"}
    foreign = {"name": "vm1", "addresses": ["set", ["0a:00:00:00:00:01 10.0.0.1", "unknown"]]}
    empty = {"name": "vm2", "addresses": ["set", []]}
    tables = {"Logical_Switch_Port": {"a": row, "b": foreign, "c": empty, "d": dict(row)}}
    assert nb_writes(tables) == {declared.name: [number, number]}


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("2026-11-22T09:24:39.123Z|00012|raft|ERR|bad thing", ("ERR", "raft: bad thing")),
        ("2026-11-22T09:24:39.123Z|00012|util(urcu2)|EMER|assertion", ("EMER", "util(urcu2): assertion")),
        ("2026-11-22T09:24:39.123Z|00012|raft|WARN|it said |ERR| there", None),
        ("2026-11-22T09:24:39.123Z|00012|stream_ssl|ERR|Dropped 4 log messages in last 3 seconds", None),
        ("2026-11-22T09:24:39.123Z|00012|stream_ssl|ERR|SSL_accept: other", ("ERR", "stream_ssl: SSL_accept: other")),
        ('{"at": "2026-11-22T09:24:39.123+00:00", "level": "error", "event": "api.bug"}', ("ERR", "api.bug")),
        ('{"at": "2026-11-22T09:24:39.123+00:00", "level": "warning", "event": "nb.unreachable"}', None),
        ("Traceback (most recent call last):", ("ERR", "Traceback (most recent call last):")),
        ("{half a line", None),
        ("", None),
    ],
)
def test_only_err_and_emer_lines_are_errors(line: str, found: tuple[str, str] | None) -> None:
    bad = parse_error_line(line)
    assert (bad and (bad.level, bad.text)) == found
    if bad and "2026" in line:
        assert bad.at_ns == 1795339479123 * MS


def acked(number: int, sent_ms: int, revision: int) -> Write:
    return Write(
        number=number,
        object=f"drill-w-{number}",
        sent_ns=sent_ms * MS,
        answered_ns=sent_ms * MS,
        outcome="acked",
        revision=revision,
    )


def test_write_reaches_nb_with_the_first_revision_that_contains_it() -> None:
    writes = [acked(1, 100, 11), acked(2, 200, 12), acked(3, 300, 13), write(4, "unknown")]
    timeline = [event(at, EPOCH_CHANGED, epoch=1, holder="c1", revision=rev) for at, rev in ((110, 11), (900, 12))]
    stream = commits(writes, timeline)
    assert stream.sent == [(1, 100 * MS), (2, 200 * MS), (3, 300 * MS)]
    assert stream.received == [(1, 110 * MS), (2, 900 * MS)]
    assert stream.lost() == 1


def test_record_is_unchanged_after_save_and_load(tmp_path: Path) -> None:
    stream = Record(name="snat-tcp", interval_ms=5.0, sent=[(1, 2)], received=[(1, 3)], kind="tcp", breaks=[(9, "x")])
    whole = run(event(1, EPOCH_CHANGED, epoch=1), writes=[acked(1, 100, 11)], streams=[stream], announced=["a"])
    save(whole, tmp_path)
    again = load(tmp_path)
    assert again.writes == whole.writes
    assert again.streams == whole.streams
    assert not again.streams[0].survived
    assert tuple(again.timeline) == whole.timeline


def test_dropped_acknowledged_write_is_detected(tmp_path: Path) -> None:
    """Inject a bug: the saved final state lacks one write that the run recorded as acknowledged."""
    good = run(writes=[acked(n, 100 * n, 10 + n) for n in (1, 2, 3)], final=final_with(1, 2, 3))
    save(good, tmp_path)
    names = ["no-lost-write", "no-doubled-write", "no-invented-write"]
    assert check(load(tmp_path), names) == ()
    final = (tmp_path / "final.json").read_text().replace('"drill-w-2"', '"drill-w-x"', 1)
    (tmp_path / "final.json").write_text(final)
    found = {violation.invariant: violation.what for violation in check(load(tmp_path), names)}
    assert "write 2 " in found["no-lost-write"]
    acknowledgements = (tmp_path / "writes.jsonl").read_text().splitlines()
    save(good, tmp_path)
    (tmp_path / "writes.jsonl").write_text("\n".join(acknowledgements[:-1]) + "\n")
    [violation, *_] = check(load(tmp_path), names)
    assert violation.invariant == "no-invented-write", "a write missing from the record appears as never sent"


@pytest.mark.parametrize("count", [1, 8, 50, 100])
def test_sampled_routers_cover_every_gateway(count):
    measured = sampled(count)
    assert len(set(measured)) == min(count, SAMPLED)
    assert set(measured) <= set(range(count))
    for gateways in (2, 3, 4):
        assert {number % gateways for number in measured} == set(range(min(gateways, count)))


def samples(*steps: tuple[float, float, float]) -> list[Sample]:
    """Return samples for steps of (elapsed, CPU time, CPU wait time), all in milliseconds."""
    made = [Sample(0, 0, 0)]
    for ms, computed_ms, waited_ms in steps:
        last = made[-1]
        made.append(
            Sample(
                last.at_ns + round(ms * MS),
                last.computed_ns + round(computed_ms * MS),
                last.waited_ns + round(waited_ms * MS),
            )
        )
    return made


IDLE = (50.0, 1.0, 2.0)


def test_burst_is_the_longest_busy_period_after_the_fault() -> None:
    busy = (50.0, 10.0, 38.0)
    assert burst(samples(IDLE, busy, busy, busy, IDLE), 0) == {"computed_ms": 30.0, "waited_ms": 114.0}
    assert burst(samples(busy, busy, busy, busy, IDLE, IDLE), 150 * MS) == {}, "the burst was before the fault"
    assert burst(samples(IDLE, (50.0, 48.0, 0.0), IDLE, (50.0, 20.0, 25.0), IDLE), 0)["computed_ms"] == 48.0
    assert burst(samples(*[IDLE] * 110, busy, busy, busy), 0) == {}, "too late to be caused by the fault"
    assert burst(samples(IDLE, IDLE), 0) == {} == burst([], 0)


def test_burst_summary_separates_cpu_time_from_cpu_wait() -> None:
    assert describe_bursts({}) == []
    last, alone = describe_bursts(
        {"g2": {"computed_ms": 250.0, "waited_ms": 10.0}, "g3": {"computed_ms": 200.0, "waited_ms": 900.0}}
    )
    assert "2 hosts" in last
    assert "1100 ms (g3: 200 ms" in last
    assert "250 ms at most (g2)" in alone


class StatusApi:
    """A fake API that reports a BFD detection time, or is unavailable if that is None."""

    def __init__(self, detect_ms: float | None) -> None:
        self.detect_ms = detect_ms
        self.requests = 0

    def get(self, _path: str, **_options: object) -> dict[str, object]:
        self.requests += 1
        if self.detect_ms is None:
            raise Unavailable("no server available")
        return {"bfd_detect_ms": self.detect_ms}


@pytest.mark.parametrize("slow_ms", [300.0, 151.0, None])
async def test_drill_waits_until_bfd_has_its_configured_timers(
    monkeypatch: pytest.MonkeyPatch, slow_ms: float | None
) -> None:
    monkeypatch.setattr(runner, "BFD_POLL_S", 0.001)
    api = StatusApi(slow_ms)
    waiting = asyncio.create_task(runner.wait_for_normal_bfd(api, 150.0))
    await eventually(lambda: api.requests >= 3 or waiting.done(), within_s=10)
    assert not waiting.done(), "the wait ended while BFD was slow or its state was unknown"

    api.detect_ms = 150.0
    await asyncio.wait_for(waiting, timeout=10)  # far less than BFD_WAIT_S


async def test_drill_proceeds_after_a_timeout_if_bfd_stays_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "BFD_POLL_S", 0.001)
    monkeypatch.setattr(runner, "BFD_WAIT_S", 0.2)
    started_s = time.monotonic()
    await asyncio.wait_for(runner.wait_for_normal_bfd(StatusApi(600.0), 150.0), timeout=10)
    assert time.monotonic() - started_s >= 0.2
