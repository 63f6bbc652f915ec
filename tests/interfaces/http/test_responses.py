"""Every endpoint has a response schema, and its real responses match it."""

import contextlib
import ssl
import subprocess
from collections.abc import Iterator
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
from starlette.responses import Response
from tests.api_contract import IN_LAB, checking_responses, document, endpoints
from tests.interfaces.access.hosts_support import certificate_request, join_request, send
from tests.interfaces.hosts.removal_support import ask_to_leave
from tests.interfaces.http.api_support import ask, files
from tests.interfaces.joining import JoinableCluster, joinable, write_keys
from tests.waiting import eventually_sync
from tools import api_reference

from ovenbird.api.http.boundary import JsonResponse
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.http.replies import Empty
from ovenbird.client.client import Client
from ovenbird.model.cluster import JOIN_PORT, Database
from ovenbird.model.records.losses import Loss
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.tokens import read_login

DECLARED = """
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, pool: [172.16.0.100-172.16.0.199]}}
---
{kind: Router, name: r1, spec: {external: {network: public}}}
---
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, cidr6: "fd00:1::/64", router: r1}}
---
{kind: SecurityGroup, name: web, spec: {in: [{protocol: tcp, ports: [80]}]}}
---
{kind: Port, name: vm1, spec: {network: blue, security_groups: [web]}}
---
{kind: Port, name: vip, spec: {network: blue, holders: [vm1]}}
---
{kind: FloatingIP, name: web, spec: {network: public, port: vm1}}
"""
FREE_FORM = {
    "NorthboundRow.columns",
    "OperationInfo.arguments",
    "OperationInfo.result",
}
"""Objects in responses whose keys depend on the table or the operation."""
ELSEWHERE = {
    "POST /v1/certificates/own-authority",  # tests/lab/access/test_certificates.py
    "POST /v1/certificates/rotate-authority",  # the same code builds its response
    "POST /v1/inspections",  # tests/lab/cluster/workloads/test_inspection.py; the response is empty
    "POST /v1/ipsec/enable",  # tests/kernel/ipsec; the same code builds the response of `disable`
    "POST /v1/logs",  # tests/interfaces/operations/test_host_requests.py; the response is empty
    "POST /v1/witness",  # it succeeds only on whole machines, so mypy checks the handler's return type instead
}


def json_schemas() -> Iterator[tuple[str, Any]]:
    for endpoint, operation in endpoints().items():
        if schema := operation["responses"]["200"].get("content", {}).get("application/json"):
            yield endpoint, schema["schema"]


def test_every_endpoint_is_described() -> None:
    assert not [name for name, each in endpoints().items() if not each["description"]]
    assert not [name for name in document()["components"]["schemas"] if not name.isalnum()], "two models share a name"


def test_the_reference_is_up_to_date() -> None:
    assert api_reference.PAGE.read_text() == api_reference.page(), "run scripts/reference-api"


@pytest.mark.parametrize(
    "returned", [Any, dict[str, Any], Response, JsonResponse, JsonResponse[Any], Empty | Any, None]
)
def test_a_handler_must_declare_its_reply(returned: Any) -> None:
    async def handler(request): ...

    handler.__annotations__ = {} if returned is None else {"return": returned}
    with pytest.raises(TypeError, match="handler must be annotated with its reply"):
        Call("/v1/new", handler, Permission.READ, timeout_s=1)


def test_every_object_in_a_response_has_named_fields() -> None:
    schemas, bare, seen = document()["components"]["schemas"], set(), {"ManifestSchema", "OpenApiDocument"}

    def visit(where: str, schema: Any) -> None:
        if not isinstance(schema, dict):
            return
        if (name := schema.get("$ref", "").rpartition("/")[2]) and name not in seen:
            seen.add(name)
            for key, each in schemas[name].get("properties", {}).items():
                visit(f"{name}.{key}", each)
        if schema.get("additionalProperties") is True:
            bare.add(where)
        for each in (schema.get("items"), schema.get("additionalProperties"), *schema.get("anyOf", ())):
            visit(where, each)

    for endpoint, schema in json_schemas():
        visit(endpoint, schema)
    assert bare == FREE_FORM


def use_hosts(site: JoinableCluster) -> None:
    api = site.api
    host = site.new_host("old")
    request = join_request(host, site.token("old"), "compute")
    site.post("/v1/peers", {key: request[key] for key in ("host", "secret")})
    site.post("/v1/join", request)
    site.post("/v1/certificate", certificate_request(host, site.token("old")))
    site.post("/v1/membership", {"host": "old"})
    api.post("/v1/hosts/remove", {"host": "old", "dry_run": True, "force": True})
    site.remove("old")
    site.post("/v1/membership", {"host": "old"})
    central = site.new_host()
    central.join(site.token(central.name), "central")
    for dry_run in (True, False):
        replacing = api.post(
            "/v1/hosts/replace", {"old": central.name, "new": "new", "dry_run": dry_run, "force": True}
        )
    api.post(f"/v1/operations/{replacing['operation']['id']}/abort", {"force": True})
    assert send(site, "/v1/leave", {}) == (409, "no_certificate")


