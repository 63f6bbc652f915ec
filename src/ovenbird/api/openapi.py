"""Generates the OpenAPI 3.1 document from the endpoint definitions."""

import ast
import inspect
import re
import sys
from collections.abc import Iterable, Mapping
from functools import cache
from itertools import pairwise
from typing import Any, TypedDict

from pydantic import TypeAdapter
from pydantic.json_schema import (
    CoreModeRef,
    CoreRef,
    DefsRef,
    GenerateJsonSchema,
    JsonSchemaMode,
    JsonSchemaValue,
    models_json_schema,
)
from pydantic_core.core_schema import DataclassSchema, TypedDictSchema

from ovenbird import __version__
from ovenbird.api.http.calls import Call, Permission
from ovenbird.model import errors
from ovenbird.model.objects.kinds import KINDS
from ovenbird.model.records.membership import Removal
from ovenbird.model.replies import Failure, HealthCheck, Reply
from ovenbird.plan.status import observation

_Keywords = TypedDict("_Keywords", {"$schema": str, "$defs": dict[str, Any], "oneOf": list[Any]})


class ManifestSchema(Reply, _Keywords):
    """A JSON Schema (draft 2020-12) with one alternative per kind."""

    title: str
    description: str
    type: str
    required: list[str]
    properties: dict[str, Any]
    discriminator: dict[str, str]


class OpenApiDocument(Reply):
    """An OpenAPI 3.1 document."""

    openapi: str
    info: dict[str, str]
    components: dict[str, Any]
    security: list[Any]
    paths: dict[str, Any]


_SCHEMAS = "#/components/schemas/"
_PARAMETER = re.compile(r"{(\w+)}")
_REQUEST: JsonSchemaMode = "validation"
_RESPONSE: JsonSchemaMode = "serialization"
_PUBLISHED_NAMES: dict[type, str] = {
    errors.Problem: "InputProblem",
    observation.Autonomy: "GatewayAutonomy",
    observation.GatewayHealthView: "FailedChecks",
    observation.Problem: "UnrealisedObject",
    Removal: "RemovalRecord",
}
"""The dataclasses that have another name in the document. Generated clients depend on these names."""

Schemas = Mapping[tuple[Any, JsonSchemaMode], Any]


class _Generator(GenerateJsonSchema):
    """Describes replies. A dataclass has its published name, and all its fields are required: all are always sent."""

    def get_defs_ref(self, core_mode_ref: CoreModeRef) -> DefsRef:
        ref, mode = core_mode_ref
        names = (name for cls, name in _PUBLISHED_NAMES.items() if ref.startswith(f"{cls.__module__}.{cls.__name__}:"))
        return super().get_defs_ref((CoreRef(next(names, ref)), mode))

    def typed_dict_schema(self, schema: TypedDictSchema) -> JsonSchemaValue:
        return _with_docstrings(super().typed_dict_schema(schema), schema["cls"])

    def dataclass_schema(self, schema: DataclassSchema) -> JsonSchemaValue:
        found = _with_docstrings(super().dataclass_schema(schema), schema["cls"])
        for each in found["properties"].values():
            each.pop("default", None)
        return found | {
            "title": _PUBLISHED_NAMES.get(schema["cls"], found["title"]),
            "required": list(found["properties"]),
        }


def openapi_document(calls: Iterable[Call], *, types_specs: bool = True) -> OpenApiDocument:
    """Return the OpenAPI document for these endpoints. It takes a while: call it in a thread."""
    calls = list(calls)
    used: list[tuple[Any, JsonSchemaMode]] = [(Failure, _RESPONSE)]
    used += [(call.body, _REQUEST) for call in calls if call.body is not None]
    used += [(call.response, _RESPONSE) for call in calls if not isinstance(call.response, str)]
    schemas, shared = TypeAdapter.json_schemas(
        [(model, mode, TypeAdapter(model)) for model, mode in dict.fromkeys(used)],
        ref_template=f"{_SCHEMAS}{{model}}",
        schema_generator=_Generator,
    )
    paths: dict[str, dict[str, Any]] = {}
    for call in calls:
        method = min(call.methods or ()).lower()
        paths.setdefault(call.path, {})[method] = _names(method, call.path) | _operation(call, schemas)
    if types_specs:
        _type_specs(shared["$defs"])
    security = {"person": {"type": "http", "scheme": "bearer"}}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Ovenbird", "version": __version__},
        "components": {"securitySchemes": security, "schemas": shared["$defs"]},
        "security": [{"person": []}],
        "paths": paths,
    }


