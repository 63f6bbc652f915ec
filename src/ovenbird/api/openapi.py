"""Generates the OpenAPI 3.1 document from the endpoint definitions."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from pydantic import TypeAdapter

from ovenbird import __version__
from ovenbird.api.calls import Call

_PARAMETER = re.compile(r"{(\w+)}")


def openapi_document(calls: Iterable[Call]) -> dict[str, Any]:
    """Return the OpenAPI document for these endpoints."""
    paths: dict[str, dict[str, Any]] = {}
    for call in calls:
        method = min(call.methods or ()).lower()
        paths.setdefault(call.path, {})[method] = _operation(call)
    security = {"person": {"type": "http", "scheme": "bearer"}}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Ovenbird", "version": __version__},
        "components": {"securitySchemes": security},
        "security": [{"person": []}],
        "paths": paths,
    }


def _operation(call: Call) -> dict[str, Any]:
    """Return the OpenAPI operation object of one endpoint."""
    parameters = [
        {"name": name, "in": where, "required": where == "path", "schema": {"type": "string"}}
        for where, names in (("path", _PARAMETER.findall(call.path)), ("query", call.query))
        for name in names
    ]
    operation = {
        "description": call.summary,
        "x-right": call.right.value,
        "parameters": parameters,
        "responses": {"200": {"description": "Success"}, "default": {"description": 'An error: {"error": {...}}'}},
    }
    if call.takes is None:
        return operation
    schema = TypeAdapter(call.takes).json_schema()
    return operation | {"requestBody": {"required": True, "content": {"application/json": {"schema": schema}}}}
