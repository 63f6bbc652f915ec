"""Declared objects."""

from __future__ import annotations

from typing import Annotated, Any, Self

from pydantic import Field, SkipValidation, field_validator, model_validator

from ovenbird.api.schemas.base import Body, DryRun, Force, Query, one_of
from ovenbird.model.objects import KINDS

_EXAMPLE = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
Kind = Annotated[str, one_of(KINDS)]
Rows = SkipValidation[list[dict[str, Any]]]
"""Rows are checked as they are read."""


class File(Body):
    """The text of a manifest, and a file name for error messages."""

    text: Annotated[str, Field(examples=[_EXAMPLE])]
    file: str = ""


class Apply(Body):
    """Manifests to apply in one transaction."""

    documents: list[File]
    dry_run: DryRun = False
    force: Force = False


class Named(Body):
    """A reference to an object."""

    kind: Kind
    name: str

    @field_validator("kind")
    @classmethod
    def _is_known(cls, kind: str) -> str:
        if kind not in KINDS:
            raise ValueError(f"must be one of {', '.join(KINDS)}")
        return kind


class Delete(Body):
    """The objects to delete: either by name, or those in manifests."""

    objects: list[Named] = Field(default_factory=list)
    documents: list[File] = Field(default_factory=list)
    dry_run: DryRun = False
    force: Force = False

    @model_validator(mode="after")
    def _has_one_source(self) -> Self:
        if len(self.model_fields_set & {"objects", "documents"}) != 1:
            raise ValueError("give either 'objects' or 'documents'")
        return self


class BackupRows(Body):
    """Rows of the Ovenbird database, by table."""

    Object: Rows = Field(default_factory=list)
    Batch: Rows = Field(default_factory=list)
    Attachment: Rows = Field(default_factory=list)


class Restore(Body):
    """The rows of a backup to restore."""

    rows: BackupRows
    cluster: str = ""
    """Name of the backup's cluster. Another cluster that already has networks refuses it; empty skips the check."""
    dry_run: DryRun = False
    force: Force = False


class Wait(Body):
    """The revision to wait for, and the timeout."""

    revision: int | None = None
    """Null means the current revision."""
    timeout_s: Annotated[float, Field(ge=0, le=3600)] = 30.0


class ObjectFilter(Query):
    """The objects to list."""

    kind: Kind = ""
    """If omitted, all kinds except Host and Cluster."""
