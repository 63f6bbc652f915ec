"""Renders declared objects as a manifest, so that the output of `get -o yaml` can be applied again.

Values that admission assigned are never printed: an object that did not request an address must not start to.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

from ovenbird.model.input.yaml_text import yaml_documents
from ovenbird.model.objects.kinds import Spec


def spec_to_json(spec: Spec) -> dict[str, Any]:
    """Return a spec as JSON values, omitting fields that have their default."""
    return spec.model_dump(mode="json", exclude_defaults=True)


class Named(Protocol):
    """The attributes that documents and declared objects have in common."""

    @property
    def kind(self) -> str: ...  # noqa: D102
    @property
    def name(self) -> str: ...  # noqa: D102
    @property
    def spec(self) -> Spec: ...  # noqa: D102


def render_documents(objects: Iterable[Named]) -> str:
    """Return multi-document YAML that `parse_documents` parses into the same specs."""
    documents: list[dict[str, Any]] = [
        {"kind": each.kind, "name": each.name, "spec": spec_to_json(each.spec)} for each in objects
    ]
    return yaml_documents(documents, separated=len(documents) > 1)
