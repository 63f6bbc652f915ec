"""The JSON Schema of manifests, for editors and other tools. It is generated from the parser's models.

The schema describes one YAML document; a file may hold several. It must accept what `documents.py` accepts for a single
document, including the spellings of `spellings.py`. Rules that JSON Schema cannot express (host bits, ranges) appear
only in the descriptions.
"""

import inspect
from collections.abc import Iterable
from typing import Any

from ovenbird.model.input.bit_rates import QUANTITY
from ovenbird.model.input.spellings import BOOLEANS, INTEGER
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects.kinds import KINDS, Spec

DIALECT = "https://json-schema.org/draft/2020-12/schema"


def json_schema() -> dict[str, Any]:
    """Return the schema (JSON Schema 2020-12), with one alternative per kind and `kind` as the discriminator."""
    definitions: dict[str, Any] = {}
    for kind, model in KINDS.items():
        definitions[kind] = _document(kind, model, definitions)
    return {
        "$schema": DIALECT,
        "title": "Ovenbird document",
        "description": "One declared object. A file may hold several, separated by '---'.",
        "type": "object",
        "required": ["kind", "name"],
        "properties": {"kind": {"enum": list(KINDS)}},
        "oneOf": [{"$ref": f"#/$defs/{kind}"} for kind in KINDS],
        "discriminator": {"propertyName": "kind"},
        "$defs": definitions,
    }


def _document(kind: str, model: type[Spec], definitions: dict[str, Any]) -> dict[str, Any]:
    spec = model.model_json_schema(ref_template="#/$defs/{model}")
    definitions |= {name: _for_editors(nested) for name, nested in spec.pop("$defs", {}).items()}
    text = inspect.getdoc(model) or ""
    return {
        "title": kind,
        "description": text,
        "type": "object",
        "additionalProperties": False,
        "required": ["kind", "name", *(["spec"] if spec.get("required") else [])],
        "properties": {
            "kind": {"const": kind, "description": text},
            "name": {
                "type": "string",
                "pattern": NAME_PATTERN,
                "description": f"Name of the object, unique among {kind} objects.",
            },
            "spec": _for_editors(spec),
        },
    }


def _for_editors(schema: dict[str, Any]) -> dict[str, Any]:
    """Add the other spellings to an object's fields, and remove their titles, which only repeat their names."""
    for name, each in schema.get("properties", {}).items():
        each.pop("title", None)
        _add_spellings(each, name)
    return schema


def _add_spellings(schema: dict[str, Any], name: str) -> None:
    for each in (*schema.get("anyOf", ()), *([schema["items"]] if "items" in schema else ())):
        _add_spellings(each, name)
    others = _spellings(schema, name)
    if others:
        canonical = {key: schema.pop(key) for key in [*schema] if key not in ("description", "default")}
        schema["anyOf"] = [canonical, *others]


def _spellings(schema: dict[str, Any], name: str) -> list[dict[str, Any]]:
    """Return the schemas of the other spellings of a value."""
    reference = schema.get("$ref", "").rpartition("/")[2]
    if reference == "HealthCheck":
        return [{"type": "boolean"}, _any_case(BOOLEANS)]
    if reference == "Limit" or (schema.get("type") == "integer" and "_kbit" in name):
        return [_text(QUANTITY.pattern)]
    if "enum" in schema:
        return [_any_case(schema["enum"])]
    match schema.get("type"):
        case "integer":
            return [_text(INTEGER.pattern)]
        case "boolean":
            return [_any_case(BOOLEANS)]
        case "array" if "$ref" in schema["items"]:
            return [{**schema["items"], "minProperties": 1}]
        case "array":
            schema["items"] = {"anyOf": [schema["items"], _text(".+,.+")]}
            return [schema["items"]]
    return []


def _any_case(words: Iterable[str]) -> dict[str, Any]:
    """Return a schema for words in any case. Patterns in JSON Schema have no flags."""
    spelled = ("".join("[-_]" if each == "-" else f"[{each}{each.upper()}]" for each in word) for word in words)
    return _text("|".join(spelled))


def _text(pattern: str) -> dict[str, Any]:
    return {"type": "string", "pattern": f"^(?:{pattern})$"}
