"""Parses and renders manifests: multi-document YAML or JSON with declared objects.

A valid document takes one pass over the YAML and one validation. For invalid input, one UserError reports every problem
of the file with its line. Rules that involve several objects are in `ovenbird.plan.admission.admit`.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, starmap
from typing import Any, Protocol

from pydantic import ValidationError

from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.explain import did_you_mean, explain, fields_at, name_hint
from ovenbird.model.input.spellings import ignored_keys, normalized
from ovenbird.model.input.yaml import Located, Path, load
from ovenbird.model.input.yaml_text import yaml_documents
from ovenbird.model.limits import MAX_MANIFEST_BYTES, MAX_OBJECTS, too_large_manifests, too_many_objects
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects.kinds import KINDS, Declared, Key, Router, Spec
from ovenbird.model.problems import MAX_PROBLEMS, collapse_similar, count_text

_NAME = re.compile(NAME_PATTERN)
_FIELDS = frozenset({"kind", "name", "spec"})
_KINDS_BY_LOWERCASE = {kind.lower(): kind for kind in KINDS}
_OUTPUT_ONLY_FIELDS = frozenset({"assigned", "revision", "objects"})
"""Additional top-level fields in the output of `ovenbird get -o json`."""
_OTHER_FILES = {
    "hosts": ("this is a cluster file, not a manifest", "install it as /etc/ovenbird/cluster.yaml on each host"),
    "nodes": ("this is a lab file, not a manifest", "use it with `ovenbird lab up --file`"),
}
"""A field that identifies another type of file -> message and hint."""


@dataclass(frozen=True, slots=True)
class Document:
    """One object in a manifest, with its location."""

    kind: str
    name: str
    spec: Spec
    file: str = ""
    line: int = 0
    """1-based line of the document's first field; 0 when it was not read from text."""
    located: Located | None = field(default=None, repr=False, compare=False)
    was: Declared | None = field(default=None, repr=False, compare=False)
    """An earlier state of the object, whose assigned addresses are to be restored."""
    warnings: tuple[Problem, ...] = field(default=(), repr=False, compare=False)

    @property
    def key(self) -> Key:
        """The kind and name of the object."""
        return Key(self.kind, self.name)

    def problem(self, message: str, *path: str | int, hint: str = "") -> Problem:
        """Return a problem located at a field of this document's spec, e.g. `"external", "address"`."""
        line = self.located.line_of(("spec", *path)) if self.located else self.line
        return Problem(message=message, file=self.file, line=line, kind=self.kind, name=self.name, hint=hint)


