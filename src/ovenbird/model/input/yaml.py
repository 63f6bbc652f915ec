"""Parses YAML into plain values and records the line of each field.

Values are built from libyaml's events instead of with its node composer. The composer recurses in C without a limit, so
a few kilobytes of brackets would crash the process.

Only what a manifest needs is supported: mappings, sequences, and scalars of the YAML 1.2 core schema (so `no`, `on` and
10:20:30 are strings). Anchors, aliases, tags and duplicate keys are reported as problems. Line breaks around a block
scalar are stripped, because no field needs them. JSON is accepted as YAML, and consecutive JSON values are separate
documents. The result contains only dict, tuple, str, int, float, bool and None.
"""

import contextlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import yaml
from yaml.events import (
    AliasEvent,
    DocumentEndEvent,
    DocumentStartEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
    StreamEndEvent,
)

from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.text import lookalike_hint
from ovenbird.model.problems import MAX_PROBLEMS

MAX_CHARACTERS = 32 * 1024 * 1024
MAX_DEPTH = 16
MAX_VALUES = 100_000
"""The limit for one list, apart from its mappings. Each value can become a problem with a message."""
MAX_MAPPINGS = 10_000
"""The limit for the mappings in one list of a spec, such as rules or routes."""
MAX_FIELDS = 1_000_000
"""The limit for all fields and list items of a file, because the line of each is kept."""

Path = tuple[str | int, ...]

_CONSTANTS: dict[str, Any] = {
    text: value
    for word, value in (("null", None), ("true", True), ("false", False))
    for text in (word, word.title(), word.upper())
} | {"": None, "~": None}
NUMBER = re.compile(r"[-+]?(?:[0-9]{1,18}|(?:[0-9]{1,18}\.[0-9]{0,18}|\.[0-9]{1,18})(?:[eE][-+]?[0-9]{1,3})?)\Z")
"""An unquoted scalar that is parsed as a number (YAML 1.2 core schema, in which 08 is a number)."""
_NUMBER_STARTS = frozenset("0123456789+-.")
_BOM = "\ufeff"
_LEADING_BOM = re.compile(f"^{_BOM}+", re.MULTILINE)
"""A byte order mark at the start of a line. Concatenated files contain several."""
_FENCE = "```"
_FENCE_LINE = re.compile(f"^{_FENCE}", re.MULTILINE)
"""A Markdown code fence that was copied along with the manifest. No YAML line starts like this."""
_JSON_VALUE = re.compile(r"^(?=[{\[])", re.MULTILINE)
_LEADING_COLONS = re.compile(r"(?<=[\s\[,])::(?=[0-9a-fA-F/])")
"""The start of ::/0. YAML 1.2 allows it unquoted inside brackets, but libyaml does not, so it is masked for libyaml."""
_MASKED_COLONS = "\ue000:"


@dataclass(slots=True)
class Located:
    """One YAML document: its value, and the 1-based line of every field in it."""

    line: int
    value: Any = None
    lines: dict[Path, int] = field(default_factory=dict)
    """Path of keys and indexes -> line. The line of a field is the line of its key."""
    texts: dict[Path, str] = field(default_factory=dict)
    """Path -> source text of each value that was not parsed as a string, e.g. 007 for the number 7."""
    braced: set[Path] = field(default_factory=set)
    """Paths of the list items that are mappings in braces."""

    def line_of(self, path: Path) -> int:
        """Return the line of a field or, if the field is absent, of its closest existing parent."""
        while path:
            if found := self.lines.get(path):
                return found
            path = path[:-1]
        return self.line

    def copy(self, value: Any, old: Path, new: Path) -> None:
        """Record that a value, with everything in it, is now at another path."""
        self.lines[new] = self.line_of(old)
        if old in self.texts:
            self.texts[new] = self.texts[old]
        if isinstance(value, dict | tuple):
            for part, each in value.items() if isinstance(value, dict) else enumerate(value):
                self.copy(each, (*old, part), (*new, part))

    def items(self, path: Path) -> Iterator[Located]:
        """Yield the items of the list at a path, each as a separate document."""
        listed = self.value
        for part in path:
            listed = listed[part]
        depth, parts = len(path), defaultdict[str | int, Located](lambda: Located(line=0))
        for at, line in self.lines.items():
            if len(at) > depth + 1 and at[:depth] == path:
                parts[at[depth]].lines[at[depth + 1 :]] = line
        for at, text in self.texts.items():
            if len(at) > depth + 1 and at[:depth] == path:
                parts[at[depth]].texts[at[depth + 1 :]] = text
        for at in self.braced:
            if len(at) > depth + 1 and at[:depth] == path:
                parts[at[depth]].braced.add(at[depth + 1 :])
        for index, value in enumerate(listed):
            located = parts[index]
            located.line, located.value = self.lines[*path, index], value
            yield located


