"""Prints docs/reference/api.md with its endpoints generated from the OpenAPI document.

The text before the first of `SECTIONS` is written by hand, and is kept. A test compares the page with this output.
"""

import json
import re
import sys
import textwrap
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args

from ovenbird.api.app import calls_of, network_only_calls
from ovenbird.api.http.calls import Call
from ovenbird.api.http.replies import DryRun, Force
from ovenbird.api.monitoring.monitors import Monitors
from ovenbird.api.openapi import OpenApiDocument, openapi_document
from ovenbird.api.operations.operations import Wait
from ovenbird.api.status.status import StatusReporter
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.layout import Layout

PAGE = Path(__file__).parents[1] / "docs/reference/api.md"
WIDTH = 120
MAX_SMALL_KEYS = 4
SECTIONS = {
    "Declared objects": "apply delete rollback history restore objects foreign wait schema",
    "Workloads": "attachments guests traffic ports",
    "Gateways": "gateways",
    "Status and troubleshooting": (
        "status check hosts/{name}/loss audit trace connectivity security-groups hosts/logs logs inspections"
    ),
    "Events and monitoring": "events metrics health page openapi.json",
    "Hosts and databases": "hosts databases",
    "Operations": "operations",
    "Maintenance and upgrades": "pause losses upgrade",
    "Certificates and TLS": "certificates encryption ipsec",
    "Clients of NB and SB": "clients",
    "Users": "access context",
    "Join endpoints": "trusted authority join certificate witness peers membership leave",
}
"""Heading -> the beginnings of its paths, without /v1. The first match applies."""
NOT_OUTLINED = ("/v1/page", "/page/search", "/page/events", "/page/thing", "/v1/schema", "/v1/openapi.json")
"""Their formats are internal or standard. The bodies of the join endpoints are not outlined either."""
CONVENTIONS = [get_args(each)[1].description for each in (DryRun, Force, Wait)]
"""The descriptions of keys that the page explains once, for all endpoints."""

Schema = dict[str, Any]


def every_call() -> list[Call]:
    """Return all endpoints, of a host that is not running."""
    host = Host(name="c1", address="127.0.0.1", roles=frozenset({Role.CENTRAL}))
    service, layout = ControllerService(Cluster(name="reference", hosts=(host,)), "c1"), Layout()
    return [
        *calls_of(service, Monitors(service, StatusReporter(service, layout))),
        *network_only_calls(service, layout),
    ]


def document() -> OpenApiDocument:
    """Return the OpenAPI document, as a central host serves it."""
    return openapi_document(every_call())


def page() -> str:
    """Return the whole page."""
    document = openapi_document(every_call(), types_specs=False)  # the manual has a page for the specs
    prefixes = [(heading, prefix) for heading, words in SECTIONS.items() for prefix in words.split()]
    sections: dict[str, list[tuple[int, str, Schema]]] = {heading: [] for heading in SECTIONS}
    for path, methods in document["paths"].items():
        short = f"{path.removeprefix('/v1')}/"
        at = next((at for at, (_, prefix) in enumerate(prefixes) if short.startswith(f"/{prefix}/")), None)
        if at is None:
            raise LookupError(f"add {path} to SECTIONS in {__file__}")
        sections[prefixes[at][0]] += ((at, f"{method.upper()} {path}", each) for method, each in methods.items())
    bodies = {name: _bodies(name, operation) for found in sections.values() for _, name, operation in found}
    outlines = Outlines(document["components"]["schemas"], [each for one in bodies.values() for each in one.values()])
    blocks = [PAGE.read_text().partition(f"\n## {next(iter(SECTIONS))}\n")[0].rstrip()]
    for heading, found in sections.items():
        blocks.append(f"## {heading}")
        for _, name, operation in sorted(found, key=lambda each: each[0]):
            right = "" if operation["x-right"] == "none" else f" Permission: `{operation['x-right']}`."
            summary, *details = operation["description"].split("\n\n")
            blocks += [f"### {name}", *map(_paragraph, (summary + right, *details)), *outlines.blocks(bodies[name])]
    blocks.append("## Shared objects")
    for name in outlines.shared:
        schema = outlines.schemas[name]
        blocks += [f"### {name}", _paragraph(schema["description"]), *outlines.blocks({"": schema})]
    return "\n\n".join(blocks) + "\n"


def _bodies(endpoint: str, operation: Schema) -> dict[str, Schema]:
    """Return the schemas of an endpoint's query, request and response, by their labels."""
    if operation["x-right"] == "none" or endpoint.endswith(NOT_OUTLINED):
        return {}
    query = [each for each in operation["parameters"] if each["in"] == "query"]
    required = [each["name"] for each in query if each["required"]]
    found = {"Query:    ": {"properties": {each["name"]: each["schema"] for each in query}, "required": required}}
    found = found if query else {}
    for label, body in (("Request:  ", operation.get("requestBody")), ("Response: ", operation["responses"]["200"])):
        if body is not None and "application/json" in body["content"]:
            found[label] = body["content"]["application/json"]["schema"]
    return found


