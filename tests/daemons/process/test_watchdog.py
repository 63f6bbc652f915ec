"""The agent notifies the systemd watchdog for as long as its event loop runs."""

import asyncio
import socket
import time

import pytest

from ovenbird.agent.runtime import run_with_watchdog


async def test_watchdog_is_notified_only_while_the_event_loop_runs(tmp_path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(10)
        environ = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "400000"}

        async def work() -> str:
            for _ in range(3):
                assert await asyncio.to_thread(systemd.recv, 100) == b"WATCHDOG=1"
            systemd.setblocking(False)
            time.sleep(0.5)  # noqa: ASYNC251 - blocks the loop on purpose
            with pytest.raises(BlockingIOError):
                systemd.recv(100)
            return "done"

        assert await run_with_watchdog(work(), environ) == "done"


async def test_work_runs_without_systemd() -> None:
    assert await run_with_watchdog(asyncio.sleep(0, "done"), {}) == "done"
