"""A daemon that the agent ends does not come back through its own monitor."""

import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest
from tests.waiting import eventually

from ovenbird.process.daemons import daemon

pytestmark = pytest.mark.daemons


async def test_monitor_ends_with_a_child_that_is_killed_while_it_starts(tmp_path: Path) -> None:
    file = tmp_path / "nb.db"
    await daemon.run("ovsdb-tool", "create", str(file), "/usr/share/ovn/ovn-nb.ovsschema")
    paths = {"pidfile": tmp_path / "nb.pid", "control": str(tmp_path / "nb.ctl"), "log": tmp_path / "nb.log"}
    spec = daemon.DaemonSpec(name="nb", argv=("ovsdb-server", str(file)), **paths)
    first = await daemon.start(spec)
    try:
        file.unlink()
        os.mkfifo(file)  # the next child never finishes reading it
        os.kill(first.pid, signal.SIGSEGV)
        await eventually(lambda: daemon.find(spec) not in (None, first), within_s=20)
        await daemon.kill(spec)
        await eventually(lambda: daemon.process_of(first.parent) is None, within_s=5)
    finally:
        with suppress(ProcessLookupError):
            os.kill(first.parent, signal.SIGKILL)