def _type_specs(schemas: dict[str, Any]) -> None:
    """Replace each reply that has a spec by one alternative for each kind."""
    _, found = models_json_schema(
        [(model, _REQUEST) for model in KINDS.values()], ref_template=f"{_SCHEMAS}{{model}}Spec"
    )
    schemas |= {f"{name}Spec": each | {"title": f"{name}Spec"} for name, each in found["$defs"].items()}
    for reply, suffix in (("DeclaredObject", "Object"), ("ObjectDetails", "Details")):
        for kind in KINDS if reply in schemas else ():
            own = {"kind": {"type": "string", "const": kind}, "spec": {"$ref": f"{_SCHEMAS}{kind}Spec"}}
            properties = schemas[reply]["properties"] | own
            schemas[kind + suffix] = schemas[reply] | {"title": kind + suffix, "properties": properties}
        if reply in schemas:
            choices = [{"$ref": f"{_SCHEMAS}{kind}{suffix}"} for kind in KINDS]
            schemas[reply] = {"description": schemas[reply]["description"], "oneOf": choices}


def _with_docstrings(schema: JsonSchemaValue, cls: type) -> JsonSchemaValue:
    for name, text in _field_docstrings(cls).items():
        schema["properties"][name]["description"] = text
    return schema


@cache
def _field_docstrings(cls: type) -> dict[str, str]:
    """Return the docstrings of a reply's fields. Pydantic would omit those of inherited fields."""
    if not cls.__module__.startswith("ovenbird."):
        return {}
    bases = getattr(cls, "__orig_bases__", cls.__bases__)
    found = {name: text for base in bases if isinstance(base, type) for name, text in _field_docstrings(base).items()}
    for statements in pairwise(_class_body(cls)):
        match statements:
            case ast.AnnAssign(target=ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                found[name] = re.sub(r"\bNone\b", "null", inspect.cleandoc(text))
    return found


def _class_body(cls: type) -> list[ast.stmt]:
    parsed = ast.parse(inspect.getsource(sys.modules[cls.__module__]))
    return next((each.body for each in parsed.body if isinstance(each, ast.ClassDef) and each.name == cls.__name__), [])


def _names(method: str, path: str) -> dict[str, Any]:
    """Return the names for generated clients. They follow from the path, and so are as stable as it is."""
    words = re.findall(r"[a-z0-9]+", _PARAMETER.sub(r"by_\1", path.removeprefix("/v1")).lower())
    return {"operationId": "_".join((method, *words)), "tags": words[:1] or ["page"]}


def _operation(call: Call, schemas: Schemas) -> dict[str, Any]:
    """Return the OpenAPI operation object of one endpoint."""
    success: dict[str, Any] = {"description": "Success"}
    if isinstance(call.response, str):
        success["content"] = {call.response: {"schema": {"type": "string"}}}
    else:
        success["content"] = _json(schemas[call.response, _RESPONSE])
    failure = {"description": "An error", "content": _json(schemas[Failure, _RESPONSE])}
    responses = {"200": success, "default": failure}
    if call.response is HealthCheck:
        unhealthy = {"anyOf": [schemas[HealthCheck, _RESPONSE], schemas[Failure, _RESPONSE]]}
        responses["503"] = {"description": "The check failed", "content": _json(unhealthy)}
    operation: dict[str, Any] = {
        "description": call.description,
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
