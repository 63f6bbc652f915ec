"""One ovn-trace serves all traces until SB changes."""

import asyncio
from pathlib import Path

import pytest
from tests.controller_bench import CLUSTER
from tests.daemons.ovn_central import OvnCentral
from tests.waiting import eventually

from ovenbird.api.diagnosis import trace_daemon
from ovenbird.api.diagnosis.trace_daemon import OvnTrace
from ovenbird.model.errors import Unavailable
from ovenbird.process.daemons.daemon import process_of

pytestmark = pytest.mark.daemons

PACKET = 'inport == "a" && eth.src == 02:00:00:00:00:01 && eth.dst == 02:00:00:00:00:02 && ip4 && ip.ttl == 9 && tcp'


class Traced:
    def __init__(self, ovn: OvnCentral, folder: Path) -> None:
        self.ovn, self.folder, self.tool = ovn, folder, OvnTrace("c1", folder)
        self.remote = f"unix:{folder}/sb.sock"

    def change(self, command: str) -> None:
        self.ovn.nbctl("--wait=sb", *command.split())

    async def arrives(self) -> bool:
        return 'output to "b"' in await self.tool.run(CLUSTER, self.remote, (), PACKET)

    def pids(self) -> list[int]:
        return [int(file.read_text()) for file in self.folder.glob("trace-*/pid")]


@pytest.fixture
async def traced(tmp_path: Path):
    async with OvnCentral(tmp_path) as ovn:
        found = Traced(ovn, tmp_path)
        found.change("ls-add s -- lsp-add s a -- lsp-add s b -- lsp-set-addresses b 02:00:00:00:00:02")
        found.change("acl-add s to-lport 2 ip4&&ct.new allow-related -- acl-add s to-lport 1 ip4 drop")
        yield found


async def test_daemon_is_reused_until_sb_changes(traced: Traced) -> None:
    assert await traced.arrives()
    (first,) = traced.pids()
    assert all(await asyncio.gather(*(traced.arrives() for _ in range(5))))
    traced.change("sync")  # it changes only SB_Global
    assert await traced.arrives()
    assert traced.pids() == [first]
    traced.change("acl-add s to-lport 3 tcp drop")
    await eventually(lambda: process_of(first) is None and not traced.pids(), within_s=10)
    assert not await traced.arrives()


async def test_connections_stay_new_however_many_packets_are_traced(traced: Traced, monkeypatch) -> None:
    monkeypatch.setattr(trace_daemon, "NEW", trace_daemon.NEW[:5])
    outputs = [await traced.tool.run(CLUSTER, traced.remote, (), PACKET) for _ in range(6)]
    assert "ct_state=new" in outputs[0]
    assert outputs == [outputs[0]] * 6


async def test_daemon_ends_when_its_time_is_up(traced: Traced, monkeypatch) -> None:
    monkeypatch.setattr(trace_daemon, "KEPT_S", 0)
    assert await traced.arrives()
    await eventually(lambda: not list(traced.folder.glob("trace-*")), within_s=10)


async def test_unreachable_member_is_reported(traced: Traced) -> None:
    with pytest.raises(Unavailable, match="ovn-trace failed"):
        await traced.tool.run(CLUSTER, f"unix:{traced.folder}/none", (), PACKET)
    assert await traced.arrives()
