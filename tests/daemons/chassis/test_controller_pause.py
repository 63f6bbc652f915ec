"""Pausing an ovn-controller that is not there. tests/lab/cluster/test_gateway_drain.py pauses real ones."""

from pathlib import Path

import pytest

from ovenbird.host.switch.pause import paused
from ovenbird.process.daemons.daemon import DaemonSpec


async def test_controller_that_is_not_running_is_neither_paused_nor_resumed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = {"pidfile": tmp_path / "pid", "control": str(tmp_path / "{pid}.ctl"), "log": tmp_path / "log"}
    async with paused(DaemonSpec(name="ovn-controller", argv=("ovn-controller",), **files)) as is_paused:
        assert not is_paused
    assert caplog.records == []
