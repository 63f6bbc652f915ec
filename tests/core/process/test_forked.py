"""A child process returns what its function does, takes nothing from its parent, and never outlives its request."""

import asyncio
import os
import signal
import socket
from pathlib import Path

import pytest
from tests.waiting import eventually

from ovenbird.model.errors import Problem, Unavailable, UserError
from ovenbird.plan.admission.address_conflicts import ProbeRequired
from ovenbird.process import forked
from ovenbird.process.background import PLANNING
from ovenbird.process.forked import in_child


async def test_result_is_returned_and_other_changes_are_lost():
    seen = [1]

    def compute():
        seen.append(2)
        return seen, os.getpid(), "x" * 2**20

    copy, pid, text = await in_child(compute)
    assert (copy, seen, len(text)) == ([1, 2], [1], 2**20)
    assert not Path(f"/proc/{pid}").exists()


@pytest.mark.parametrize(
    "error", [UserError("bad", code="mine", problems=[Problem(message="here")]), ProbeRequired(()), KeyError("bug")]
)
async def test_exception_arrives_whole_with_the_place_where_it_was_raised(error):
    def fail():
        raise error

    with pytest.raises(type(error)) as raised:
        await in_child(fail)
    assert "in fail" in vars(raised.value).pop("__notes__")[0]
    assert (raised.value.args, vars(raised.value)) == (error.args, vars(error))


@pytest.mark.parametrize(
    ("compute", "evidence"),
    [
        (lambda: len(bytearray(200 * 2**20)), "memory"),
        (signal.pause, f"-{signal.SIGALRM}"),
        (lambda: signal.raise_signal(signal.SIGKILL), f"-{signal.SIGKILL}"),
    ],
)
async def test_child_that_reaches_a_limit_is_an_error(monkeypatch, compute, evidence):
    monkeypatch.setattr(forked, "MAX_MEMORY_MIB", 100)
    monkeypatch.setattr(forked, "MAX_TIME_S", 2)
    with pytest.raises(Unavailable) as error:
        await in_child(compute)
    assert error.value.code == "too_large"
    assert evidence in error.value.evidence


async def test_child_keeps_no_connection_open_and_ends_with_its_request(tmp_path):
    def wait():
        (tmp_path / str(os.getpid())).touch()
        signal.pause()

    ours, theirs = socket.socketpair()
    with ours, theirs:
        request = asyncio.create_task(in_child(wait))
        (started,) = await eventually(lambda: list(tmp_path.iterdir()), within_s=10)
        ours.close()
        assert theirs.recv(1, socket.MSG_DONTWAIT) == b""
    request.cancel()
    await eventually(lambda: not Path(f"/proc/{started.name}").exists(), within_s=10)


async def test_children_keep_no_small_plan_waiting():
    children = [asyncio.create_task(in_child(signal.pause), eager_start=True) for _ in range(4)]
    await asyncio.sleep(0)
    try:
        assert await asyncio.wait_for(PLANNING.run(int), 10) == 0
    finally:
        for child in children:
            child.cancel()
