"""A join must not disconnect workloads, and a central host must answer on the network without its database."""

import contextlib
import json
import ssl
from collections.abc import Iterator
from dataclasses import replace
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from tests.interfaces.joining import JoinableCluster, joinable
from tests.waiting import eventually_sync

from ovenbird.model.cluster import JOIN_PORT, KEY_FILES, Database
from ovenbird.model.errors import Refused


@pytest.fixture
def site(tmp_path: Path) -> Iterator[JoinableCluster]:
    with joinable(tmp_path) as running:
        yield running


@pytest.mark.long
def test_running_host_with_workloads_does_not_join_again_without_the_role_compute(site: JoinableCluster) -> None:
    host = site.new_host()
    joined = host.join(site.token(host.name), "compute")
    site.tier.stop_api()  # no agent passes the new host to the API
    site.tier.start_api(cluster=replace(joined, tls=str(site.tier.layout("c1").keys), declared=True))
    network = {"kind": "Network", "name": "blue", "spec": {"cidr": "192.168.1.0/24"}}
    port = {"kind": "Port", "name": "web", "spec": {"network": "blue"}}
    site.api.post("/v1/apply", {"documents": [{"file": "-", "text": json.dumps(each)} for each in (network, port)]})
    site.api.post("/v1/attachments", {"port": "web", "node": host.name})
    host.report()
    token = site.token(host.name)

    with pytest.raises(Refused) as refused:
        host.join(token, "central")
    assert refused.value.code == "cuts_off_workloads"
    assert "ovenbird apply --force" in refused.value.hint
    assert site.roles(host.name) == ["compute"]

    site.transact({"op": "delete", "table": "Node", "where": [["name", "==", host.name]]})  # it no longer reports
    site.token("other")  # the API has seen that once it has seen its own later change
    host.join(token, "central")
    assert site.roles(host.name) == ["central"]


@pytest.mark.long
def test_central_host_that_starts_without_its_database_answers_monitoring(site: JoinableCluster) -> None:
    tier, keys = site.tier, site.tier.layout("c1").keys
    context = ssl.create_default_context(cadata=site.authority.certificate)
    context.load_cert_chain(keys / KEY_FILES[1], keys / KEY_FILES[2])

    def status_of(path: str) -> int:
        with contextlib.closing(HTTPSConnection(site.address, JOIN_PORT, timeout=20, context=context)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    tier.stop_api()
    tier.kill("c1", Database.OVENBIRD)
    tier.start_api(cluster=replace(tier.cluster, tls=str(keys), declared=True))
    eventually_sync(site.is_listening, within_s=20)
    assert status_of("/metrics") == 200
    assert status_of("/v1/authority") == 503, "a joining host must try another central host"

    tier.start("c1", Database.OVENBIRD)
    eventually_sync(lambda: status_of("/v1/authority") == 200, within_s=30)
