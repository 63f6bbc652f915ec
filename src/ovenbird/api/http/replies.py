"""Base classes of requests."""

from typing import Annotated, ClassVar

from pydantic import BaseModel, ConfigDict, Field

from ovenbird.model.limits import MAX_BODY_BYTES
from ovenbird.model.replies import Reply

DryRun = Annotated[bool, Field(description="Run the checks and report the outcome, but change nothing.")]
Force = Annotated[bool, Field(description="Proceed even if running workloads would be disconnected.")]


class Body(BaseModel):
    """A JSON request body, or an object in one. Unknown keys are refused, and no value is converted."""

    model_config = ConfigDict(
        frozen=True, extra="forbid", strict=True, allow_inf_nan=False, use_attribute_docstrings=True, defer_build=True
    )
    max_bytes: ClassVar[int] = MAX_BODY_BYTES


class Query(BaseModel):
    """The query parameters of a request. Unknown ones are refused, and an empty value counts as omitted."""

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True, defer_build=True)


class DryRunOnly(Body):
    """A request whose only option is `dry_run`."""

    dry_run: DryRun = False


class Empty(Reply):
    """An empty object."""