class _TooDeep(Exception):
    """The input is nested more deeply than any valid manifest."""


def load(text: str, file: str) -> tuple[list[Located], list[Problem]]:
    """Return all non-empty documents and their syntax problems (duplicate keys, anchors, tags).

    Raises UserError with a single problem if the text is not YAML, is too long, or is nested too deeply.
    """
    if len(text) > MAX_CHARACTERS:
        raise _malformed(
            file, 0, f"the input is longer than {MAX_CHARACTERS} characters", "split it into several files"
        )
    if _BOM in text:
        text = _LEADING_BOM.sub("", text)
    if _FENCE in text:
        text = _FENCE_LINE.sub("#", text)
    try:
        return _build_documents(text, file)
    except yaml.MarkedYAMLError as error:
        if separated := _split_json_values(text):
            with contextlib.suppress(yaml.YAMLError):
                return _build_documents(separated, file)
        mark = error.problem_mark or error.context_mark
        line, column = (mark.line + 1, mark.column + 1) if mark else (0, 0)
        what = ", ".join(part for part in (error.context, error.problem) if part)
        if "nesting depth" in what:  # the scanner looks ahead, so it can reach its own limit first
            raise _too_deep(file, line) from error
        raise _malformed(file, line, f"invalid YAML: {what} at column {column}", _hint(text, line)) from error
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise _malformed(file, line, "invalid YAML: a control character is not allowed here", "remove it") from error
    except UnicodeEncodeError as error:
        line = text.count("\n", 0, error.start) + 1
        raise _malformed(file, line, "invalid YAML: a lone Unicode surrogate is not allowed", "remove it") from error
    except _TooDeep as error:
        raise _too_deep(file, int(str(error))) from error


def _build_documents(text: str, file: str) -> tuple[list[Located], list[Problem]]:
    masked, count = _LEADING_COLONS.subn(_MASKED_COLONS, text) if "::" in text else (text, 0)
    next_event: Callable[[], Any] = yaml.CSafeLoader(masked).get_event

    def next_unmasked() -> Any:
        event = next_event()
        if event.__class__ is ScalarEvent:
            event.value = event.value.replace(_MASKED_COLONS, "::")
        return event

    builder = _Builder(next_unmasked if count else next_event, file)
    return list(builder.documents()), builder.problems


def _split_json_values(text: str) -> str:
    """Turn consecutive JSON values, as in JSON Lines, into YAML documents. Return "" if the text is not JSON."""
    return _JSON_VALUE.sub("--- ", text) if text.lstrip().startswith(("{", "[")) else ""


def _too_deep(file: str, line: int) -> UserError:
    return _malformed(file, line, f"nested deeper than {MAX_DEPTH} levels", "")


def _malformed(file: str, line: int, message: str, hint: str) -> UserError:
    problem = Problem(message=message, file=file, line=line, hint=hint)
    return UserError(f"{file or 'the input'} cannot be read", subject=file, problems=[problem])


def _hint(text: str, line: int) -> str:
    lines = text.splitlines()
    shown = lines[line - 1] if 0 < line <= len(lines) else ""
    if "\t" in shown:
        return "indent with spaces, not tabs"
    if address := re.search(r"(?<![\w:\"'])[0-9a-fA-F:]{0,37}::(?=[\s,\]}]|$)", shown):
        return f'put an IPv6 address that ends with a colon in quotes: "{address[0]}"'
    for at in range(min(line, len(lines)), 0, -1):  # the parser may report the error several lines later
        if odd := lookalike_hint(lines[at - 1].partition("#")[0]):
            return odd if at == line else f"line {at}: {odd}"
    return "check this line and the previous one"


