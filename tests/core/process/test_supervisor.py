"""The supervisor starts a daemon again."""

import asyncio
import time
from pathlib import Path

from tests.waiting import eventually

from ovenbird.process.agent_state import repair_pause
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


async def test_restart_by_the_agent_is_completed_although_a_pause_has_begun(tmp_path: Path, monkeypatch):
    pidfile = tmp_path / "pid"
    script = 'sh -c "for _ in \\$(seq 600); do sleep 0.1; done" "$0" > /dev/null 2>&1 & echo $! > "$0"'
    argv = ("sh", "-c", script, str(pidfile))
    supervisor = DaemonSupervisor(
        DaemonSpec(name="idle", argv=argv, pidfile=pidfile, control="", log=tmp_path / "log", is_ovs=False)
    )
    task = asyncio.create_task(supervisor.run())
    try:
        first = await eventually(lambda: supervisor.running, within_s=8)
        monkeypatch.setattr(repair_pause, "until_s", time.time() + 600)
        await supervisor.stop_daemon()
        await eventually(lambda: supervisor.running not in (None, first), within_s=4)
    finally:
        task.cancel()
        await asyncio.wait([task])
        await supervisor.retire()
