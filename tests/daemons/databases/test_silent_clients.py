"""The listeners of real database servers: their inactivity timeout, and restoring closed ones."""

import asyncio
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.ports import free_port

from ovenbird.central.databases.listening import Listener, Listening
from ovenbird.ovsdb import Client
from ovenbird.process.daemons import daemon

pytestmark = [pytest.mark.daemons, pytest.mark.long]
SCHEMA = "/usr/share/ovn/ovn-nb.ovsschema"


@pytest.fixture
async def server(tmp_path: Path) -> Iterator[tuple[daemon.DaemonSpec, int, Path]]:
    port, stem = free_port(), tmp_path / "nb"
    file = str(tmp_path / "nb.db")
    await daemon.run("ovsdb-tool", "create-cluster", file, SCHEMA, f"tcp:127.0.0.1:{free_port()}")
    spec = daemon.DaemonSpec(
        name="nb",
        argv=("ovsdb-server", f"--remote=ptcp:{port}:127.0.0.1", f"--remote=punix:{stem}.sock", file),
        pidfile=Path(f"{stem}.pid"),
        control=f"{stem}.ctl",
        log=Path(f"{stem}.log"),
    )
    await daemon.start(spec)
    try:
        yield spec, port, stem
    finally:
        await daemon.stop(spec)


async def silent_for(connection: socket.socket) -> float:
    """Send nothing, and return the seconds until the server closes the connection."""
    began = time.monotonic()
    while await asyncio.to_thread(connection.recv, 4096):
        pass
    return time.monotonic() - began


async def test_client_is_dropped_after_the_configured_inactivity_and_no_earlier(server) -> None:
    spec, port, stem = server
    clients = Listening(spec, stem, [Listener(f"ptcp:{port}:127.0.0.1")])
    await clients.keep(10_000)
    assert "Listening" not in await daemon.appctl(spec, "ovsdb-server/list-dbs")  # this is the server's default

    async with Client("OVN_Northbound", [f"tcp:127.0.0.1:{port}"]) as other:
        await other.wait_connected(timeout_s=10)
        session = other.session
        # Be change-aware like OVN's daemons. Other clients are disconnected when the server adds a database.
        with socket.create_connection(("127.0.0.1", port), timeout=40) as northd:
            northd.sendall(b'{"method":"set_db_change_aware","params":[true],"id":1}')
            assert northd.recv(4096)
            await clients.keep(16_000)
            assert 15 < await silent_for(northd) < 30
        assert other.connected
        assert other.session is session

    await clients.keep(4_000)  # a value other than the default
    with socket.create_connection(("127.0.0.1", port), timeout=40) as northd:
        assert 3 < await silent_for(northd) < 10


async def test_restarted_agent_resets_the_previous_timeout(server) -> None:
    spec, port, stem = server
    listener = Listener(f"ptcp:{port}:127.0.0.1")
    await Listening(spec, stem, [listener]).keep(60_000)
    await Listening(spec, stem, [listener]).keep(10_000)
    with socket.create_connection(("127.0.0.1", port), timeout=40) as northd:
        assert 9 < await silent_for(northd) < 20


def accepts(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0
