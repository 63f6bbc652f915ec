import os
import subprocess
from contextlib import contextmanager

from tests.waiting import eventually

from ovenbird.model.reports.facts import State
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.hang_detector import TRIES, HangDetector


@contextmanager
def silent_daemon(tmp_path, script):
    """A process without a control socket, and its detector."""
    pidfile = tmp_path / "pid"
    argv = ("sh", "-c", script, str(pidfile))
    spec = DaemonSpec(name="silent", argv=argv, pidfile=pidfile, control=str(tmp_path / "ctl"), log=tmp_path / "log")
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as process:
        pidfile.write_text(f"{process.pid}\n")
        try:
            yield process, HangDetector(spec)
        finally:
            process.kill()


async def test_daemon_that_waits_for_a_cpu_is_not_killed(tmp_path):
    with silent_daemon(tmp_path, "while :; do :; done") as (process, detector):
        os.sched_setscheduler(process.pid, os.SCHED_IDLE, os.sched_param(0))
        await eventually(lambda: daemon.find(detector.spec), within_s=5)
        for _ in range(3 * TRIES):  # much faster than the clock tick, so its CPU time hardly advances
            assert (await detector.check()).state is State.UNKNOWN
            assert not detector.kill_if_hung()


async def test_daemon_that_sleeps_without_responding_is_killed(tmp_path):
    with silent_daemon(tmp_path, "read -r line") as (process, detector):

        async def is_killed():
            await detector.check()
            return detector.kill_if_hung()

        await eventually(is_killed, within_s=5)
        assert process.wait(5) == -9
