"""Converts dataclasses to JSON and back, tolerating data from other Ovenbird versions.

The type annotations define the format. Parsing never raises an exception: an invalid field gets its default, and the
other fields are kept. Invalid items are dropped from lists and maps. An object that lacks a field without a default is
invalid as a whole. This module does not know what the values mean.
"""

from collections.abc import Mapping
from dataclasses import MISSING, Field, fields, is_dataclass
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Any, get_args, get_origin, get_type_hints

from ovenbird.model.untrusted_json import as_natural, as_timestamp

NOT_KNOWN = "unknown"
"""The JSON value of an optional boolean that is None."""
_INVALID = object()
_SCALARS, _OPTIONAL_BOOL = frozenset({str, int, float, bool}), bool | None


def to_json(value: Any) -> Any:
    """Convert a dataclass to JSON values recursively, omitting None and empty sections."""
    if type(value) in _SCALARS:
        return value
    if is_dataclass(value):
        shape: Any = type(value)
        found = {}
        for each, kind in _fields(shape):
            inside = getattr(value, each.name)
            if inside is None and kind == _OPTIONAL_BOOL:
                found[each.name] = NOT_KNOWN
            elif inside is not None and not _is_empty_section(each, inside):
                found[each.name] = to_json(inside)
        return found
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return {key: to_json(each) for key, each in value.items()}
    return [to_json(each) for each in value] if isinstance(value, tuple) else value


def from_json[T](kind: type[T], raw: object) -> T | None:
    """Convert the result of `to_json` back as far as possible. Return None if it is invalid as a whole."""
    found = _read(kind, raw)
    return None if found is _INVALID else found


@cache
def _fields(kind: Any) -> tuple[tuple[Field[Any], Any], ...]:
    kinds = get_type_hints(kind)
    return tuple((each, kinds[each.name]) for each in fields(kind))


@cache
def _parts(kind: Any) -> tuple[Any, tuple[Any, ...]]:
    return get_origin(kind), get_args(kind)


def _is_empty_section(each: Field[Any], value: Any) -> bool:
    return each.default_factory is not MISSING and value == each.default_factory()


def _read(kind: Any, raw: Any) -> Any:
    """Convert a JSON value to a type, or return `_INVALID`."""
    if kind is Any:
        return raw
    origin, inner = _parts(kind)
    if origin is UnionType:
        found = _read(next(one for one in inner if one is not NoneType), raw)
        return None if found is _INVALID else found
    if origin is not None:
        return _read_many(origin, inner, raw)
    if is_dataclass(kind):
        return _read_object(kind, raw)
    if kind is int or kind is float:
        number = as_natural(raw) if kind is int else as_timestamp(raw)
        return _INVALID if number is None else number
    if issubclass(kind, Enum):
        return next((one for one in kind if one.value == raw), _INVALID)
    return raw if isinstance(raw, kind) else _INVALID


def _read_many(origin: Any, inner: tuple[Any, ...], raw: Any) -> Any:
    if origin is tuple:
        items = [_read(inner[0], each) for each in raw] if isinstance(raw, list) else None
        return _INVALID if items is None else tuple(each for each in items if each is not _INVALID)
    pairs = {str(key): _read(inner[1], each) for key, each in raw.items()} if isinstance(raw, Mapping) else None
    return _INVALID if pairs is None else {key: each for key, each in pairs.items() if each is not _INVALID}


def _read_object(kind: Any, raw: Any) -> Any:
    if not isinstance(raw, Mapping):
        return _INVALID
    known = {each.name: _read(inside, raw[each.name]) for each, inside in _fields(kind) if each.name in raw}
    known = {name: value for name, value in known.items() if value is not _INVALID}
    needed = {each.name for each, _ in _fields(kind) if each.default is MISSING and each.default_factory is MISSING}
    return kind(**known) if needed <= known.keys() else _INVALID
