"""Pausing ovn-controller. tests/lab/cluster/gateways/test_gateway_drain.py does so under traffic."""

import asyncio
from pathlib import Path

import pytest
from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.ovn_controller.pause import apply_pauses, paused
from ovenbird.plan.gateway_host.forwarding.decision import Tunnels
from ovenbird.plan.gateway_host.forwarding.gate import Startup
from ovenbird.plan.gateway_host.forwarding.planned_move import Requests
from ovenbird.process import command
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.tasks import first_of


async def test_controller_that_is_not_running_is_neither_paused_nor_resumed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = {"pidfile": tmp_path / "pid", "control": str(tmp_path / "{pid}.ctl"), "log": tmp_path / "log"}
    async with paused(DaemonSpec(name="ovn-controller", argv=("ovn-controller",), **files)) as is_paused:
        assert not is_paused
    assert caplog.records == []


async def test_planned_move_does_not_end_the_pause_of_the_startup_gate(tmp_path, monkeypatch):
    monkeypatch.setenv("OVN_RUNDIR", str(tmp_path))
    files = {
        "pidfile": tmp_path / "pid",
        "control": str(tmp_path / "ovn-controller.{pid}.ctl"),
        "log": tmp_path / "log",
    }
    spec = DaemonSpec(name="ovn-controller", argv=("ovn-controller",), **files)

    async def status():
        return (await daemon.appctl(spec, "debug/status")).strip()

    async def is_running():
        return await status() == "running"

    async def interleave():
        await eventually(is_running, within_s=5)
        startup = Startup(has_links=True, has_flows=True, gateways=frozenset({"g2"}))
        assert forwarding.observe(startup=startup, sessions={"g2": False}).tunnels is Tunnels.CLOSED
        await forwarding.until(lambda decision: decision.tunnels is Tunnels.GATEWAYS_ONLY, 2)
        for request in (7, 0):
            forwarding.observe(requests=Requests(own=request))
            assert [await status() for _ in range(3)] == ["paused"] * 3
        forwarding.observe(sessions={"g2": True})
        await eventually(is_running, within_s=3)

    forwarding = Forwarding()
    async with OvsdbServer(schema=Path("/usr/share/openvswitch/vswitch.ovsschema")) as server:
        await command.run("ovs-vsctl", f"--db={server.unix}", "--no-wait", "init")
        process = await asyncio.create_subprocess_exec("ovn-controller", server.unix, f"--pidfile={spec.pidfile}")
        try:
            await eventually(lambda: list(tmp_path.glob("*.ctl")), within_s=10)
            await daemon.appctl(spec, "debug/pause")  # as an agent that was killed leaves it
            await first_of(apply_pauses(forwarding, spec), interleave())
        finally:
            process.kill()
            await process.wait()
