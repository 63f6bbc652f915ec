"""A daemon that dies right after its start is reported and started again."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.waiting import eventually

from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.supervisor import DaemonSupervisor


async def test_daemon_that_dies_before_it_is_found_is_started_again(tmp_path: Path):
    starts = tmp_path / "starts"
    argv = ("sh", "-c", f"echo >> {starts}")
    spec = DaemonSpec(name="brief", argv=argv, pidfile=tmp_path / "pid", control="", log=tmp_path / "log", is_ovs=False)
    supervisor = DaemonSupervisor(spec)
    task = asyncio.create_task(supervisor.run())
    try:
        await eventually(lambda: starts.exists() and len(starts.read_text()) > 1, within_s=8)
    finally:
        task.cancel()
        await asyncio.wait([task])
    assert "brief is not running after its start" in supervisor.failure
