"""The traffic probe on the loopback interface of its own network namespace: every type of stream, and interruptions."""

import json
import os
import signal
import statistics
import subprocess
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from tests.waiting import complete_lines, eventually_sync

from ovenbird_lab.drill.load import adaptive_rate, load, probe

pytestmark = pytest.mark.lab

STREAMS = {
    "icmp": ("icmp", "127.0.0.1"),
    "icmp-ipv6": ("icmp", "::1"),
    "udp": ("udp", "127.0.0.1"),
    "tcp": ("tcp", "127.0.0.1"),
    "pull": ("pull", "127.0.0.1"),
}
KINDS = tuple(STREAMS)


class Running:
    """A probe whose streams all target itself."""

    def __init__(self, directory: Path) -> None:
        self.output = directory / "out.jsonl"
        streams = [{"name": name, "kind": kind, "target": target} for name, (kind, target) in STREAMS.items()]
        given = {"interval_ms": 5, "duration_s": 60, "first_sequence": 0, "streams": streams}
        script = directory / "probe.py"
        script.write_text(Path(probe.__file__).read_text())
        inner = f"ip link set lo up; exec {sys.executable} -I {script} '{json.dumps(given)}'"
        with self.output.open("wb") as output:
            command = ["unshare", "-n", "sh", "-c", inner]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, start_new_session=True)

    def lines(self) -> list[dict]:
        return [json.loads(line) for line in complete_lines(self.output)]

    def parts(self, kind: str, what: str) -> list:
        return [pair for line in self.lines() if line.get("name") == kind for pair in line[what]]

    def inside(self, *command: str) -> None:
        net = f"--net=/proc/{self.process.pid}/ns/net"
        subprocess.run(["nsenter", net, *command], check=True, timeout=10, stdout=subprocess.DEVNULL)

    def stop(self) -> int:
        assert self.process.stdin is not None
        self.process.stdin.close()
        return self.process.wait(timeout=10)


@pytest.fixture
def running(tmp_path: Path) -> Iterator[Running]:
    one = Running(tmp_path)
    try:
        yield one
    finally:
        one.process.kill()
        one.process.wait(timeout=10)
        if one.process.stdin is not None:
            one.process.stdin.close()


def flowing(one: Running) -> set[str]:
    return {line["flowing"] for line in one.lines() if "flowing" in line}


def test_every_kind_of_stream_flows_and_loses_nothing(running: Running) -> None:
    eventually_sync(lambda: flowing(running) == set(KINDS), within_s=10)
    eventually_sync(lambda: all(len(running.parts(kind, "received")) > 200 for kind in KINDS), within_s=20)
    assert running.stop() == 0
    for kind in KINDS:
        sent, received = dict(running.parts(kind, "sent")), dict(running.parts(kind, "received"))
        assert len(sent.keys() - received.keys()) <= 2, f"{kind}: only the last packets may still be in flight"
        assert received.keys() <= sent.keys()
        assert all(received[seq] >= sent[seq] for seq in received if kind != "tcp")
        assert running.parts(kind, "breaks") == []


def test_killed_probe_reports_no_request_in_flight_as_lost(running: Running) -> None:
    eventually_sync(lambda: all(running.parts(kind, "received") for kind in KINDS), within_s=10)
    running.process.kill()
    running.process.wait(timeout=10)
    for kind in KINDS:
        assert dict(running.parts(kind, "sent")).keys() == dict(running.parts(kind, "received")).keys(), kind


def test_connection_reset_is_a_break_and_the_probe_reconnects(running: Running) -> None:
    eventually_sync(lambda: flowing(running) == set(KINDS), within_s=10)
    reset = "tcp flags & (fin|syn|rst) == 0 tcp dport 7007 counter reject with tcp reset"
    running.inside(
        "nft", f"add table ip t; add chain ip t c {{ type filter hook input priority 0; }}; add rule ip t c {reset}"
    )
    eventually_sync(lambda: running.parts("tcp", "breaks"), within_s=10)
    running.inside("nft", "delete table ip t")
    at_ns, why = running.parts("tcp", "breaks")[-1]
    assert "reset" in why.lower()
    eventually_sync(lambda: any(at > at_ns for _seq, at in running.parts("tcp", "received")), within_s=10)
    assert running.parts("udp", "breaks") == []


