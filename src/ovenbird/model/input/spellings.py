"""Rewrites the spellings that people and templates use into the form that the models validate.

The rules follow from the type of a field, so they apply to every field of every kind. A value that no rule recognizes
is left for validation to reject, and no rule produces an empty list or an empty item, which could widen access. Stored
objects are already canonical and never pass through this module.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from functools import cache, partial
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from ovenbird.model.input.yaml import Located, Path

INTEGER = re.compile(r" *[-+]?[0-9]{1,18} *")
BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


class Spelling(Enum):
    """Annotations for fields whose type alone does not select the rule."""

    KEYWORD = "keyword"
    """A string from a fixed set that is checked later."""
    SWITCH = "switch"
    """An optional mapping that enables a feature: true or a bare key is `{}`, and false is none."""
    TEXTS = "texts"
    """A mapping whose values are taken as they are written, even if they look like numbers."""


_Rule = Callable[[Any, Path, Located], Any]


def normalized(model: type[BaseModel], value: Any, path: Path = (), located: Located | None = None) -> Any:
    """Return the value at a path of a document in canonical spelling. The lines in `located` follow moved values."""
    return _mapping(model, value, path, located or Located(0))


def ignored_keys(value: Any, path: Path, located: Located) -> Iterator[tuple[str, Path, str]]:
    """Yield a message, path and hint for each key of a normalized, valid value that was written without a value."""
    for at, text in located.texts.items():
        if not text and len(at) > len(path) and _is_null(value, at[len(path) :]):
            yield f"{at[-1]!r} has no value and is ignored", at, "give it a value, or remove it"


def _is_null(value: Any, path: Path) -> bool:
    try:
        for part in path:
            value = value[part]
    except LookupError, TypeError:  # the value has moved, and is also recorded at its new path
        return False
    return value is None


def fields_of(model: type[BaseModel]) -> dict[str, FieldInfo]:
    """Return a model's fields, keyed by their names in YAML."""
    return {field.alias or name: field for name, field in model.model_fields.items()}


@cache
def _rules(model: type[BaseModel]) -> dict[str, _Rule]:
    found = {name: _rule(field.annotation, field.metadata) for name, field in fields_of(model).items()}
    return {name: rule for name, rule in found.items() if rule is not None}


def _rule(kind: Any, marks: Sequence[Any] = ()) -> _Rule | None:
    """Return the rule for a type, or None if its values have only one spelling."""
    origin, inner = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return _rule(inner[0], (*marks, *inner[1:]))
    if Spelling.KEYWORD in marks:
        return partial(_keyword, None)
    if Spelling.TEXTS in marks:
        return _texts
    if origin in (Union, UnionType):
        rule = next(filter(None, map(_rule, inner)), None)
        return partial(_switch, rule) if rule and Spelling.SWITCH in marks else rule
    if origin is Literal:
        return partial(_keyword, inner)
    if origin is tuple:
        return partial(_mappings if _is_model(inner[0]) else _scalars, _rule(inner[0]))
    return partial(_mapping, kind) if _is_model(kind) else {int: _integer, bool: _boolean}.get(kind)


def _is_model(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, BaseModel)


def _integer(value: Any, _path: Path, _located: Located) -> Any:
    return int(value) if isinstance(value, str) and INTEGER.fullmatch(value) else value


def _boolean(value: Any, _path: Path, _located: Located) -> Any:
    return BOOLEANS.get(value.strip().lower(), value) if isinstance(value, str) else value


def _keyword(known: Sequence[str] | None, value: Any, _path: Path, _located: Located) -> Any:
    word = value.strip().lower().replace("_", "-") if isinstance(value, str) else ""
    return word if word and (known is None or word in known) else value


def _texts(value: Any, path: Path, located: Located) -> Any:
    if not isinstance(value, dict):
        return value
    return {key: located.texts.get((*path, key), each) for key, each in value.items()}


def _switch(rule: _Rule, value: Any, path: Path, located: Located) -> Any:
    is_on = True if located.texts.get(path) == "" else _boolean(value, path, located)
    return {} if is_on is True else None if is_on is False else rule(value, path, located)


def _mapping(model: type[BaseModel], value: Any, path: Path, located: Located) -> Any:
    if isinstance(value, tuple):  # the `external` of a router; validation rejects a list elsewhere
        return tuple(_mapping(model, each, (*path, at), located) for at, each in enumerate(value))
    if not isinstance(value, dict):
        return value
    rules = _rules(model)
    return {key: rules[key](each, (*path, key), located) if key in rules else each for key, each in value.items()}


def _mappings(rule: _Rule | None, value: Any, path: Path, located: Located) -> Any:
    if isinstance(value, dict) and value:  # [{}] would be a rule that allows everything
        located.copy(value, path, (*path, 0))
        value = (value,)
    return _items(rule, value, path, located)


def _scalars(rule: _Rule | None, value: Any, path: Path, located: Located) -> Any:
    if isinstance(value, str | int | float) and value not in ("", "none"):  # "none" is a keyword of some lists
        located.copy(value, path, (*path, 0))
        value = (value,)
    if isinstance(value, tuple):
        for each in value:
            if isinstance(each, str) and "," in each:
                return _items(rule, _split(value, path, located), path, located)
    return _items(rule, value, path, located)


def _split(items: tuple[Any, ...], path: Path, located: Located) -> tuple[Any, ...]:
    parts = [
        (at, part)
        for at, each in enumerate(items)
        for part in ([one.strip() for one in each.split(",")] if isinstance(each, str) else [each])
    ]
    for to, (at, _) in reversed(list(enumerate(parts))):
        located.copy(None, (*path, at), (*path, to))
    return tuple(part for _, part in parts)


def _items(rule: _Rule | None, value: Any, path: Path, located: Located) -> Any:
    if rule is None or not isinstance(value, tuple):
        return value
    return tuple(rule(each, (*path, at), located) for at, each in enumerate(value))