class _Builder:
    """Builds values from events, one document at a time."""

    def __init__(self, next_event: Callable[[], Any], file: str) -> None:
        self._next = next_event
        self._file = file
        self._lines: dict[Path, int] = {}
        self._texts: dict[Path, str] = {}
        self._braced: set[Path] = set()
        self._fields_left = MAX_FIELDS
        self.problems: list[Problem] = []

    def documents(self) -> Iterator[Located]:
        """Yield the documents that are not empty."""
        while (event := self._next()).__class__ is not StreamEndEvent:
            if event.__class__ is not DocumentStartEvent:
                continue
            first = self._next()
            located = Located(line=self._count(first))
            self._lines, self._texts, self._braced = located.lines, located.texts, located.braced
            located.value = self._value(first, ())
            while self._next().__class__ is not DocumentEndEvent:
                pass
            if located.value is not None:
                yield located

    def _value(self, event: Any, path: Path) -> Any:
        if event.__class__ is AliasEvent:
            self._problem(event, f"aliases (*{event.anchor}) are not supported", "write the value in full")
            return None
        if event.anchor is not None:
            self._problem(
                event, f"anchors (&{event.anchor}) are not supported", "write the value in full wherever it is used"
            )
        if event.tag is not None:
            self._problem(event, f"tags ({event.tag}) are not supported", "remove the tag")
        if event.__class__ is ScalarEvent:
            return self._scalar(event, path)
        if len(path) >= MAX_DEPTH:
            raise _TooDeep(event.start_mark.line + 1)
        return self._mapping(path) if event.__class__ is MappingStartEvent else self._sequence(path)

    def _mapping(self, path: Path) -> dict[str, Any]:
        found: dict[str, Any] = {}
        while (event := self._next()).__class__ is not MappingEndEvent:
            line = self._count(event)
            if event.__class__ is not ScalarEvent:
                self._problem(event, "a field name must be a string", "")
                self._value(event, (*path, ""))
                self._value(self._next(), (*path, ""))
                continue
            key = event.value.strip("\r\n")
            at = (*path, key)
            if key in found:
                self._problem(event, f"{key!r} is given twice; first on line {self._lines[at]}", "remove the duplicate")
                self._value(self._next(), (*path, ""))
                continue
            self._lines[at] = line
            value = self._next()
            if value.__class__ is ScalarEvent and value.anchor is None and value.tag is None:
                found[key] = self._scalar(value, at)  # nearly all values are scalars
            else:
                found[key] = self._value(value, at)
        return found

    def _sequence(self, path: Path) -> tuple[Any, ...]:
        found: list[Any] = []
        while (event := self._next()).__class__ is not SequenceEndEvent:
            at = (*path, len(found))
            self._lines[at] = self._count(event)
            is_mapping = event.__class__ is MappingStartEvent
            if len(found) >= MAX_MAPPINGS:
                self._check_length(len(found) + 1, at, is_mapping=is_mapping)
            if is_mapping and _starts_with_brace(event):
                self._braced.add(at)
            found.append(self._value(event, at))
        return tuple(found)

    def _count(self, event: Any) -> int:
        """Count a document, field or list item, and return its line."""
        line: int = event.start_mark.line + 1
        self._fields_left -= 1
        if self._fields_left < 0:
            message = f"the file has more than {MAX_FIELDS:,} fields and list items"
            raise _malformed(self._file, line, message, "split it into several files")
        return line

    def _check_length(self, length: int, at: Path, *, is_mapping: bool) -> None:
        if is_mapping and "spec" in at:
            message = f"the list {at[-2]!r} has more than {MAX_MAPPINGS:,} items"
            raise _malformed(self._file, self._lines[at], message, "divide them among several objects")
        if not is_mapping and length > MAX_VALUES:
            raise _malformed(self._file, self._lines[at], f"a list has more than {MAX_VALUES:,} values", "split it")

    def _scalar(self, event: Any, path: Path) -> Any:
        if not event.implicit[0]:
            return event.value.strip("\r\n")
        value = _scalar(event.value)
        if value.__class__ is not str:
            self._texts[path] = event.value
        return value

    def _problem(self, event: Any, message: str, hint: str) -> None:
        if len(self.problems) <= MAX_PROBLEMS:
            line = event.start_mark.line + 1
            self.problems.append(Problem(message=message, file=self._file, line=line, hint=hint))


def _starts_with_brace(event: Any) -> bool:
    """Whether a mapping is in braces. The one in `[a: b]` also has flow style, but no character starts it."""
    return bool(event.flow_style and event.end_mark.index > event.start_mark.index)


def _scalar(text: str) -> Any:
    if text in _CONSTANTS:
        return _CONSTANTS[text]
    if text[0] in _NUMBER_STARTS and NUMBER.match(text):
        return float(text) if "." in text or "e" in text or "E" in text else int(text)
    return text
