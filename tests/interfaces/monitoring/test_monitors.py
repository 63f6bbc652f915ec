"""A central host's monitoring endpoints: on its socket, through the CLI, and remotely with a certificate or token."""

import asyncio
import contextlib
import json
import random
import socket
import ssl
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path

import pytest
from tests.interfaces.central import Central, central
from tests.interfaces.command import ovenbird
from tests.interfaces.joining import write_keys
from tests.waiting import eventually, eventually_sync

from ovenbird.api.monitoring.monitors import Monitors, monitor_routes
from ovenbird.api.remote_app import make_remote_app
from ovenbird.api.server import load_monitors, serve_tls
from ovenbird.client.client import Client
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import JOIN_PORT, KEY_FILES, Database
from ovenbird.pki.ca import CertificateAuthority

ROUTER = """\
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24}
---
kind: Router
name: r1
spec: {external: {network: public}}
"""


def test_metrics_command_prints_the_metrics_endpoint(tier: Central) -> None:
    done = ovenbird("metrics", server=tier.socket())
    assert (done.status, done.err) == (0, "")
    text = Client([tier.socket()]).get("/metrics")["text"]
    for line in ('ovenbird_database_member_leader{database="nb",host="c1"} 1.0', "ovenbird_problems 0.0"):
        assert line in done.out.splitlines()
        assert line in text.splitlines()
    assert ovenbird("metrics", server=tier.directory / "none.sock").status == 69


@pytest.fixture
async def service(running: Central) -> ControllerService:
    return ControllerService(running.cluster, "c1")


@pytest.fixture
async def monitors(service: ControllerService, running: Central) -> Monitors:
    return await load_monitors(service, running.layout("c1"))


async def test_remote_monitoring_accepts_host_certificates_and_the_token(
    tmp_path: Path, service: ControllerService, monitors: Monitors
) -> None:
    address = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.1"
    authority = CertificateAuthority.new("ours")
    own, other = (write_keys(tmp_path / name, authority, name, address) for name in ("h1", "h2"))
    token = monitors.reporter.layout.monitor_token
    serving = asyncio.create_task(serve_tls(make_remote_app(service, monitor_routes(monitors), token), address, own))

    def ask(shown: str = "", keys: Path | None = None, path: str = "/metrics") -> int:
        context = ssl.create_default_context(cafile=own / KEY_FILES[0])
        if keys is not None:
            context.load_cert_chain(keys / KEY_FILES[1], keys / KEY_FILES[2])
        with contextlib.closing(HTTPSConnection(address, JOIN_PORT, timeout=20, context=context)) as connection:
            connection.request("GET", path, headers={"Authorization": shown} if shown else {})
            return connection.getresponse().status

    async def answers() -> bool:
        with contextlib.suppress(ConnectionRefusedError):
            return bool(await asyncio.to_thread(ask))
        return False

    await eventually(answers, within_s=10)
    assert await asyncio.to_thread(ask, "Bearer ") == 401, "there is no token yet"
    token.parent.mkdir(parents=True, exist_ok=True)
    token.write_text("a-secret\n", encoding="ascii")
    try:
        assert await asyncio.to_thread(ask, "Bearer a-secret") == 200
        assert await asyncio.to_thread(ask, "", other) == 200
        for shown in ("", "Bearer ", "Bearer another", "Basic a-secret", "Bearer a-secret and more"):
            assert await asyncio.to_thread(ask, shown) == 401, shown
        assert await asyncio.to_thread(ask, "Bearer a-secret", None, "/v1/status") == 404, "no other endpoint is served"
        token.write_text("", encoding="ascii")
        assert await asyncio.to_thread(ask, "Bearer ") == 401
    finally:
        token.unlink()
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)