def parse_documents(text: str, file: str = "") -> tuple[Document, ...]:
    """Parse a manifest, skipping documents that are empty or contain only comments.

    `file` is used only in messages. Raises UserError (`bad_input`) with all problems.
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
            problems.append(reader.problem(message, ("name",), "remove the duplicate"))
        if len(problems) > MAX_PROBLEMS:
            problems.append(Problem(message="the rest of the file was not checked", file=file, line=each.line))
            break
    if problems:
        raise bad_input(file, problems)
    return tuple(documents)


def parse_files(files: Sequence[tuple[str, str]]) -> list[Document]:
    """Return the documents of pairs of a file name and a text. Raises one UserError with the problems of all of them.

    Large files take seconds: call this in a thread.
    """
    if sum(len(text) for _, text in files) > MAX_MANIFEST_BYTES:
        raise too_large_manifests()
    documents: list[Document] = []
    problems: list[Problem] = []
    names: list[str] = []
    for file, text in files:
        try:
            documents += parse_documents(text, file)
        except UserError as error:
            problems += error.problems or [Problem(message=error.message, file=file, hint=error.hint)]
            names.append(file)
        if len(documents) > MAX_OBJECTS:
            raise too_many_objects()
    if problems:
        raise bad_input(", ".join(filter(None, names)), problems)
    return documents


def bad_input(file: str, problems: Sequence[Problem]) -> UserError:
    """Return the error for an invalid file, with its problems in line order."""
    message = f"{count_text(problems)} in {file or 'the input'}"
    hint = "nothing was changed; correct the file and apply it again"
    return UserError(message, subject=file, hint=hint, problems=collapse_similar(problems))


def canonical_kind(text: str) -> str:
    """Return the kind that a text names, ignoring case and separators, or "" if there is none."""
    return text if text in KINDS else _KINDS_BY_LOWERCASE.get(re.sub("[-_ ]", "", text.lower()), "")


def _parts(whole: Located) -> Iterator[Located]:
    """Yield the objects in one YAML document: the document itself, or its items if it is a list."""
    value = whole.value
    if isinstance(value, tuple):
        yield from whole.items(())
    elif isinstance(value, dict) and value.get("kind") == "List" and isinstance(value.get("items"), tuple):
        yield from whole.items(("items",))
    else:
        yield whole


def _alias_external_paths(lines: dict[Path, int]) -> None:
    """Record the lines of a list-valued `external` under the paths `external` and `further`, where its items go."""
    for path, line in [*lines.items()]:
        match path:
            case ("spec", "external", 0, *field):
                lines.setdefault(("spec", "external", *field), line)
            case ("spec", "external", int() as at, *field):
                lines.setdefault(("spec", "further", at - 1, *field), line)


class _Reader:
    """Validates one YAML document."""

    def __init__(self, located: Located, file: str) -> None:
        self._located = located
        self._file = file
        self.key: Key | None = None
        self.problems: list[Problem] = []

    def document(self) -> Document | None:
        """Return the document, or return None and record the reasons in `problems`."""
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
        given = normalized(model, value.get("spec"), ("spec",), self._located) if model else None
        if model is Router:
            _alias_external_paths(self._located.lines)
        spec = self._spec(model, given) if model else None
        if not spec or not self.key or self.problems:
            return None
        located = self._located
        warnings = tuple(starmap(self.problem, ignored_keys(given, ("spec",), located))) if located.texts else ()
        return Document(self.key.kind, self.key.name, spec, self._file, located.line, located, warnings=warnings)

    def _spec(self, model: type[Spec], value: Any) -> Spec | None:
        try:
            # Treat an absent spec as empty, so that the missing fields are reported by name.
            return model.model_validate({} if value is None else value, strict=True)
        except ValidationError as error:
            for path, message, hint in explain(error, model, self._spec_texts()):
                text = message if path or isinstance(value, dict) else "'spec' must be a mapping of fields"
                self._report(text, ("spec", *path), hint)
            return None

    def _spec_texts(self) -> dict[Path, str]:
        return {path[1:]: text for path, text in self._located.texts.items() if path[0] == "spec"}

    def _explain_kind(self, kind: Any, value: dict[str, Any]) -> None:
        if kind is None:
            self._report("'kind' is missing", ("kind",), f"known: {', '.join(KINDS)}")
        elif isinstance(kind, str):
            is_vip = re.fullmatch("vip|virtual.?ip", kind.lower())
            hint = "a virtual IP is a Port with 'holders', or a LoadBalancer" if is_vip else did_you_mean(kind, KINDS)
            self._report(f"unknown kind {kind!r}", ("kind",), hint)
        else:
            self._report("'kind' must be a string", ("kind",), f"known: {', '.join(KINDS)}")

    def _explain_name(self, name: Any) -> None:
        if name is None:
            self._report("'name' is missing", ("name",), "every object needs a name that is unique within its kind")
        elif isinstance(name, str):
            self._report(f"{name!r} is not a valid name", ("name",), name_hint(name))
        else:
            written = self._located.texts.get(("name",), "")
            hint = f'put it in quotes: "{written}"' if written else ""
            self._report("'name' must be a string", ("name",), hint)

    def _explain_fields(self, value: dict[str, Any]) -> None:
        for each in islice(value.keys() - _FIELDS, MAX_PROBLEMS + 1):
            if each == "metadata":
                hint = "put 'name' at the top level, next to 'kind', and 'labels' under 'spec'"
            elif each in _OUTPUT_ONLY_FIELDS:
                hint = (
                    "this field is from the output of `ovenbird get -o json`; use `ovenbird get -o yaml` to "
                    "print a manifest"
                )
            elif each in fields_at(KINDS.get(canonical_kind(str(value.get("kind"))), Spec), ()):
                hint = f"indent {each!r} under 'spec'"
            else:
                hint = did_you_mean(each, _FIELDS)
            self._report(f"unknown field {each!r}", (each,), hint)

    def problem(self, message: str, path: Path, hint: str = "") -> Problem:
        """Return a problem located at a path from the root of the document."""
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


def spec_to_json(spec: Spec) -> dict[str, Any]:
    """Return a spec as JSON values, omitting fields that have their default."""
    return spec.model_dump(mode="json", exclude_defaults=True)


class Named(Protocol):
    """The attributes that documents and declared objects have in common."""

    @property
    def kind(self) -> str: ...  # noqa: D102
    @property
    def name(self) -> str: ...  # noqa: D102
    @property
    def spec(self) -> Spec: ...  # noqa: D102


def render_documents(objects: Iterable[Named]) -> str:
    """Return multi-document YAML that `parse_documents` parses into the same specs.

    Values that admission assigned are never printed: an object that did not request an address must not start to.
    """
    documents: list[dict[str, Any]] = [
        {"kind": each.kind, "name": each.name, "spec": spec_to_json(each.spec)} for each in objects
    ]
    return yaml_documents(documents, separated=len(documents) > 1)
