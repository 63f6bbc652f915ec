"""Text that people write to documents: multi-document YAML (or JSON) of declared objects, with all problems at once.

A good document takes the short way: one pass over the YAML, one validation. A bad one is explained: every problem of
the file, each with its line, in one UserError. Rules between objects are not here: see `ovenbird.plan.admission.admit`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from pydantic import ValidationError

from ovenbird.model.errors import Problem, UserError
from ovenbird.model.explain import did_you_mean, explain, fields_at, name_hint
from ovenbird.model.located_yaml import Located, Path, load
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects import KINDS, Declared, Key, Router, Spec
from ovenbird.model.problems import collapse_similar, count_text

_NAME = re.compile(NAME_PATTERN)
_FIELDS = frozenset({"kind", "name", "spec"})
_KINDS_BY_LOWERCASE = {kind.lower(): kind for kind in KINDS}
_OUTPUT_ONLY_FIELDS = frozenset({"assigned", "revision", "objects"})
"""Fields beside these that `ovenbird get -o json` prints."""
_OTHER_FILES = {
    "hosts": ("this is a cluster file, no declaration", "it belongs to /etc/ovenbird/cluster.yaml of each host"),
    "nodes": ("this is a lab file, no declaration", "use it with `ovenbird lab up --file`"),
}
"""Field that only another sort of file has -> what to say."""


@dataclass(frozen=True, slots=True)
class Document:
    """One object that somebody asks for, and where they wrote it."""

    kind: str
    name: str
    spec: Spec
    file: str = ""
    line: int = 0
    """1-based line of the document's first field; 0 when it was not read from text."""
    located: Located | None = field(default=None, repr=False, compare=False)
    was: Declared | None = field(default=None, repr=False, compare=False)
    """The object as it was once, to be brought back with the addresses that it had."""

    @property
    def key(self) -> Key:
        """Identity of the object asked for."""
        return Key(self.kind, self.name)

    def problem(self, message: str, *path: str | int, hint: str = "") -> Problem:
        """Return a problem of this document at a field of its spec, e.g. `"external", "address"`."""
        line = self.located.line_of(("spec", *path)) if self.located else self.line
        return Problem(message=message, file=self.file, line=line, kind=self.kind, name=self.name, hint=hint)


def parse_documents(text: str, file: str = "") -> tuple[Document, ...]:
    """Return the documents of a text; those that are empty or only comments are skipped.

    `file` is only for messages. Raises UserError (`bad_input`) that carries every problem of the text.
    """
    located, problems = load(text, file)
    documents: list[Document] = []
    first: dict[Key, Located] = {}
    for each in (part for whole in located for part in _parts(whole)):
        reader = _Reader(each, file)
        if document := reader.document():
            documents.append(document)
        problems += reader.problems
        if (key := reader.key) and (before := first.setdefault(key, each)) is not each:
            message = f"declared twice; first on line {before.line}"
            problems.append(reader.problem(message, ("name",), "keep one of them"))
    if problems:
        raise bad_input(file, problems)
    return tuple(documents)


def bad_input(file: str, problems: Sequence[Problem]) -> UserError:
    """Return the error of a file with its problems in the order of their lines."""
    message = f"{count_text(problems)} in {file or 'the input'}"
    hint = "nothing was changed; correct the file and apply it again"
    return UserError(message, subject=file, hint=hint, problems=collapse_similar(problems))


def canonical_kind(text: str) -> str:
    """Return the kind that is written so, in capitals or not, with or without dashes; "" when there is none."""
    return text if text in KINDS else _KINDS_BY_LOWERCASE.get(re.sub("[-_ ]", "", text.lower()), "")


def _parts(whole: Located) -> Iterator[Located]:
    """Yield the documents of one YAML document: itself, or those of a list, as other tools write them."""
    value = whole.value
    if isinstance(value, tuple):
        yield from whole.items(())
    elif isinstance(value, dict) and value.get("kind") == "List" and isinstance(value.get("items"), tuple):
        yield from whole.items(("items",))
    else:
        yield whole


