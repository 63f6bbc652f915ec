"""The base class of all specs."""

from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel, ConfigDict, Field
from pydantic.fields import FieldInfo


class Spec(BaseModel):
    """Base class of every spec. It is immutable and rejects unknown fields."""

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True)


@dataclass(frozen=True, slots=True)
class _Unset:
    """The test that keeps a field with its default out of the stored spec."""

    default: Any
    since: str

    def __call__(self, value: Any) -> bool:
        return bool(value == self.default)


def since(version: str, default: Any, **limits: Any) -> Any:
    """Return a field that a version has introduced. Every new field is declared so.

    Older hosts reject unknown fields. It is therefore stored only if it is set, and admission refuses it while one of
    them is a member (`plan.admission.versions`).
    """
    return Field(default=default, exclude_if=_Unset(default, version), **limits)


def introduced_in(field: FieldInfo) -> str:
    """Return the version that has introduced a field, or "" if every version has it."""
    return field.exclude_if.since if isinstance(field.exclude_if, _Unset) else ""