def test_outage_is_not_a_break(running: Running) -> None:
    """A connection that survives an outage sees a gap and then receives all data that was in flight."""
    eventually_sync(lambda: flowing(running) == set(KINDS), within_s=10)
    running.inside("ip", "link", "set", "lo", "down")
    count = len(running.parts("udp", "sent"))
    eventually_sync(lambda: len(running.parts("udp", "sent")) > count + 200, within_s=10)
    running.inside("ip", "link", "set", "lo", "up")
    last = max(seq for seq, _at in running.parts("tcp", "sent"))
    eventually_sync(lambda: max(seq for seq, _at in running.parts("tcp", "received")) > last, within_s=20)
    assert running.stop() == 0
    lost = dict(running.parts("udp", "sent")).keys() - dict(running.parts("udp", "received")).keys()
    assert len(lost) > 100
    assert running.parts("tcp", "breaks") == []


class Flaky:
    """A host on which probes fail to start a number of times, as they do while a workload does not exist."""

    failures = 0

    def node(self, _name: str) -> Flaky:
        return self

    def popen(self, argv, **options) -> subprocess.Popen:
        self.failures -= 1
        isolated = ["unshare", "-n", "sh", "-c", 'ip link set lo up; exec "$@"', "sh", *argv]
        return subprocess.Popen(["false"] if self.failures >= 0 else isolated, **options)


def test_probe_resumes_after_a_long_outage_of_its_host(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "POLL_S", 0.002)
    host = Flaky()
    with load.Load(host, [load.Stream(name="icmp", node="h1", workload="", target="127.0.0.1")]) as running:
        eventually_sync(lambda: running.received("icmp"), within_s=10)
        host.failures = 2**32 // load.GENERATION + 1
        os.killpg(*running.pids().values(), signal.SIGKILL)
        eventually_sync(lambda: running.received("icmp")[-1][0] // load.GENERATION == 1, within_s=30)


@pytest.fixture
def busy() -> Iterator[None]:
    """Keep every CPU busy."""
    endless = [sys.executable, "-c", "while True: pass"]
    spinning = [subprocess.Popen(endless) for _processor in range(os.cpu_count() or 1)]
    yield
    for process in spinning:
        process.kill()
        process.wait()


@pytest.mark.ci
def test_load_slows_down_without_a_restart_while_the_machine_is_saturated(busy: None) -> None:
    stream, said = load.Stream(name="tcp", kind="tcp", node="h1", workload="", target="127.0.0.1"), []
    with load.Load(Flaky(), [stream], interval_ms=adaptive_rate.SLOWEST_MS) as running:
        assert adaptive_rate.ramp_up(running, 10.0, said.append) == ()
        (record,), _writes = running.stop()
    intervals_ms = [(later - earlier) / 1e6 for (_, earlier), (_, later) in pairwise(record.sent)]
    assert [line.split()[-2] for line in said] == ["20", "40"]
    assert statistics.median(intervals_ms) < 30 < statistics.median(intervals_ms[-10:])
    assert (record.interval_ms, list(record.breaks)) == (40, [])


def test_ramp_up_names_a_stream_without_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(adaptive_rate, "FLOW_TIMEOUT_S", 1.0)
    stream = load.Stream(name="silent one", node="h1", workload="", target="192.0.2.1")  # its namespace has no route
    with load.Load(Flaky(), [stream]) as running:
        assert adaptive_rate.ramp_up(running, adaptive_rate.SLOWEST_MS, print) == ("silent one",)