class Outlines:
    """Renders schemas as outlines. An object is written in place if it is small or used once."""

    def __init__(self, schemas: dict[str, Schema], roots: list[Schema]) -> None:
        self.schemas = schemas
        uses = Counter[str]()
        pending = list(roots)
        while pending:
            for name in re.findall(r'"#/components/schemas/(\w+)"', json.dumps(pending.pop())):
                uses[name] += 1
                pending += [schemas[name]] if uses[name] == 1 else []
        self.shared = sorted(name for name, count in uses.items() if count > 1 and not _is_small(schemas[name]))

    def blocks(self, bodies: dict[str, Schema]) -> Iterator[str]:
        """Yield the labeled outlines, the descriptions of their keys, and links to the shared objects in them."""
        if not bodies:
            return
        text = "\n".join(label + self._outline(schema, len(label)) for label, schema in bodies.items())
        yield f"```text\n{text}\n```"
        notes = dict.fromkeys(note for schema in bodies.values() for note in self._notes(schema, ""))
        if notes:
            yield "\n".join(_paragraph(f"- `{key}`: {note}", indent="  ") for key, note in notes)
        named = re.findall(r"\w+", re.sub(r'"[^"]*"|^\w+:', "", text, flags=re.MULTILINE))
        if links := [f"[{name}](#{name.lower()})" for name in dict.fromkeys(named) if name in self.shared]:
            yield _paragraph(f"See {', '.join(links)}.")

    def _resolved(self, schema: Schema) -> Schema:
        """Return the schema that a reference names, unless that is shared."""
        name = schema.get("$ref", "").rpartition("/")[2]
        return self.schemas[name] if name and name not in self.shared else schema

    def _outline(self, schema: Schema, column: int) -> str:
        """Return the outline of a value that starts at `column`."""
        match self._resolved(schema):
            case {"$ref": str(reference)}:
                return reference.rpartition("/")[2]
            case {"anyOf": choices}:
                return " or ".join(self._outline(each, column) for each in choices)
            case {"enum": values}:
                return "|".join(map(json.dumps, values))
            case {"properties": properties} as found:
                required = found.get("required", ())
                return _filled(
                    [self._key(key, properties[key], key in required, column + 1) for key in properties], column
                )
            case {"prefixItems": items}:
                return f"[{', '.join(self._outline(each, column) for each in items)}]"
            case {"items": items}:
                return f"[{self._outline(items, column + 1)}]"
            case {"additionalProperties": dict(values)}:
                return f"{{name: {self._outline(values, column + len('{name: '))}}}"
            case other:
                return str(other.get("type", "any"))

    def _key(self, key: str, schema: Schema, is_required: bool, column: int) -> str:
        name = f'"{key}"{"" if is_required else "?"}'
        value = self._outline(schema, column + len(name) + 2)
        default = f" = {json.dumps(schema['default'])}" if schema.get("default") else ""
        return (name if value in ("string", "integer", "number") else f"{name}: {value}") + default

    def _notes(self, schema: Schema, path: str) -> Iterator[tuple[str, str]]:
        """Yield the path and the description of each key that has one."""
        schema = self._resolved(schema)
        for key, each in schema.get("properties", {}).items():
            if "description" in each and each["description"] not in CONVENTIONS:
                yield path + key, each["description"]
            yield from self._notes(each, f"{path}{key}.")
        for each in (schema.get("items"), schema.get("additionalProperties"), *schema.get("anyOf", ())):
            if isinstance(each, dict):
                yield from self._notes(each, path)


def _is_small(schema: Schema) -> bool:
    properties = schema.get("properties", {})
    return len(properties) <= MAX_SMALL_KEYS and not any("description" in each for each in properties.values())


def _filled(keys: list[str], column: int) -> str:
    """Return an object whose keys fill the lines. A key of several lines starts and ends a line."""
    lines: list[str] = []
    for key in keys:
        joined = f"{lines[-1]}, {key}" if lines else ""
        if joined and "\n" not in joined and column + len(joined) <= WIDTH - 8:  # room for the closing brackets
            lines[-1] = joined
        else:
            lines.append(key)
    return "{" + f",\n{' ' * (column + 1)}".join(lines) + "}"


def _paragraph(text: str, indent: str = "") -> str:
    """Return wrapped Markdown, in which references to the manual are links."""
    text = re.sub(r"`ovenbird docs ([\w-]+)(#[\w-]+|)`", _link, " ".join(text.split()))
    lines = textwrap.wrap(text, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return "\n".join(lines)


def _link(reference: re.Match[str]) -> str:
    name, section = reference.groups()
    (file,) = PAGE.parents[1].rglob(f"{name}.md")
    return f"[{(section[1:] or name).replace('-', ' ')}](../{file.relative_to(PAGE.parents[1])}{section})"


if __name__ == "__main__":
    sys.stdout.write(page())