def leave(site: JoinableCluster, directory: Path) -> None:
    address = next(host.address for host in site.tier.cluster.hosts if host.name == "n1")
    keys = write_keys(directory / "n1", site.authority, "n1", address)
    assert "error" not in ask_to_leave(site.address, site.tier.layout("c1").keys, keys, address)


def use_objects(api: Client) -> None:
    for dry_run in (True, False):
        api.post("/v1/apply", {"documents": files(DECLARED), "dry_run": dry_run})
    revision = api.post("/v1/apply", {"documents": files(DECLARED.replace("[80]", "[80, 443]"))})["revision"]
    api.get("/v1/history", query={"revision": str(revision)})
    api.post("/v1/rollback", {"revision": revision - 1})
    api.post("/v1/attachments", {"port": "vm1", "node": "n1"})
    api.post("/v1/restore", {"rows": {}, "dry_run": True})
    api.post("/v1/wait", {"timeout_s": 0})
    eventually_sync(lambda: api.get("/v1/objects/FloatingIP/web")["realised"]["nb"], within_s=20)
    for each in api.get("/v1/objects")["objects"] + api.get("/v1/objects", query={"kind": "Host"})["objects"]:
        api.get(f"/v1/objects/{each['kind']}/{each['name']}")
    api.post("/v1/delete", {"objects": [{"kind": "FloatingIP", "name": "web"}]})


def use_access(site: JoinableCluster) -> None:
    login = read_login(site.api.post("/v1/access", {"name": "ann", "role": "read"})["token"])
    site.api.get("/v1/access")
    context = ssl.create_default_context(cadata=site.authority.certificate)
    with contextlib.closing(HTTPSConnection(site.address, JOIN_PORT, timeout=20, context=context)) as connection:
        for path in ("/v1/context", "/v1/trusted"):
            connection.request("GET", path, headers={"Authorization": f"Bearer ann:{login.secret}"})
            connection.getresponse().read()
    site.api.delete("/v1/access/ann")


def use_clients(site: JoinableCluster) -> None:
    api, signing = site.api, {"request": request(new_key(), "client")}
    api.post("/v1/clients", {"name": "cms", "sources": ["127.0.0.1"], "databases": ["nb"], **signing})
    api.post("/v1/clients/cms", {"probe_s": 30})
    api.post("/v1/clients/cms/renew", signing)
    api.post("/v1/clients/cms/confirm", {})
    assert api.get("/v1/clients/cms")["probe_s"] == 30
    api.delete("/v1/clients/cms")
    nb = f"--db=unix:{site.tier.layout('c1').database_run(Database.NB)}.sock"
    rows = ["ls-add", "theirs", "--", "lsp-add", "theirs", "theirs-vm", "--", "lr-add", "their-router"]
    subprocess.run(["ovn-nbctl", "--no-leader-only", nb, *rows], check=True, timeout=20)
    for path in ("Network/theirs", "Port/theirs-vm", "Router/their-router"):
        eventually_sync(lambda: ask(site.tier.socket(), "GET", f"/v1/foreign/{path}")[0] == 200, within_s=10)  # noqa: B023


def read_everything(site: JoinableCluster) -> None:
    for endpoint, _ in json_schemas():
        if endpoint.startswith("GET") and "{" not in endpoint:
            ask(site.tier.socket(), *endpoint.split())
    for path in ("/v1/hosts/c1/loss", "/v1/security-groups/web/counters", "/health/gateway/r1", "/health/gateway/r9"):
        ask(site.tier.socket(), "GET", path)
    for about in ("Host/c1", "Router/r1", "Port/vm1"):
        for name in ("search", "events", "thing"):
            site.api.get(f"/v1/page/{name}", query={"about": about})


def acknowledge_loss(site: JoinableCluster) -> None:
    loss = Loss(id="1f", host="c1", database="nb", archive="/archive", at_s=1, summary="nb has lost a change")
    mutations = [["marks", "insert", ["map", [[loss.mark, loss.to_text()]]]]]
    site.transact({"op": "mutate", "table": "Cluster", "where": [], "mutations": mutations})
    eventually_sync(lambda: site.api.get("/v1/losses")["losses"], within_s=10)
    assert site.api.delete("/v1/losses/1f")["archive"] == "/archive"
    assert site.api.get("/v1/losses")["losses"] == []


def test_responses_match_their_schemas(tmp_path: Path) -> None:
    with checking_responses() as contract, joinable(tmp_path) as site:
        site.api.post("/v1/databases", {"databases": "raft", "dry_run": True})
        site.api.post("/v1/encryption", {"dry_run": True})
        site.api.post("/v1/ipsec/disable", {})
        site.api.post("/v1/restore/hosts", {"rows": {}, "dry_run": True})
        use_hosts(site)
        use_objects(site.api)
        use_access(site)
        use_clients(site)
        read_everything(site)
        assert not site.api.get("/v1/databases/nb/leader")["is_silent"]
        acknowledge_loss(site)
        site.api.post("/v1/pause", {"reason": "a test"})
        site.api.get("/v1/status")
        site.api.delete("/v1/pause")
        site.api.delete("/v1/attachments/vm1")
        leave(site, tmp_path)
    assert {endpoint for endpoint, _ in json_schemas()} - contract.succeeded <= IN_LAB | ELSEWHERE
