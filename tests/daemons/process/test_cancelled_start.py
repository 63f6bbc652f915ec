"""A start that is cancelled leaves no daemon behind that its caller cannot stop yet."""

import asyncio
from pathlib import Path

import pytest
from tests.waiting import eventually

from ovenbird.process.daemons import daemon

pytestmark = pytest.mark.daemons


async def test_cancelled_start_ends_only_when_the_daemon_is_up(tmp_path: Path) -> None:
    file, begun, program = tmp_path / "nb.db", tmp_path / "begun", tmp_path / "ovsdb-server"
    await daemon.run("ovsdb-tool", "create", str(file), "/usr/share/ovn/ovn-nb.ovsschema")
    program.write_text(f'#!/bin/sh\ntouch {begun}; sleep 0.5; exec ovsdb-server "$@"\n')  # as on a busy host
    program.chmod(0o755)
    paths = {"pidfile": tmp_path / "nb.pid", "control": str(tmp_path / "nb.ctl"), "log": tmp_path / "nb.log"}
    spec = daemon.DaemonSpec(name="nb", argv=(str(program), str(file)), **paths)
    starting = asyncio.create_task(daemon.start(spec))
    try:
        await eventually(begun.exists, within_s=5)
        starting.cancel()
        await asyncio.wait((starting,))
        assert starting.cancelled()
        assert await daemon.is_responsive(spec)
        assert "EMER" not in spec.log.read_text()
    finally:
        await daemon.stop(spec)
