"""Selects objects by their set, labels and description."""

import re
from collections.abc import Callable, Mapping
from typing import Any

import click

type SpecTest = Callable[[Mapping[str, Any]], bool]

_TERM = re.compile(
    r"(?P<is_absent>!)?(?P<key>[\w./-]+)(?(is_absent)|(?:\s*(?P<operator>==?|!=)\s*(?P<value>[\w.-]*))?)"
)


def spec_tests(set_: str | None, selector: str | None, description: str | None) -> list[SpecTest]:
    """Return the tests that the spec of a selected object passes."""
    tests = [_label_test(term.strip()) for term in selector.split(",")] if selector else []
    if set_:
        tests.append(lambda spec: spec.get("set") == set_)
    if description:
        tests.append(lambda spec: description.casefold() in spec.get("description", "").casefold())
    return tests


def _label_test(term: str) -> SpecTest:
    if not (found := _TERM.fullmatch(term)):
        raise click.BadParameter(f"{term!r} is none of KEY=VALUE, KEY!=VALUE, KEY and !KEY", param_hint="--selector")
    key, value, is_negated = found["key"], found["value"], bool(found["is_absent"]) or found["operator"] == "!="
    if value is None:
        return lambda spec: (key in spec.get("labels", ())) != is_negated
    return lambda spec: bool(spec.get("labels", {}).get(key) == value) != is_negated
