"""The base class of all specs."""

from typing import Any

from pydantic import BaseModel, ConfigDict, Field


class Spec(BaseModel):
    """Base class of every spec. It is immutable and rejects unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True)


def if_used(default: Any, **limits: Any) -> Any:
    """Return a field that is stored only if it is set, because hosts of older versions reject unknown fields."""
    return Field(default=default, exclude_if=lambda value: value == default, **limits)