def health(tier: Central, path: str, host: str = "c1") -> tuple[int, str]:
    """Return the status and reason. HEAD must return the same status and no body."""
    found = {}
    for method in ("HEAD", "GET"):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(20)
            connection.connect(str(tier.socket(host)))
            connection.sendall(f"{method} /health/{path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
            answer = HTTPResponse(connection, method=method)
            answer.begin()
            found[method] = (answer.status, answer.read().decode())
            assert connection.recv(10) == b""
    assert found["HEAD"] == (found["GET"][0], "")
    body = json.loads(found["GET"][1])
    if "error" not in body:
        assert body["ok"] is (found["GET"][0] == 200)
    return found["GET"][0], body.get("reason") or body["error"]["message"]


def test_health_endpoints_report_by_status_code(tmp_path: Path) -> None:
    with central(tmp_path, centrals=3) as tier:
        for host in ("c2", "c3"):
            tier.start_api(host)
        assert health(tier, "live") == (200, "the agent on c1 is responding")
        eventually_sync(lambda: health(tier, "ready") == (200, "c1 is connected to all databases"), within_s=20)
        for database in Database:
            results = {host: health(tier, f"{database.short}/leader", host) for host in ("c1", "c2", "c3")}
            assert sorted(status for status, _ in results.values()) == [200, 503, 503], results
            for host, (status, reason) in results.items():
                state = "leader" if status == 200 else "follower"
                assert reason == f"the {database.short} member on {host} is {state}"
        assert health(tier, "northd/active") == (503, "ovn-northd on c1 is not running (no control socket)")
        assert health(tier, "gateway/r1") == (404, "there is no router r1 with a gateway port")
        assert health(tier, "nothing/leader")[0] == 404
        Client([tier.socket()]).post("/v1/apply", {"documents": [{"file": "r1.yaml", "text": ROUTER}]})
        eventually_sync(lambda: health(tier, "gateway/r1")[0] == 503, within_s=10)
        assert health(tier, "gateway/r1")[1].startswith("r1 has no active gateway: no gateway has claimed")
        assert ovenbird("wait", "--for", "leader", server=tier.socket()).status == 0

        for host in ("c2", "c3"):
            tier.kill(host, Database.NB)
        eventually_sync(lambda: health(tier, "nb/leader")[0] == 503, within_s=20)
        eventually_sync(lambda: health(tier, "ready") == (503, "c1 is not connected to nb"), within_s=20)
        assert health(tier, "live")[0] == 200
        late = ovenbird("wait", "--for", "leader", "--timeout", "1", server=tier.socket())
        assert late.status == 75
        assert "nb has no known leader" in late.err


def test_wait_for_healthy_times_out_with_the_last_status(tier: Central) -> None:
    late = ovenbird("wait", "--for", "healthy", "--timeout", "0", "-o", "json", server=tier.socket())
    assert (late.status, late.json["verdict"], late.json["error"]["code"]) == (75, "down", "not_healthy")
    nobody = ovenbird("wait", "--for", "healthy", "--timeout", "0", server=tier.directory / "none.sock")
    assert nobody.status == 69
    wrong = ovenbird("wait", "--for", "healthy", "--revision", "1", server=tier.socket())
    assert (wrong.status, "--revision cannot be used" in wrong.err) == (2, True)


def test_pool_usage_counts_the_gateway_and_ignores_addresses_outside_the_pool(api: Client) -> None:
    text = """
{kind: ExternalNetwork, name: out, spec: {physnet: ext, cidr: 172.16.0.0/24, pool: [172.16.0.10-172.16.0.19]}}
---
{kind: Router, name: inside, spec: {external: {network: out}}}
---
{kind: Router, name: beside, spec: {external: {network: out, address: 172.16.0.5}}}
---
{kind: Network, name: small, spec: {cidr: 10.0.0.0/29, router: inside}}
---
{kind: Port, name: one, spec: {network: small}}
"""
    api.post("/v1/apply", {"documents": [{"text": text}]})
    assert api.get("/v1/objects/ExternalNetwork/out")["pool_usage"] == {"used": 1, "total": 10}
    assert api.get("/v1/objects/Network/small")["pool_usage"] == {"used": 2, "total": 6}
    assert 'ovenbird_addresses_used{network="small"} 2.0' in api.get("/metrics")["text"]
