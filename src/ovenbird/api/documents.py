"""The API's descriptions of itself."""

from __future__ import annotations

from typing import Any

from typing_extensions import TypedDict

from ovenbird.model.replies import Reply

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
