"""Fuzzes the API with valid and nearly valid requests from its OpenAPI document.

None may cause a server error or a response that differs from its schema.

`OVENBIRD_FUZZ=200` sends more requests.
"""

import http.client
import json
import os
import socket
from pathlib import Path
from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, given, seed, settings
from requests import Request
from schemathesis import GenerationMode
from tests.api_contract import Contract
from tests.interfaces.central import Central

from ovenbird.client.client import Client
from ovenbird.model.manifests.schema import json_schema

pytestmark = [pytest.mark.long]

EXAMPLES = int(os.environ.get("OVENBIRD_FUZZ", "8"))
"""Number of valid requests per endpoint, and of invalid ones."""
DECLARED = "/v1/declared"
"""Not a real endpoint: single objects are generated from their own schema and sent to /v1/apply."""


def send(path: Path, case: Any) -> tuple[int, dict[str, Any]]:
    """Send a request over the socket unchanged. Return the status and the response body."""
    made = Request(**case.as_transport_kwargs(base_url="http://ovenbird")).prepare()
    target, body = made.path_url, made.body
    if target.startswith(DECLARED):
        target, text = "/v1/apply", json.dumps(case.body, default=str)
        body = json.dumps({"documents": [{"file": "one.yaml", "text": text}]}).encode()
    if target == "/v1/wait" and isinstance(case.body, dict):
        body = json.dumps({**case.body, "timeout_s": 0}, default=str).encode()
    connection = http.client.HTTPConnection("ovenbird", timeout=60)
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.settimeout(60)
    connection.sock.connect(str(path))
    try:
        connection.request(made.method or "GET", target, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        is_stream = response.getheader("Content-Type", "").startswith("text/event-stream")
        text = response.readline() if is_stream else response.read()  # a stream never ends
        return response.status, json.loads(text) if text.startswith(b"{") else {}
    finally:
        connection.close()


def test_no_request_makes_the_api_fail(tier: Central) -> None:
    description = Client([tier.socket()]).get("/v1/openapi.json")
    # The socket does not serve the join endpoints; test_requests.py and test_host_access.py send them bad requests.
    description["paths"] = {
        path: methods
        for path, methods in description["paths"].items()
        if all(each["x-right"] != "none" for each in methods.values())
    }
    schema, contract = json_schema(), Contract()
    body = {"required": True, "content": {"application/json": {"schema": schema}}}
    description["paths"][DECLARED] = {"post": {"requestBody": body, "responses": {"200": {"description": "done"}}}}
    loaded = schemathesis.openapi.from_dict(description)
    failures = []
    for result in loaded.get_all_operations():
        operation = result.ok()
        for mode in (GenerationMode.POSITIVE, GenerationMode.NEGATIVE):

            @seed(1)
            @settings(max_examples=EXAMPLES, database=None, deadline=None, suppress_health_check=list(HealthCheck))
            @given(case=operation.as_strategy(generation_mode=mode))
            def ask(case: Any) -> None:
                status, response = send(tier.socket(), case)
                if status >= 500 and "ok" not in response:  # a failed health check returns 503 with "ok"
                    failures.append((case.method, case.formatted_path, case.body, status, response))
                if response and case.path != DECLARED:
                    contract.check(case.method, case.path, status, response)

            ask()
    assert not failures
    assert not contract.mismatches
