"""Pausing ovn-controller. tests/lab/cluster/test_gateway_drain.py does so under traffic."""

import asyncio
from pathlib import Path

import pytest
from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.host.switch.pause import paused, resume_if_paused
from ovenbird.process import command
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec


async def test_controller_that_is_not_running_is_neither_paused_nor_resumed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = {"pidfile": tmp_path / "pid", "control": str(tmp_path / "{pid}.ctl"), "log": tmp_path / "log"}
    async with paused(DaemonSpec(name="ovn-controller", argv=("ovn-controller",), **files)) as is_paused:
        assert not is_paused
    assert caplog.records == []


async def test_pause_lasts_until_its_last_holder_ends_it(tmp_path, monkeypatch):
    monkeypatch.setenv("OVN_RUNDIR", str(tmp_path))
    files = {
        "pidfile": tmp_path / "pid",
        "control": str(tmp_path / "ovn-controller.{pid}.ctl"),
        "log": tmp_path / "log",
    }
    spec = DaemonSpec(name="ovn-controller", argv=("ovn-controller",), **files)

    async def status():
        return (await daemon.appctl(spec, "debug/status")).strip()

    async with OvsdbServer(schema=Path("/usr/share/openvswitch/vswitch.ovsschema")) as server:
        await command.run("ovs-vsctl", f"--db={server.unix}", "--no-wait", "init")
        process = await asyncio.create_subprocess_exec("ovn-controller", server.unix, f"--pidfile={spec.pidfile}")
        try:
            await eventually(lambda: list(tmp_path.glob("*.ctl")), within_s=10)
            assert await status() == "running"
            async with paused(spec):
                await resume_if_paused(spec)
                assert await status() == "paused"
                async with paused(spec):
                    pass
                assert await status() == "paused"
            assert await status() == "running"
            await daemon.appctl(spec, "debug/pause")  # as an agent that was killed leaves it
            await resume_if_paused(spec)
            assert await status() == "running"
        finally:
            process.kill()
            await process.wait()
