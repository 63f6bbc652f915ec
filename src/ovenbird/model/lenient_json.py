"""Dataclasses to JSON and back, for what another version of us may read or has written.

A class's annotations say all. Reading never raises: what is odd in one field is not known, and the rest counts. A list
or an object loses its odd members; an object that lacks a field without a default is odd as a whole. This module must
never know what the values mean.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import MISSING, Field, fields, is_dataclass
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from ovenbird.model.untrusted_json import as_natural, as_timestamp

T = TypeVar("T")
NOT_KNOWN = "unknown"
"""How a boolean is written that is neither."""
_INVALID = object()


def to_json(value: Any) -> Any:
    """Return a dataclass, and all in it, as JSON has it; what is None, and sections without anything, are left out."""
    if is_dataclass(value):
        shape: Any = type(value)
        found = {}
        for each, kind in _fields(shape):
            inside = getattr(value, each.name)
            if inside is None and kind == bool | None:
                found[each.name] = NOT_KNOWN
            elif inside is not None and not _is_empty_section(each, inside):
                found[each.name] = to_json(inside)
        return found
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return {key: to_json(each) for key, each in value.items()}
    return [to_json(each) for each in value] if isinstance(value, tuple) else value


def from_json(kind: type[T], told: object) -> T | None:
    """Return what `to_json` has written, as far as it can be read; None if that is nothing."""
    found = _read(kind, told)
    return None if found is _INVALID else found


@cache
def _fields(kind: Any) -> tuple[tuple[Field[Any], Any], ...]:
    kinds = get_type_hints(kind)
    return tuple((each, kinds[each.name]) for each in fields(kind))


def _is_empty_section(each: Field[Any], value: Any) -> bool:
    return each.default_factory is not MISSING and value == each.default_factory()


def _read(kind: Any, told: Any) -> Any:
    """Return a value of a kind, or `_ODD`."""
    origin, inner = get_origin(kind), get_args(kind)
    if origin is UnionType:
        found = _read(next(one for one in inner if one is not NoneType), told)
        return None if found is _INVALID else found
    if origin is not None:
        return _read_many(origin, inner, told)
    if is_dataclass(kind):
        return _read_object(kind, told)
    if kind is int or kind is float:
        number = as_natural(told) if kind is int else as_timestamp(told)
        return _INVALID if number is None else number
    if issubclass(kind, Enum):
        return next((one for one in kind if one.value == told), _INVALID)
    return told if isinstance(told, kind) else _INVALID


def _read_many(origin: Any, inner: tuple[Any, ...], told: Any) -> Any:
    if origin is tuple:
        items = [_read(inner[0], each) for each in told] if isinstance(told, list) else None
        return _INVALID if items is None else tuple(each for each in items if each is not _INVALID)
    pairs = {str(key): _read(inner[1], each) for key, each in told.items()} if isinstance(told, Mapping) else None
    return _INVALID if pairs is None else {key: each for key, each in pairs.items() if each is not _INVALID}


def _read_object(kind: Any, told: Any) -> Any:
    if not isinstance(told, Mapping):
        return _INVALID
    known = {each.name: _read(inside, told[each.name]) for each, inside in _fields(kind) if each.name in told}
    known = {name: value for name, value in known.items() if value is not _INVALID}
    needed = {each.name for each, _ in _fields(kind) if each.default is MISSING and each.default_factory is MISSING}
    return kind(**known) if needed <= known.keys() else _INVALID
