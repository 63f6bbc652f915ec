import socket
import subprocess
from dataclasses import replace

import pytest
import trustme
from tests.ovsdb.servers import OvsdbServer, connection_error
from tests.ovsdb.tls_support import identity
from tests.waiting import eventually

from ovenbird.ovsdb import Client, NotConnected, OvsdbError, Tls, Transaction, probe_server
from ovenbird_lab.drill.watch.host_watch import parse_error_line


@pytest.fixture
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture
async def tls_server(tmp_path, authority):
    async with OvsdbServer(tls=identity(tmp_path / "server", authority, "localhost", "127.0.0.1")) as server:
        yield server


async def why_not(server: OvsdbServer, tls: Tls | None, remote: str | None = None) -> str:
    async with Client(server.database, [remote or server.remote], tls=tls) as client:
        return await connection_error(client)


async def test_mutual_authentication(tls_server, tmp_path, authority):
    mine = identity(tmp_path / "client", authority, "client")
    for tls in (mine, replace(mine, check_hostname=True)):
        async with Client(tls_server.database, [tls_server.remote], tls=tls) as client:
            await client.wait_connected(timeout_s=5)
            txn = Transaction()
            txn.insert("Logical_Switch", {"name": "s"})
            await client.transact(txn)
    assert await probe_server(tls_server.remote, tls=mine, timeout_s=5)


async def test_closed_connections_leave_no_warning_in_the_servers_log(tls_server, tmp_path, authority):
    mine = identity(tmp_path / "client", authority, "client")
    assert await probe_server(tls_server.remote, tls=mine, timeout_s=5)
    async with Client(tls_server.database, [tls_server.remote], tls=mine) as client:
        await client.wait_connected(timeout_s=5)
    async with Client(tls_server.database, [tls_server.remote], tls=mine) as client:
        await client.wait_connected(timeout_s=5)  # by now, the server has seen the others close
        assert [line for line in tls_server.log.read_text().splitlines() if "|WARN|ssl:" in line] == []


async def test_abandoned_handshake_does_not_fail_a_drill(tls_server):
    socket.create_connection((tls_server.host, tls_server.port), timeout=5).close()
    await eventually(lambda: "SSL_accept" in tls_server.log.read_text(), within_s=15)
    assert not list(filter(None, map(parse_error_line, tls_server.log.read_text().splitlines())))


def test_handshake_that_the_server_abandons_does_not_fail_a_drill(tmp_path, authority):
    mine, log = identity(tmp_path / "client", authority, "client"), tmp_path / "client.log"
    options = ["-p", mine.private_key, "-c", mine.certificate, "-C", mine.ca_certificate, f"--log-file={log}"]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(15)
        remote = f"ssl:127.0.0.1:{listener.getsockname()[1]}"
        client = ["ovsdb-client", "--timeout=15", *options, "list-dbs", remote]
        with subprocess.Popen(client), listener.accept()[0] as connection:
            connection.recv(1 << 16)  # an unread Client Hello would cause a reset instead
    assert "SSL_connect" in log.read_text()
    assert not list(filter(None, map(parse_error_line, log.read_text().splitlines())))


async def test_untrusted_certificates_are_rejected_on_either_side(tls_server, tmp_path, authority):
    mine = identity(tmp_path / "client", authority, "client")
    stranger = identity(tmp_path / "stranger", trustme.CA(), "client")
    assert "TLS" in await why_not(tls_server, replace(mine, ca_certificate=stranger.ca_certificate))
    untrusted = replace(stranger, ca_certificate=mine.ca_certificate)
    assert "not tried yet" not in await why_not(tls_server, untrusted)
    with pytest.raises((NotConnected, OvsdbError)):
        await probe_server(tls_server.remote, tls=untrusted, timeout_s=2)


async def test_host_name_is_checked_on_request(tmp_path, authority):
    mine = identity(tmp_path / "client", authority, "client")
    async with OvsdbServer(tls=identity(tmp_path / "server", authority, "elsewhere.example")) as server:
        assert "TLS" in await why_not(server, replace(mine, check_hostname=True))
        async with Client(server.database, [server.remote], tls=mine) as client:
            await client.wait_connected(timeout_s=5)


async def test_missing_files_are_named(tls_server, tmp_path, authority):
    mine = identity(tmp_path / "client", authority, "client")
    assert "private key" in await why_not(tls_server, None)
    reason = await why_not(tls_server, replace(mine, certificate=tmp_path / "gone.pem"))
    assert "no such file" in reason


async def test_rotated_files_are_used_from_the_next_connection_on(tls_server, tmp_path, authority):
    mine = identity(tmp_path / "client", authority, "client")
    async with Client(tls_server.database, [tls_server.remote], tls=mine) as client:
        await client.wait_connected(timeout_s=5)
        fresh = identity(tmp_path / "fresh", authority, "client")
        mine.private_key.write_bytes(fresh.private_key.read_bytes())
        mine.certificate.write_bytes(fresh.certificate.read_bytes())
        await tls_server.kill()
        await tls_server.start()
        await client.wait_connected(timeout_s=10)
        await client.echo(timeout_s=5)
