"""Which threads get real-time scheduling, as the kernel reports it."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from ovenbird.host.switch import daemons
from ovenbird.model.layout import Layout
from ovenbird.plan.chassis.switch import Datapath
from ovenbird.process.daemons import cpu_priority

NAMED = """
import os, sys, threading
from pathlib import Path

def stay(name):
    Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_text(name)
    os.write(1, f"{name} {threading.get_native_id()}\\n".encode())
    ended.wait()

ended = threading.Event()
for name in sys.argv[1:]:
    threading.Thread(target=stay, args=(name,), daemon=True).start()
sys.stdin.read()
"""


@contextmanager
def process(*names: str) -> Iterator[tuple[int, dict[str, int]]]:
    """Yield the PID of a process with threads of these names, and each thread's ID."""
    argv = [sys.executable, "-c", NAMED, *names]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        yield running.pid, {name: int(tid) for name, tid in (running.stdout.readline().split() for _ in names)}
        running.communicate()


@pytest.fixture
def on_one_cpu() -> Iterator[None]:
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(before)})
    yield
    os.sched_setaffinity(0, before)


def test_only_bfd_and_userspace_forwarding_threads_are_real_time():
    wanted = {datapath: daemons.vswitchd(Layout(), datapath).realtime_threads for datapath in Datapath}
    with process("monitor7", "handler3", "revalidator12", "pmd-c01") as (pid, threads):
        assert cpu_priority.set_realtime(pid, wanted[Datapath.SYSTEM])
        assert {name for name, tid in threads.items() if os.sched_getscheduler(tid) != os.SCHED_OTHER} == {"monitor7"}
        assert os.sched_getscheduler(threads["monitor7"]) == os.SCHED_RR | os.SCHED_RESET_ON_FORK
        assert os.sched_getscheduler(pid) == os.SCHED_OTHER
    with process("ovs-vswitchd", "monitor7", "handler3") as (pid, threads):
        assert cpu_priority.set_realtime(pid, wanted[Datapath.NETDEV])
        hastened = {name for name, tid in threads.items() if os.sched_getscheduler(tid) != os.SCHED_OTHER}
        assert hastened == {"ovs-vswitchd", "monitor7"}


def test_no_real_time_threads_on_a_single_cpu(on_one_cpu: None):
    with process("monitor7") as (pid, threads):
        assert not cpu_priority.set_realtime(pid, frozenset({"monitor"}))
        assert os.sched_getscheduler(threads["monitor7"]) == os.SCHED_OTHER


def test_scheduling_policy_set_by_an_operator_is_kept():
    with process("monitor7") as (pid, threads):
        os.sched_setscheduler(threads["monitor7"], os.SCHED_BATCH, os.sched_param(0))
        assert cpu_priority.set_realtime(pid, frozenset({"monitor"}))
        assert os.sched_getscheduler(threads["monitor7"]) == os.SCHED_BATCH
