"""A cluster with declared hosts on loopback, and hosts that join it: the real API and database, without agents."""

import asyncio
import contextlib
import itertools
import json
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from tests.interfaces.central import Central, describe
from tests.waiting import eventually_sync

from ovenbird.api.hosts import join_limits
from ovenbird.api.hosts.join import make_join_app
from ovenbird.api.server import serve_tls
from ovenbird.client.client import Client
from ovenbird.install.join import join_cluster
from ovenbird.install.this_host import ThisHost
from ovenbird.model.cluster import JOIN_PORT, KEY_FILES, Cluster, Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.facts import HostFacts
from ovenbird.pki.ca import CertificateAuthority, new_key, request
from ovenbird.pki.certificate_renewal import create_first_keys, inspect_certificate
from ovenbird.pki.join_client import JoinClient, request_central
from ovenbird.pki.key_files import write_host
from ovenbird.pki.tokens import Token, read_token
from ovenbird.plan.objects.rows import row_uuid


def serves_joins(address: str) -> bool:
    with contextlib.suppress(ConnectionRefusedError), socket.create_connection((address, JOIN_PORT), 10):
        return True
    return False


class JoinableCluster:
    """A cluster with one central host, c1, that serves the join endpoints."""

    def __init__(self, tier: Central, authority: CertificateAuthority) -> None:
        self.tier = tier
        self.authority = authority
        self.address = tier.cluster.hosts[0].address
        self.api = Client([tier.socket()])
        self._numbers = itertools.count(1)

    def is_listening(self) -> bool:
        return serves_joins(self.address)

    def new_host(self, name: str = "") -> NewHost:
        """Return a machine with an empty disk and a unique name and address."""
        number = next(self._numbers)
        return NewHost(self, name or f"h{number}", f"10.0.0.{number}", Layout(self.tier.directory / f"disk{number}"))

    def token(self, host: str, **more: Any) -> Token:
        return read_token(self.api.post("/v1/hosts/invite", {"host": host, **more})["token"])

    def roles(self, host: str) -> list[str] | None:
        hosts = self.api.get("/v1/objects", query={"kind": "Host"})["objects"]
        return next((sorted(one["spec"]["roles"]) for one in hosts if one["name"] == host), None)

    def remove(self, host: str) -> None:
        self.api.post("/v1/hosts/remove", {"host": host, "force": True})

    def post(self, path: str, body: Any, keys: Path | None = None) -> dict[str, Any]:
        """Send a request over the network, with a host's certificate if its keys are given."""
        context = ssl.create_default_context(cadata=self.authority.certificate)
        if keys is not None:
            context.load_cert_chain(keys / KEY_FILES[1], keys / KEY_FILES[2])
        return request_central("blue", [self.address], context, "POST", path, body)

    def transact(self, *operations: dict[str, Any]) -> Any:
        remote = f"unix:{self.tier.layout('c1').database_run(Database.OVENBIRD)}.sock"
        words = ["ovsdb-client", "transact", remote, json.dumps(["Ovenbird", *operations])]
        results = json.loads(subprocess.run(words, capture_output=True, check=True, timeout=20).stdout)
        assert not any("error" in result for result in results), results
        return results

    def put(self, table: str, name: str, /, **row: Any) -> None:
        """Write a row with the UUID that Ovenbird gives it."""
        uuid = row_uuid(table, name)
        where = [["_uuid", "==", ["uuid", uuid]]]
        if not self.transact({"op": "update", "table": table, "where": where, "row": row})[0]["count"]:
            self.transact({"op": "insert", "table": table, "uuid": uuid, "row": row})

    def invited(self) -> set[str]:
        (result,) = self.transact({"op": "select", "table": "Invitation", "where": [], "columns": ["host"]})
        return {row["host"] for row in result["rows"]}


class NewHost:
    """A machine that runs the code of `ovenbird join` on its own directory."""

    def __init__(self, site: JoinableCluster, name: str, address: str, layout: Layout) -> None:
        self.site = site
        self.name = name
        self.address = address
        self.layout = layout

    def join(self, token: Token, *roles: str) -> Cluster:
        client = JoinClient(token)
        client.verify_cluster()
        host = ThisHost(name=self.name, address=self.address, interface="eth0", mtu=1500, uplinks={})
        return join_cluster(client, host, [Role(role) for role in roles], self.layout)

    def report(self, **changes: Any) -> None:
        """Write the heartbeat that its agent would write."""
        facts = HostFacts(certificate=replace(inspect_certificate(self.layout.keys), **changes)).to_text()
        self.site.put("Node", self.name, name=self.name, heartbeat_s=int(time.time()), facts=facts)


def write_keys(directory: Path, authority: CertificateAuthority, host: str, address: str) -> Path:
    key = new_key()
    certificate = authority.sign(request(key, host), host, address)
    write_host(directory, key=key, certificate=certificate, trusted=authority.certificate)
    return directory


async def serve_greeting(address: str, keys: Path) -> None:
    """Serve the join endpoint of the cluster `blue` without a database, which is enough to verify its CA."""
    cluster = Cluster(name="blue", hosts=(), declared=True, tls=str(keys))
    empty = SimpleNamespace(replica=SimpleNamespace(table=lambda _name: {}))
    service: Any = SimpleNamespace(
        cluster=cluster, store=SimpleNamespace(state=SimpleNamespace(cluster="loaded"), synced=False), nb=empty
    )
    await serve_tls(make_join_app(service, lambda *_: asyncio.sleep(0)), address, keys)


def refusal(action: Callable[..., Any], *args: Any) -> str:
    """Return the code of the error that an action must raise."""
    with pytest.raises(OvenbirdError) as caught:
        action(*args)
    return caught.value.code


@contextlib.contextmanager
def joinable(directory: Path, authority: CertificateAuthority | None = None) -> Iterator[JoinableCluster]:
    """Run the site; refusals are not delayed."""
    cluster, authority = describe(1, name="blue"), authority or CertificateAuthority.new("blue")
    with Central(directory, cluster) as tier, pytest.MonkeyPatch.context() as patch:
        patch.setattr(join_limits, "REFUSAL_DELAY_S", 0)
        keys = tier.layout("c1").keys
        create_first_keys("blue", cluster.hosts[0], keys, authority)
        tier.start_api(cluster=replace(cluster, tls=str(keys), declared=True))
        site = JoinableCluster(tier, authority)
        eventually_sync(site.is_listening, within_s=20)
        yield site
