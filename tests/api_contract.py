"""Checks real API responses against the schemas in the OpenAPI document."""

import contextlib
import json
import re
from collections.abc import Iterator
from functools import cache
from typing import Any

import pytest
from jsonschema import Draft202012Validator
from tools import api_reference

from ovenbird.api.http import boundary, calls
from ovenbird.api.openapi import openapi_document

IN_LAB = {
    "GET /v1/trace",
    "GET /v1/traffic",
    "GET /v1/ports/{name}/drops",
    "POST /v1/certificates/renew",
    "POST /v1/connectivity",
    "POST /v1/hosts/logs",
    "POST /v1/hosts/restart",
    "POST /v1/hosts/move-leader",
    "POST /v1/gateways/drain",
    "POST /v1/gateways/undrain",
    "POST /v1/gateways/move",
    "POST /v1/gateways/rebalance",
    "POST /v1/upgrade/hosts",
    "DELETE /v1/upgrade/hosts/{name}",
    "GET /v1/operations/{id}",
    "POST /v1/operations/{id}/abort",
}
"""The endpoints that need agents, which tests/lab/cluster/hosts/test_api_contract.py calls."""


@cache
def every_call() -> list[calls.Call]:
    """Return all endpoints, of a host that is not running."""
    return api_reference.every_call()


@cache
def document() -> dict[str, Any]:
    """Return the OpenAPI document."""
    return openapi_document(every_call())


def endpoints() -> dict[str, Any]:
    """Return the OpenAPI operations by endpoint, such as `GET /v1/objects/{kind}/{name}`."""
    paths = document()["paths"]
    return {f"{method.upper()} {path}": each for path, methods in paths.items() for method, each in methods.items()}


def closed(schema: Any) -> Any:
    """Return a schema that refuses unnamed keys. The published one allows them, because later versions add keys."""
    if isinstance(schema, list):
        return [closed(each) for each in schema]
    if not isinstance(schema, dict):
        return schema
    more = {"additionalProperties": False} if schema.get("type") == "object" and "properties" in schema else {}
    return {key: closed(value) for key, value in schema.items()} | more


class Contract:
    """Collects the differences between JSON responses and their schemas."""

    def __init__(self) -> None:
        self.succeeded: set[str] = set()
        """The endpoints that have responded with a result, not an error."""
        self.mismatches: set[str] = set()
        self._endpoints = endpoints()
        self._components = closed(document()["components"])

    def check(self, method: str, path: str, status: int, response: Any) -> None:
        """Check one response."""
        request = f"{method} {path.partition('?')[0]}"
        matching = (each for each in self._endpoints if re.fullmatch(re.sub(r"{\w+}", "[^/]+", each), request))
        endpoint = request if request in self._endpoints else next(matching)
        responses = self._endpoints[endpoint]["responses"]
        content = responses.get(str(status), responses["default"])["content"]
        schema = content["application/json"]["schema"]
        for error in Draft202012Validator({**schema, "components": self._components}).iter_errors(response):
            self.mismatches |= {
                f"{endpoint}: {each.json_path}: {each.message[:300]}" for each in error.context or [error]
            }
        if status == 200 or "ok" in response:
            self.succeeded.add(endpoint)


@contextlib.contextmanager
def checking_responses() -> Iterator[Contract]:
    """Check every JSON response of the APIs that this process starts meanwhile. Fail at the end if one differs."""
    contract, responses = Contract(), set[tuple[str, str, int, bytes]]()

    def endpoint(handler: boundary.Handler, *, timeout_s: float | None) -> boundary.Endpoint:
        respond = boundary.endpoint(handler, timeout_s=timeout_s)

        async def recorded(request: Any) -> Any:
            response = await respond(request)
            if response.media_type == "application/json" and request.method != "HEAD":
                responses.add((request.method, request.scope["path"], response.status_code, bytes(response.body)))
            return response

        return recorded

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(calls, "endpoint", endpoint)
        yield contract
    for method, path, status, body in list(responses):
        contract.check(method, path, status, json.loads(body))
    assert not contract.mismatches, "\n".join(sorted(contract.mismatches))
