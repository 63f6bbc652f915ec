"""Turns pydantic validation errors into messages for users: what is wrong, where, and what was probably meant.

This code runs only on invalid input, so it may be slow. Pydantic's own wording must never reach the user.
"""

import re
import unicodedata
from collections.abc import Iterable, Mapping
from typing import Any
lazy import difflib

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from ovenbird.model.input.field_hints import SYNONYMS, fits, mapping_hint, unit_hint, unknown_field_hint
from ovenbird.model.input.spellings import fields_of
from ovenbird.model.input.text import lookalike_hint
from ovenbird.model.input.yaml import Path
from ovenbird.model.problems import MAX_PROBLEMS

NAME_RULE = "a name has 1 to 63 characters (a-z, 0-9, '-' and '.') and starts and ends with a letter or digit"

Explained = tuple[Path, str, str]
"""Path of the field within the validated value, message, hint."""


MAX_SUGGESTION_CANDIDATES = 2000
"""Limit for the similarity search. This many words take 0.03 s, during which the agent is blocked."""


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return "did you mean 'x'?" for the closest known word, otherwise a list of the known words, otherwise ""."""
    if odd := lookalike_hint(word):
        return odd
    by_lower = {each.lower(): each for each in known}
    if len(by_lower) > MAX_SUGGESTION_CANDIDATES:
        return f"{len(by_lower)} other names exist"
    near = [each.lower() for each in SYNONYMS.get(word.lower(), ()) if each.lower() in by_lower]
    if near := near or difflib.get_close_matches(word.lower(), by_lower, n=1, cutoff=0.6):
        return f"did you mean {by_lower[near[0]]!r}?"
    words = sorted(by_lower.values())
    shown = ", ".join(words[:8]) + (f" and {len(words) - 8} more" if len(words) > 8 else "")
    return f"known: {shown}" if words else ""


def explain(error: ValidationError, model: type[BaseModel], texts: Mapping[Path, str] | None = None) -> list[Explained]:
    """Return a user-facing explanation of every error of a validation.

    `texts` holds the source text of values that were not parsed as strings: `Located.texts`, with paths relative to the
    model.
    """
    return [
        explain_one(each, model, (texts or {}).get(tuple(each["loc"]), ""))
        for each in error.errors(include_url=False)[: MAX_PROBLEMS + 1]
        if not (each["type"] == "too_short" and each["input"])  # its items are invalid, and each is reported separately
    ]


def explain_one(error: ErrorDetails, model: type[BaseModel], written: str = "") -> Explained:
    """Return a user-facing explanation of one error. `written` is the source text of the value, if it is known."""
    value = error["input"]
    where, message, hint = _explain(error["type"], tuple(error["loc"]), value, error.get("ctx", {}), model, written)
    return where, message, (lookalike_hint(value) if isinstance(value, str) else "") or hint


def _explain(
    kind: str, path: Path, value: Any, context: Mapping[str, Any], model: type[BaseModel], written: str
) -> Explained:
    field = field_text(path)
    match kind:
        case "missing":
            return path, f"{field} is missing", _description(model, path)
        case "extra_forbidden":
            parent = _model_at(model, path[:-1])
            hint = unknown_field_hint(str(path[-1]), value, parent) if parent else ""
            return path, f"unknown field {str(path[-1])!r}", hint
        case "string_pattern_mismatch":
            return path, f"{field}: {value!r} is not a valid name", _reference_hint(value)
        case "string_unicode":
            return path, f"{_describe_value(value)} is not valid Unicode", ""
        case "literal_error":
            return path, f"{field} must be {context['expected']}, not {_describe_value(value)}", ""
        case "greater_than_equal" | "less_than_equal" | "too_long":
            return path, f"{field} must {_bound(context)}, not {context.get('actual_length', value)}", ""
        case "value_error":
            return path, f"{field}: {context['error']}" if path else str(context["error"]), ""
    wanted, hint = _EXPECTED_TYPES.get(kind, ("of a different type", ""))
    shown = written if written and isinstance(value, int | float) else _describe_value(value)
    return path, f"{field} must be {wanted}, not {shown}", _type_hint(kind, path, value, model, shown) or hint


def _type_hint(kind: str, path: Path, value: Any, model: type[BaseModel], shown: str) -> str:
    """Return a hint that is specific to a value of the wrong type, or ""."""
    if isinstance(value, bool) or not isinstance(value, str | int | float) or value == "":
        return ""
    if kind == "model_type":
        nested = _model_at(model, path)
        return mapping_hint(value, nested) if nested and not isinstance(value, float) else ""
    at = max((at for at, part in enumerate(path) if isinstance(part, str)), default=0)
    parent = _model_at(model, path[:at])
    if parent is None or not path:
        return ""
    name = str(path[at])
    if kind == "int_type":
        return unit_hint(name, value, parent)
    if kind != "string_type":
        return ""
    quote = f'put it in quotes: "{shown}"'
    if name == "port" and "target_port" in fields_of(parent):
        return f"'port' is the name of a Port, and 'target_port' is the TCP or UDP port; if it is a name, {quote}"
    return quote if name not in fields_of(parent) or fits(parent, name, shown) else ""


def _bound(context: Mapping[str, Any]) -> str:
    if "max_length" in context:
        return f"have at most {context['max_length']} items"
    return f"be at least {context['ge']}" if "ge" in context else f"be at most {context['le']}"


_EXPECTED_TYPES = {
    "string_type": ("a string", ""),
    "int_type": ("an integer", ""),
    "int_from_float": ("an integer", ""),
    "int_parsing": ("an integer", ""),
    "float_type": ("a number", ""),
    "finite_number": ("a finite number", ""),
    "bool_type": ("true or false", ""),
    "bool_parsing": ("true or false", ""),
    "list_type": ("a list", ""),
    "too_short": ("a list with at least one item", ""),
    "tuple_type": ("a list", "write [a, b], or one item per line starting with '- '"),
    "model_type": ("a mapping of fields", "write {field: value}, or one indented field per line"),
    "model_attributes_type": ("a mapping of fields", "write {field: value}, or one indented field per line"),
    "dict_type": ("a mapping", "write {name: value}, or one indented entry per line"),
}


def field_text(path: Path) -> str:
    """Format a path for a message, with quotes: 'routes[0].via'."""
    text = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path)
    return repr(text.removeprefix("."))


def _describe_value(value: Any) -> str:
    """Describe an invalid value for a message, truncated to 60 characters."""
    if value is None or value == "":
        return "empty"
    if isinstance(value, tuple | list):
        return "a list" if value else "an empty list"
    if isinstance(value, dict):
        return "a mapping"
    text = str(value).lower() if isinstance(value, bool) else repr(value)
    return text if len(text) <= 60 else text[:57] + "..."


def name_hint(name: str) -> str:
    """Return the hint for an invalid name: a similar valid name, if there is one, and the naming rule."""
    if odd := lookalike_hint(name):
        return odd
    plain = "".join(each for each in unicodedata.normalize("NFD", name.lower()) if not unicodedata.combining(each))
    fixed = re.sub(r"[^a-z0-9.-]+", "-", plain).strip("-.")[:63].rstrip("-.")
    return f"try {fixed!r}; {NAME_RULE}" if fixed else NAME_RULE


def _reference_hint(name: str) -> str:
    """Return the hint for an invalid name of another object. A prefix does not resemble any name."""
    if name == "None":
        return "a template may have printed a missing value; give a name"
    if re.match(r"[0-9.]+/|[0-9a-fA-F]*:", name):
        return "this field takes a name, not an address"
    return name_hint(re.sub(r"^[A-Za-z]+/", "", name))  # Network/blue


def fields_at(model: type[BaseModel], path: Path) -> list[str]:
    """Return the field names of the nested model at a path."""
    found = _model_at(model, path)
    return list(fields_of(found)) if found else []


def _description(model: type[BaseModel], path: Path) -> str:
    found = _model_at(model, path[:-1])
    field = fields_of(found).get(str(path[-1])) if found else None
    return (field.description or "").split("\n")[0].rstrip(".") if field else ""


def _model_at(model: type[BaseModel], path: Path) -> type[BaseModel] | None:
    found: type[BaseModel] | None = model
    for part in path:
        if isinstance(part, str) and found:
            field = fields_of(found).get(part)
            found = _model_in(field.annotation) if field else None
    return found


def _model_in(annotation: Any) -> type[BaseModel] | None:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return annotation
    arguments = getattr(annotation, "__args__", ())
    return next((model for each in arguments if (model := _model_in(each))), None)