def _alias_external_paths(lines: dict[Path, int]) -> None:
    """Give each field of a router's list of external networks the path too that it has as the main or a further leg."""
    for path, line in [*lines.items()]:
        match path:
            case ("spec", "external", 0, *field):
                lines.setdefault(("spec", "external", *field), line)
            case ("spec", "external", int() as at, *field):
                lines.setdefault(("spec", "further", at - 1, *field), line)


class _Reader:
    """Reads one YAML document."""

    def __init__(self, located: Located, file: str) -> None:
        self._located = located
        self._file = file
        self.key: Key | None = None
        self.problems: list[Problem] = []

    def document(self) -> Document | None:
        """Return the document, or None with `problems` saying why not."""
        value = self._located.value
        if not isinstance(value, dict):
            self._report("a document must be a mapping with the fields kind, name and spec", ())
            return None
        kind, name = value.get("kind"), value.get("name")
        if kind is None and (other := next((each for each in _OTHER_FILES if each in value), "")):
            message, hint = _OTHER_FILES[other]
            self._report(message, (), hint)
            return None
        model = KINDS.get(canonical_kind(kind)) if isinstance(kind, str) else None
        if model is None:
            self._explain_kind(kind, value)
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            self._explain_name(name)
        elif model:
            self.key = Key(model.__name__, name)
        if not _FIELDS.issuperset(value):
            self._explain_fields(value)
        if model is Router:
            _alias_external_paths(self._located.lines)
        spec = self._spec(model, value.get("spec")) if model else None
        if not spec or not self.key or self.problems:
            return None
        return Document(self.key.kind, self.key.name, spec, self._file, self._located.line, self._located)

    def _spec(self, model: type[Spec], value: Any) -> Spec | None:
        try:
            # An absent spec is an empty one, so that what is missing in it is said by name.
            return model.model_validate({} if value is None else value, strict=True)
        except ValidationError as error:
            for path, message, hint in explain(error, model, self._spec_texts()):
                said = message if path or isinstance(value, dict) else "'spec' must be a mapping of fields"
                self._report(said, ("spec", *path), hint)
            return None

    def _spec_texts(self) -> dict[Path, str]:
        return {path[1:]: text for path, text in self._located.texts.items() if path[0] == "spec"}

    def _explain_kind(self, kind: Any, value: dict[str, Any]) -> None:
        if kind is None:
            self._report("'kind' is missing", ("kind",), f"known: {', '.join(KINDS)}")
        elif isinstance(kind, str):
            self._report(f"unknown kind {kind!r}", ("kind",), did_you_mean(kind, KINDS))
        else:
            self._report("'kind' must be text", ("kind",), f"known: {', '.join(KINDS)}")

    def _explain_name(self, name: Any) -> None:
        if name is None:
            self._report("'name' is missing", ("name",), "every object has a name, unique in its kind")
        elif isinstance(name, str):
            self._report(f"{name!r} is not a valid name", ("name",), name_hint(name))
        else:
            written = self._located.texts.get(("name",), "")
            hint = f'put it in quotes: "{written}"' if written else ""
            self._report("'name' must be text", ("name",), hint)

    def _explain_fields(self, value: dict[str, Any]) -> None:
        for each in value.keys() - _FIELDS:
            if each == "metadata":
                hint = "write the name at the top: 'name: ...'"
            elif each in _OUTPUT_ONLY_FIELDS:
                hint = "this is what `ovenbird get -o json` prints; declarations are printed by `ovenbird get -o yaml`"
            elif each in fields_at(KINDS.get(canonical_kind(str(value.get("kind"))), Spec), ()):
                hint = f"move {each!r} into 'spec', indented"
            else:
                hint = did_you_mean(each, _FIELDS)
            self._report(f"unknown field {each!r}", (each,), hint)

    def problem(self, message: str, path: Path, hint: str = "") -> Problem:
        """Return a problem at a path of the whole document."""
        value = self._located.value
        kind, name = (value.get("kind"), value.get("name")) if isinstance(value, dict) else (None, None)
        known = isinstance(kind, str) and isinstance(name, str)
        return Problem(
            message=message,
            file=self._file,
            line=self._located.line_of(path),
            kind=str(kind) if known else "",
            name=str(name) if known else "",
            hint=hint,
        )

    def _report(self, message: str, path: Path, hint: str = "") -> None:
        self.problems.append(self.problem(message, path, hint))
