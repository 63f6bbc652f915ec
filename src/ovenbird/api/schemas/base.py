"""Base classes of requests and responses."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Any, ClassVar

from pydantic import BaseModel, ConfigDict, Field, with_config
from typing_extensions import TypedDict  # pydantic accepts typing.TypedDict only from Python 3.12

from ovenbird.api.boundary import MAX_BODY_BYTES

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


@with_config(ConfigDict(use_attribute_docstrings=True))
class Reply(TypedDict):
    """A JSON response, or an object in one.

    Tests check responses against these types. The server does not, which keeps large responses fast.
    """


class DryRunOnly(Body):
    """A request whose only option is `dry_run`."""

    dry_run: DryRun = False


class Empty(Reply):
    """An empty object."""


FromTo = TypedDict("FromTo", {"from": str, "to": str})
"""Base class for replies with the key `from`, which is a Python keyword."""


class InputProblem(Reply):
    """One problem in the input. Unknown parts of the location are empty or 0."""

    message: str
    file: str
    line: int
    kind: str
    name: str
    hint: str


class Error(Reply):
    """What happened, to which object, with what evidence, and what to do next."""

    code: str
    message: str
    subject: str
    evidence: str
    hint: str
    exit_status: int
    """The exit code that the `ovenbird` command would return."""
    problems: list[InputProblem]


class Failure(Reply):
    """The response to a request that failed."""

    error: Error


def published(**keywords: Any) -> Any:
    """Return JSON Schema keywords for a restriction that the handler enforces, because it has its own error code."""
    return Field(json_schema_extra=keywords)


def one_of(values: Iterable[str]) -> Any:
    """Publish the valid values of a string that the handler checks."""
    return published(enum=list(values))
