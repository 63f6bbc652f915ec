"""Pausing ovn-controller. tests/lab/cluster/gateways/test_gateway_drain.py does so under traffic."""

import asyncio
import os
import signal
from pathlib import Path

import pytest
from tests.ovsdb.servers import OvsdbServer
from tests.waiting import eventually

from ovenbird.host.chassis.forwarding import Forwarding
from ovenbird.host.chassis.ovn_controller import pause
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


@pytest.fixture
async def spec(tmp_path, monkeypatch):
    """Run an ovn-controller that has no SB."""
    monkeypatch.setenv("OVN_RUNDIR", str(tmp_path))
    pidfile, control = tmp_path / "pid", str(tmp_path / "ovn-controller.{pid}.ctl")
    async with OvsdbServer(schema=Path("/usr/share/openvswitch/vswitch.ovsschema")) as server:
        await command.run("ovs-vsctl", f"--db={server.unix}", "--no-wait", "init")
        process = await asyncio.create_subprocess_exec("ovn-controller", server.unix, f"--pidfile={pidfile}")
        try:
            await eventually(lambda: list(tmp_path.glob("*.ctl")), within_s=10)
            yield DaemonSpec(
                name="ovn-controller", argv=("ovn-controller",), pidfile=pidfile, control=control, log=tmp_path / "log"
            )
        finally:
            process.kill()
            await process.wait()


async def has_status(spec, wanted):
    return (await daemon.appctl(spec, "debug/status")).strip() == wanted


async def test_controller_that_responds_late_counts_as_paused_because_it_then_is(spec, monkeypatch):
    monkeypatch.setattr(pause, "PAUSE_TIMEOUT_S", 0.1)
    await eventually(lambda: has_status(spec, "running"), within_s=5)
    pid = daemon.find(spec).pid
    os.kill(pid, signal.SIGSTOP)
    async with paused(spec) as is_paused:
        os.kill(pid, signal.SIGCONT)
        assert is_paused
        assert await has_status(spec, "paused")
    assert await has_status(spec, "running")


async def test_planned_move_does_not_end_the_pause_of_the_startup_gate(spec):
    async def interleave():
        await eventually(lambda: has_status(spec, "running"), within_s=5)
        startup = Startup(has_links=True, has_flows=True, gateways=frozenset({"g2"}))
        assert forwarding.observe(startup=startup, sessions={"g2": False}).tunnels is Tunnels.CLOSED
        await forwarding.until(lambda decision: decision.tunnels is Tunnels.GATEWAYS_ONLY, 2)
        for request in (7, 0):
            forwarding.observe(requests=Requests(own=request))
            assert [await has_status(spec, "paused") for _ in range(3)] == [True] * 3
        forwarding.observe(sessions={"g2": True})
        await eventually(lambda: has_status(spec, "running"), within_s=3)

    forwarding = Forwarding()
    await daemon.appctl(spec, "debug/pause")  # as an agent that was killed leaves it
    await first_of(apply_pauses(forwarding, spec), interleave())
