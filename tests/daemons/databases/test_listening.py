"""The listener database must exist at all times, because systemd may start the server at any moment."""

import asyncio
from pathlib import Path

import pytest

from ovenbird.central.databases.listening import NAME, Listener, Listening, listening_file
from ovenbird.process.command import run
from ovenbird.process.daemons.daemon import DaemonSpec

pytestmark = pytest.mark.daemons
TARGETS = f'["{NAME}", {{"op": "select", "table": "Remote", "where": [], "columns": ["target"]}}]'


async def test_listener_database_is_replaced_atomically(tmp_path: Path) -> None:
    stem = tmp_path / "db"
    files = {"pidfile": tmp_path / "pid", "control": str(tmp_path / "ctl"), "log": tmp_path / "log"}
    spec = DaemonSpec(name="db", argv=("ovsdb-server",), **files)
    await Listening(spec, stem, [Listener("ptcp:1:127.0.0.1")]).prepare()
    again = asyncio.create_task(Listening(spec, stem, [Listener("ptcp:2:127.0.0.1")]).prepare())
    while not again.done():
        assert "ptcp:" in await run("ovsdb-tool", "query", str(listening_file(stem)), TARGETS)
    await again
    assert "ptcp:2:" in await run("ovsdb-tool", "query", str(listening_file(stem)), TARGETS)
