"""Generates the OpenAPI 3.1 document from the endpoint definitions."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from pydantic import TypeAdapter
from pydantic.json_schema import JsonSchemaMode

from ovenbird import __version__
from ovenbird.api.calls import Call, Permission
from ovenbird.api.schemas.base import Failure
from ovenbird.api.schemas.status import HealthCheck

_PARAMETER = re.compile(r"{(\w+)}")
_REQUEST: JsonSchemaMode = "validation"
_RESPONSE: JsonSchemaMode = "serialization"

Schemas = Mapping[tuple[Any, JsonSchemaMode], Any]


def openapi_document(calls: Iterable[Call]) -> dict[str, Any]:
    """Return the OpenAPI document for these endpoints. It takes a while: call it in a thread."""
    calls = list(calls)
    used: list[tuple[Any, JsonSchemaMode]] = [(Failure, _RESPONSE)]
    used += [(call.body, _REQUEST) for call in calls if call.body is not None]
    used += [(call.response, _RESPONSE) for call in calls if not isinstance(call.response, str | None)]
    schemas, shared = TypeAdapter.json_schemas(
        [(model, mode, TypeAdapter(model)) for model, mode in dict.fromkeys(used)],
        ref_template="#/components/schemas/{model}",
    )
    paths: dict[str, dict[str, Any]] = {}
    for call in calls:
        method = min(call.methods or ()).lower()
        paths.setdefault(call.path, {})[method] = _operation(call, schemas)
    security = {"person": {"type": "http", "scheme": "bearer"}}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Ovenbird", "version": __version__},
        "components": {"securitySchemes": security, "schemas": shared["$defs"]},
        "security": [{"person": []}],
        "paths": paths,
    }


def _operation(call: Call, schemas: Schemas) -> dict[str, Any]:
    """Return the OpenAPI operation object of one endpoint."""
    success: dict[str, Any] = {"description": "Success"}
    if isinstance(call.response, str):
        success["content"] = {call.response: {"schema": {"type": "string"}}}
    elif call.response is not None:
        success["content"] = _json(schemas[call.response, _RESPONSE])
    failure = {"description": "An error", "content": _json(schemas[Failure, _RESPONSE])}
    responses = {"200": success, "default": failure}
    if call.response is HealthCheck:
        unhealthy = {"anyOf": [schemas[HealthCheck, _RESPONSE], schemas[Failure, _RESPONSE]]}
        responses["503"] = {"description": "The check failed", "content": _json(unhealthy)}
    operation: dict[str, Any] = {
        "description": call.summary,
        "x-right": call.right.value,
        "parameters": _parameters(call),
        "responses": responses,
    }
    if call.right is Permission.NONE:
        operation["security"] = []
    if call.body is None:
        return operation
    return operation | {"requestBody": {"required": True, "content": _json(schemas[call.body, _REQUEST])}}


def _parameters(call: Call) -> list[dict[str, Any]]:
    query = call.query.model_json_schema() if call.query is not None else {}
    in_path = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in _PARAMETER.findall(call.path)
    ]
    return in_path + [
        {"name": name, "in": "query", "required": name in query.get("required", ()), "schema": schema}
        for name, schema in query.get("properties", {}).items()
    ]


def _json(schema: Any) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}
