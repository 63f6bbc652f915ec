import os
import socket
import subprocess
from contextlib import contextmanager
from dataclasses import replace

import pytest
from tests.waiting import eventually

from ovenbird.model.reports.facts import State
from ovenbird.plan.repairs.activity import HUNG_S, LOOP_TEXT, Activity, Liveness, Sample, observe
from ovenbird.plan.repairs.policy import HUNG_AND_BLOCKING, Budget
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.hang_detector import HangDetector, detector_of, reply_of
from ovenbird.process.daemons.repairs import repairs
from ovenbird.process.waiting import async_attempts

ONCE = replace(HUNG_AND_BLOCKING, budget=Budget(delays_s=()))


@contextmanager
def silent_daemon(tmp_path, script):
    """A process that never answers, its control socket, and its detector."""
    pidfile, path = tmp_path / "pid", f"\0{tmp_path.name}"
    argv = ("sh", "-c", script, str(pidfile))
    spec = DaemonSpec(name="silent", argv=argv, pidfile=pidfile, control=path, log=tmp_path / "log", if_hung=ONCE)
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as process, socket.socket(socket.AF_UNIX) as control:
        control.bind(path)
        control.listen()
        pidfile.write_text(f"{process.pid}\n")
        try:
            yield process, control, HangDetector(spec)
        finally:
            process.kill()


async def test_daemon_that_waits_for_a_cpu_is_not_killed(tmp_path):
    with silent_daemon(tmp_path, "while :; do :; done") as (process, _, detector):
        os.sched_setscheduler(process.pid, os.SCHED_IDLE, os.sched_param(0))
        await eventually(lambda: daemon.find(detector.spec), within_s=5)
        async for _ in async_attempts(2 * HUNG_S, 0):
            assert (await detector.check()).state is State.UNKNOWN
        assert process.poll() is None


async def test_daemon_that_sleeps_without_responding_is_killed_until_the_budget_is_spent(tmp_path):
    async def is_hung():
        return "hung" in (await detector.check()).evidence

    with silent_daemon(tmp_path, "read -r line") as (process, _, detector):
        await eventually(is_hung, within_s=5)
        assert process.wait(5) == -9
    with silent_daemon(tmp_path, "read -r line") as (process, _, detector):
        await eventually(is_hung, within_s=5)
        assert "given up" in repairs.withheld(detector.spec)
        assert process.poll() is None


async def test_response_counts_however_late_it_is_read(tmp_path):
    with silent_daemon(tmp_path, "read -r line") as (_, control, detector):
        await eventually(lambda: daemon.find(detector.spec), within_s=5)
        assert (await detector.check()).state is State.UNKNOWN
        with control.accept()[0] as connection:
            connection.send(b"{}")
            assert (await detector.check()).state is State.OK


def test_daemon_that_computes_for_over_a_minute_is_reported_as_such_until_it_responds():
    liveness, texts = Liveness(), []
    for at_s in range(70):
        liveness = observe(liveness, Sample(at_s=at_s, has_responded=at_s == 65, states="R", ticks=at_s))
        texts.append(liveness.text)
    busy = Activity.COMPUTES.value
    assert texts == [busy] * 61 + [LOOP_TEXT] * 4 + [Activity.RESPONDS.value] + [busy] * 4


async def test_queries_do_not_pile_up_in_the_queue_of_a_silent_daemon(tmp_path):
    with silent_daemon(tmp_path, "while :; do :; done") as (_, control, unshared):
        detector = detector_of(unshared.spec)
        await eventually(lambda: daemon.find(detector.spec), within_s=5)
        await detector.check()
        assert [await reply_of(detector.spec, "status", 0.05) for _ in range(3)] == [None] * 3
        control.setblocking(False)
        control.accept()[0].close()
        with pytest.raises(BlockingIOError):
            control.accept()
