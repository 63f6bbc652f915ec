"""A request to a host that does not respond must not delay the agent's exit or restart."""

import subprocess
import sys

import pytest

from ovenbird.process.tasks import in_detached_thread

STOPS_DURING_A_REQUEST = """
import asyncio, socket
from ovenbird.process.tasks import in_detached_thread

async def agent():
    own, silent = socket.socketpair()
    await asyncio.wait([asyncio.create_task(in_detached_thread(lambda: (own.recv(1), silent)))], timeout=0.1)

asyncio.run(agent())
"""


def test_process_exits_while_a_request_waits_for_its_response():
    done = subprocess.run([sys.executable, "-c", STOPS_DURING_A_REQUEST], capture_output=True, timeout=30, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


async def test_caller_gets_the_result_or_the_error():
    assert await in_detached_thread(int, "ff", base=16) == 255
    with pytest.raises(ValueError, match="ff"):
        await in_detached_thread(int, "ff")
