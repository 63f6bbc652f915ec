"""Validation of API requests: what is refused, with which error, and that earlier clients still work."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.routing import Match
from tests.api_contract import endpoints, every_call
from tests.interfaces.central import Central
from tests.interfaces.http.api_support import NETWORK, ask, files, names

from ovenbird.api.http import boundary
from ovenbird.api.http.calls import MAX_PROBLEMS, validated
from ovenbird.client.client import Client
from ovenbird.model.errors import UserError

OLD = Path(__file__).with_name("old_requests.txt").read_text().splitlines()


async def arguments(line: str) -> dict[str, Any]:
    """Route and validate `METHOD TARGET [BODY]`, and return what the handler would get."""
    method, target, *body = line.split(" ", 2)
    path, _, query = target.partition("?")
    scope = {"type": "http", "method": method, "path": path, "query_string": query.encode(), "headers": []}
    call = next(each for each in every_call() if each.matches(scope)[0] is Match.FULL)

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": "".join(body).encode()}

    return await validated(Request(scope, receive), call.body, call.query)


async def problems(line: str) -> list[str]:
    with pytest.raises(UserError) as caught:
        await arguments(line)
    assert caught.value.code == "bad_request"
    return [each.render() for each in caught.value.problems]


@pytest.mark.parametrize("line", [line for line in OLD if line and not line.startswith("#")])
async def test_requests_of_earlier_versions_are_accepted_unchanged(line: str) -> None:
    found = await arguments(line)
    if "body" in found:
        assert found["body"].model_dump(exclude_unset=True) == json.loads(line.split(" ", 2)[2])


@pytest.mark.parametrize("endpoint", [each for each in endpoints() if " /v1/" in each])
async def test_no_endpoint_ignores_a_dry_run(endpoint: str) -> None:
    request = re.sub(r"{\w+}", "a", endpoint)
    call = next(each for each in every_call() if f"{min(each.methods or ())} {each.path}" == endpoint)
    has_dry_run = call.body is not None and "dry_run" in call.body.model_fields
    is_get = endpoint.startswith("GET")
    hint = "'dry_run' belongs at the top level of the JSON body" if has_dry_run else "this endpoint has no dry run"
    for value in ("=true", ""):
        assert f"unknown query parameter 'dry_run' ({hint})" in await problems(f"{request}?dry_run{value} {{}}")
    hint = "did you mean 'dry_run'?" if has_dry_run else "this endpoint has no dry run"
    for key in () if is_get else ("dryRun", "dry-run", "DRY_RUN", *["dry_run"] * (not has_dry_run)):
        assert f"unknown key {key!r} ({hint})" in await problems(f'{request} {{"{key}": true}}')


def test_misspelled_dry_run_changes_nothing(tier: Central, api: Client) -> None:
    api.post("/v1/apply", {"documents": files(NETWORK)})
    api.post("/v1/attachments", {"port": "vm1", "node": "n1"})
    api.post("/v1/pause", {"reason": "a test"})
    before = names(api)
    for method, target, body in (
        ("POST", "/v1/apply", {"documents": files("{kind: Router, name: r1}"), "dryRun": True}),
        ("POST", "/v1/apply?dry_run=true", {"documents": files("{kind: Router, name: r1}")}),
        ("DELETE", "/v1/attachments/vm1", {"dry_run": True}),
        ("DELETE", "/v1/pause?dry_run=true", None),
    ):
        status, response = ask(tier.socket(), method, target, json.dumps(body).encode() if body else b"")
        assert (status, response["error"]["code"], len(response["error"]["problems"])) == (400, "bad_request", 1)
    assert names(api) == before
    assert [each["port"] for each in api.get("/v1/attachments")["attachments"]] == ["vm1"]
    assert api.delete("/v1/pause")["ended"] is not None


async def test_one_error_lists_all_problems() -> None:
    body = {"documents": [{"txt": "a"}, {"text": "a", "dry_run": True}], "force": "yes", "forse": True}
    assert sorted(await problems(f"POST /v1/apply?x=1 {json.dumps(body)}")) == [
        "'documents[0].text' is missing",
        "'force' must be true or false, not 'yes'",
        "unknown key 'documents[0].txt' (did you mean 'text'?)",
        "unknown key 'documents[1].dry_run' ('dry_run' belongs at the top level of the JSON body)",
        "unknown key 'forse' (did you mean 'force'?)",
        "unknown query parameter 'x' (this endpoint takes none)",
    ]


async def test_error_is_small_however_large_the_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(boundary, "_large_requests", set())  # only an endpoint releases the request's slot
    body = {"documents": [{f"{number}" + 200 * "x": 1} for number in range(10_000)]}
    found = await problems(f"POST /v1/apply {json.dumps(body)}")
    assert len(found) == MAX_PROBLEMS and max(map(len, found)) < 400


@pytest.mark.parametrize(
    "line",
    [
        'POST /v1/apply {"documents": [], "dry_run": null}',
        'POST /v1/apply {"documents": [], "\\ud800": 1}',
        'POST /v1/delete {"objects": [], "documents": []}',
        "POST /v1/delete {}",
        'POST /v1/restore {"rows": {"object": []}}',
        'POST /v1/wait {"timeout_s": NaN}',
        'POST /v1/attachments {"port": "a", "node": "n1", "spec": {"type": "netns"}}',
        'POST /v1/connectivity {"tcp": 1, "udp": 1}',
        'POST /v1/connectivity {"ports": [1]}',
        "GET /v1/objects?kind=Port&kind=Router",
        "GET /v1/events?since_ms=yesterday",
        "GET /v1/trace?from=a&to=b&protocol=tcp",
        "GET /v1/trace?from=a&to=",
    ],
)
async def test_invalid_or_ambiguous_request_has_one_problem(line: str) -> None:
    assert len(await problems(line)) == 1


@pytest.mark.parametrize("path", ["/v1/join", "/v1/certificate", "/v1/witness", "/v1/leave"])
async def test_later_host_may_send_unknown_keys_only_as_extensions(path: str) -> None:
    body = json.loads(next(line for line in OLD if line.startswith(f"POST {path} ")).split(" ", 2)[2])
    await arguments(f"POST {path} {json.dumps({**body, 'extensions': {'later': [1]}})}")
    assert len(await problems(f"POST {path} {json.dumps({**body, 'later': [1]})}")) == 1


@pytest.mark.parametrize("path", ["/metrics", "/health/live"])
async def test_monitoring_systems_may_add_query_parameters(path: str) -> None:
    assert await arguments(f"GET {path}?target=h1") == {}


def test_compute_agent_and_cli_do_not_import_the_schemas() -> None:
    code = "import sys, ovenbird.agent.main, ovenbird.api.monitoring.chassis, ovenbird.cli.main; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True).stdout
    endpoints = [name for name in loaded.split() if name.startswith("ovenbird.api.")]
    assert "ovenbird.api.http.boundary" in endpoints
    assert [name for name in endpoints if name.endswith(("schemas", ".replies", ".app"))] == []
