"""Handling of a database file that is deleted while its server runs, or that is corrupt."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.waiting import eventually

from ovenbird.central.databases.server import rewrite_missing_file
from ovenbird.central.raft.file_watch import FileWatch
from ovenbird.central.raft.member import SCHEMAS
from ovenbird.model.cluster import Database, Host, Role
from ovenbird.model.reports.facts import MEMBER, MemberReport
from ovenbird.plan.raft import running
from ovenbird.plan.raft.peer_reports import Reports
from ovenbird.process.command import run
from ovenbird.process.daemons import daemon
from ovenbird.process.daemons.daemon import DaemonSpec
from ovenbird.process.daemons.supervisor import DaemonSupervisor

pytestmark = pytest.mark.daemons
HOST = Host(name="c1", address="127.0.0.1", roles=frozenset({Role.CENTRAL}))


async def reports(**leaders: bool) -> Reports:
    return {
        host: MemberReport(status=MEMBER, role="leader" if leads else "follower") for host, leads in leaders.items()
    }


class Abandoned(Exception):
    """The member would rejoin."""


async def watch(file: Path, kept: DaemonSupervisor, peer_reports) -> None:
    memory = running.Memory()

    async def decide(seen: running.File) -> None:
        nonlocal memory
        actions, memory = running.decide_member(seen, memory, time.monotonic())
        if running.Action.REWRITE_FILE in actions:
            await rewrite_missing_file(kept.spec, Database.NB, file)
        if running.Action.REJOIN in actions:
            raise Abandoned

    await FileWatch(HOST, file, kept, peer_reports).run(decide)


@pytest.fixture
async def kept(tmp_path: Path) -> AsyncIterator[DaemonSupervisor]:
    """The supervisor of a single-member cluster's server."""
    file = tmp_path / "nb.db"
    await run("ovsdb-tool", "create-cluster", str(file), str(SCHEMAS[Database.NB]), "tcp:127.9.9.1:26643")
    spec = DaemonSpec(
        name="nb",
        argv=("ovsdb-server", f"--remote=punix:{tmp_path}/nb.sock", str(file)),
        pidfile=tmp_path / "nb.pid",
        control=str(tmp_path / "nb.ctl"),
        log=tmp_path / "nb.log",
    )
    keeper = DaemonSupervisor(spec)
    keeping = asyncio.create_task(keeper.run())
    await asyncio.wait_for(keeper.up.wait(), 10)
    yield keeper
    keeping.cancel()
    await asyncio.gather(keeping, return_exceptions=True)
    with contextlib.suppress(Exception):
        await daemon.stop(spec)


async def test_deleted_file_is_rewritten_with_all_data(kept: DaemonSupervisor, tmp_path: Path) -> None:
    file = tmp_path / "nb.db"
    sid = await run("ovsdb-tool", "db-sid", str(file))
    watching = asyncio.create_task(watch(file, kept, lambda: reports(c1=True)))
    await run("ovn-nbctl", f"--db=unix:{tmp_path}/nb.sock", "ls-add", "kept")
    file.unlink()
    await eventually(file.exists, within_s=20)
    watching.cancel()
    await daemon.kill(kept.spec)
    await eventually(lambda: not kept.up.is_set(), within_s=10)
    await asyncio.wait_for(kept.up.wait(), 10)
    assert "(kept)" in await run("ovn-nbctl", f"--db=unix:{tmp_path}/nb.sock", "ls-list")
    assert await run("ovsdb-tool", "db-sid", str(file)) == sid


@pytest.mark.long
async def test_damaged_file_is_abandoned_only_if_another_host_is_the_leader(
    kept: DaemonSupervisor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(running, "DAMAGED_S", 3.0)
    file = tmp_path / "nb.db"
    leaders = {"c1": True, "c2": False}
    watching = asyncio.create_task(watch(file, kept, lambda: reports(**leaders)))
    whole = bytearray(file.read_bytes())
    whole[len(whole) // 2] ^= 1
    file.write_bytes(whole)
    await daemon.kill(kept.spec)
    await eventually(lambda: "SHA-# hash" in kept.failure, within_s=10)
    damaged = file.read_bytes()  # the server may have appended to it before it exited
    done, _ = await asyncio.wait([watching], timeout=6)
    assert not done, "no other member has this data"
    leaders["c2"] = True
    with pytest.raises(Abandoned):
        await asyncio.wait_for(watching, 20)
    assert file.read_bytes() == damaged
