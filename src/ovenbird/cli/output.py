"""How verbs talk: data to stdout as table, JSON or YAML; everything else to stderr; errors as one clear block.

With `-o json` or `-o yaml`, stdout always holds exactly one document, an error included (`{"error": ...}`), so that a
script never has to look in two places. What people read never steers their terminal: everything printed for them
passes `emit` or `say`. This module must never import yaml or rich at its top: it is on the path of `ovenbird --help`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

import click

from ovenbird.model.errors import Bug, OvenbirdError
from ovenbird.model.problems import collapse_similar

FORMATS = ("table", "json", "yaml")
_META = "ovenbird.output"
_chosen = "table"
"""What -o chose; kept beside click's context, because an error is reported after the context has gone."""

_CONTROL_CHARACTERS = "\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
"""Characters that move a terminal's cursor, break or turn a line, or cannot be written at all."""
_UNSAFE = re.compile(f"[{_CONTROL_CHARACTERS}]")
_PRINTED = re.compile(f"(\x1b\\[(?:[0-2]|3[1-7])m|[\\n\\t])|[{_CONTROL_CHARACTERS}]")
"""In what we have laid out, line breaks and the colours of `click.style` are ours."""
_IN_JSON = re.compile("[\x7f-\x9f\ud800-\udfff]")
"""What JSON need not escape, and a terminal may obey or refuse."""

F = TypeVar("F", bound=Callable[..., Any])


def _remember(ctx: click.Context, _param: click.Parameter, value: str) -> str:
    """Note the chosen format where the reporting of errors finds it."""
    global _chosen  # noqa: PLW0603 - one process runs one command
    _chosen = value
    return value


def output_option(function: F) -> F:
    """Give a verb the option `-o table|json|yaml`, passed as `output`."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(FORMATS),
        default="table",
        show_default=True,
        is_eager=True,
        callback=_remember,
        help="Form of the answer on stdout.",
    )(function)


def emit(data: Any, output: str, render: Callable[[], str]) -> None:
    """Print data on stdout: as JSON, as YAML, or as what `render` returns for people."""
    text = _printable(render()) if output == "table" else dumped(data, output)
    if text:
        click.echo(text.rstrip("\n"))


def dumped(data: Any, output: str) -> str:
    """Return data as a JSON or YAML document."""
    if output == "json":
        text = json.dumps(data, indent=2, ensure_ascii=False)
        return _IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
    from ovenbird.model.yaml_text import yaml_text

    return yaml_text(data)


def say(text: str) -> None:
    """Tell a person something beside the data (stderr)."""
    click.echo(_printable(text), err=True)


def visible(text: str) -> str:
    r"""Return a text that others have written as one line, with what would steer a terminal written out: `\x1b`."""
    return _UNSAFE.sub(_escaped, text)


def escape_response(answer: Any) -> Any:
    """Return a server's answer with every text in it `visible`; just as it is if it will be printed as data."""
    return answer if _chosen in ("json", "yaml") else _visible(answer)


def _visible(data: Any) -> Any:
    if isinstance(data, str):
        return visible(data)
    if isinstance(data, Mapping):
        return {_visible(key): _visible(value) for key, value in data.items()}
    return [_visible(each) for each in data] if isinstance(data, list) else data


def _printable(text: str) -> str:
    return _PRINTED.sub(lambda found: found[1] or _escaped(found), text)


def _escaped(found: re.Match[str]) -> str:
    return found[0].encode("unicode_escape").decode("ascii")


def table(headers: Sequence[str], rows: Sequence[Sequence[Any]]) -> str:
    """Return columns aligned with two spaces between them; empty cells are shown as `-`."""
    cells = [[str(header).upper() for header in headers]]
    cells += [["-" if value in (None, "") else _cell(value) for value in row] for row in rows]
    widths = [max(len(click.unstyle(row[column])) for row in cells) for column in range(len(headers))]
    return "\n".join(
        "  ".join(
            cell + " " * (width - len(click.unstyle(cell))) for cell, width in zip(row, widths, strict=True)
        ).rstrip()
        for row in cells
    )


def ago(age_s: float) -> str:
    """Return how long ago something was, in words."""
    for unit, seconds, most in (("s", 1, 120), ("min", 60, 120), ("h", 3600, 48)):
        if age_s < seconds * most:
            return f"{max(0.0, age_s) / seconds:.0f} {unit} ago"
    return f"{age_s / 86400:.0f} days ago"


def _cell(value: Any) -> str:
    """Return a value on one line; it may have a colour."""
    return _printable(str(value)).replace("\n", "\\n")


def outline(data: Any, indent: int = 0) -> str:
    """Return nested data as indented `key: value` lines, for people."""
    pad = "  " * indent
    lines = []
    pairs = data.items() if isinstance(data, Mapping) else (("-", item) for item in data)
    for key, value in pairs:
        label = f"{pad}-" if key == "-" else f"{pad}{visible(str(key))}:"
        if isinstance(value, Mapping | list | tuple) and value:
            lines += [label, outline(value, indent + 1)]
        else:
            lines.append(f"{label} {scalar(value)}")
    return "\n".join(lines)


def scalar(value: Any) -> str:
    """Return one value as YAML's readers would write it; nothing is `-`."""
    if value is None or value == "" or value in ([], {}, ()):
        return "-"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Mapping):
        return ", ".join(f"{key}={scalar(item)}" for key, item in value.items())
    if isinstance(value, list | tuple):
        return ", ".join(_flow(item) for item in value)
    return visible(str(value))


def _flow(value: Any) -> str:
    """Return an item of a list so that its end is seen: {protocol: tcp, ports: [80, 443]}."""
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{key}: {_flow(item)}' for key, item in value.items())}}}"
    return f"[{scalar(value)}]" if isinstance(value, list | tuple) else scalar(value)


def report_error(error: OvenbirdError) -> None:
    """Tell an error: one JSON or YAML document on stdout if data was asked for so, else a block on stderr."""
    if _chosen in ("json", "yaml"):
        click.echo(dumped({"error": error.to_json()}, _chosen).rstrip("\n"))
    else:
        say(rendered(error))


def rendered(error: OvenbirdError) -> str:
    """Return the block that people read: what happened, each problem on a line of its own, evidence, next step."""
    subject = f"{error.subject}: " if error.subject and error.subject not in error.message else ""
    lines = [f"{click.style('error:', fg='red', bold=True)} {_indented(subject + error.message)}"]
    lines += [visible(problem.render()) for problem in collapse_similar(error.problems)]
    if error.evidence:
        lines.append(f"seen: {_indented(error.evidence)}")
    if error.hint:
        lines.append(f"hint: {_indented(error.hint)}")
    return "\n".join(lines)


def _indented(text: str) -> str:
    """Return a text of perhaps several lines, as the output of a command is, none of which looks like one of ours."""
    return "\n      ".join(visible(line.expandtabs(4)) for line in text.rstrip("\n").split("\n"))


def report_bug(error: Exception) -> int:
    """Tell a failure that is ours, with its traceback on stderr, and return its exit status."""
    import traceback

    say("".join(traceback.format_exception(error)).rstrip("\n"))
    report_error(
        Bug(f"{type(error).__name__}: {error}", hint="this is a bug of Ovenbird; please report it with the lines above")
    )
    return Bug.exit_status
