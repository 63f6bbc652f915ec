"""Builds SVG elements with escaping.

All drawing goes through this module, so record data can never become markup. Characters that are invalid in HTML or XML
are replaced. The output is deterministic. This module must not depend on the content of the report.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TypeVar

from markupsafe import Markup, escape

FORBIDDEN = re.compile("[^\t\n\x20-\x7e\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
VOID = frozenset({"path", "rect", "line", "circle"})

Child = str | Iterable[str]
T = TypeVar("T")


def cleaned(value: T) -> T | str:
    """Replace invalid characters in a string. `Markup` and non-string values are returned unchanged."""
    if isinstance(value, str) and not isinstance(value, Markup):
        return FORBIDDEN.sub("\N{REPLACEMENT CHARACTER}", value)
    return value


def tag(name: str, /, *children: Child, **attributes: str | float | None) -> Markup:
    """Return one element.

    In attribute names, a trailing underscore is dropped and other underscores become hyphens. Attributes that are None
    are omitted. Children are strings, `Markup`, or iterables of these.
    """
    shown = "".join(
        f' {_attribute(key)}="{_escaped(number(value) if isinstance(value, int | float) else value)}"'
        for key, value in attributes.items()
        if value is not None
    )
    if name in VOID and not children:
        return Markup(f"<{name}{shown}/>")
    return Markup(f"<{name}{shown}>{join(children)}</{name}>")


def join(children: Iterable[Child], separator: str = "") -> Markup:
    """Concatenate children, escaping those that are not `Markup`."""
    return Markup(separator.join(_text(child) for child in children))


def number(value: float) -> str:
    """Format a number with at most one decimal, identically on every machine."""
    text = f"{value:.1f}"
    return text[:-2] if text.endswith(".0") else text


def _attribute(key: str) -> str:
    return key.rstrip("_").replace("_", "-")


def _escaped(text: str) -> str:
    return escape(cleaned(text))


def _text(child: Child) -> str:
    if isinstance(child, Markup):
        return child
    if isinstance(child, str):
        return _escaped(child)
    return join(child)
