"""Command output: data goes to stdout as a table, JSON or YAML, and everything else goes to stderr.

With `-o json` or `-o yaml`, stdout holds exactly one document, even for an error (`{"error": ...}`), so scripts need to
read only one stream. All human-readable output passes through `emit` or `say`, which escape control characters. This
module must never import yaml or rich at the top level, because `ovenbird --help` imports it.
"""

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast
lazy import json
lazy import shutil
lazy import textwrap
lazy import traceback

import click

from ovenbird.model.errors import Bug, OvenbirdError, storage_error
from ovenbird.model.problems import collapse_similar
lazy from ovenbird.model.input.yaml_text import yaml_text

FORMATS = ("table", "json", "yaml")
_META = "ovenbird.output"
_chosen = "table"
"""The format selected with -o. It is kept outside click's context, which is gone when an error is reported."""

_CONTROL_CHARACTERS = "\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
"""Characters that move the cursor, break a line, change the text direction or cannot be encoded."""
_UNSAFE = re.compile(f"[{_CONTROL_CHARACTERS}]")
_PRINTED = re.compile(f"(\x1b\\[(?:[0-2]|3[1-7])m|[\\n\\t])|[{_CONTROL_CHARACTERS}]")
"""In text that we have formatted, line breaks, tabs and the colors of `click.style` are allowed."""
_IN_JSON = re.compile("[\x7f-\x9f\ud800-\udfff]")
"""Characters that JSON need not escape, but that a terminal may interpret or reject."""


def _remember(ctx: click.Context, _param: click.Parameter, value: str) -> str:
    """Save the selected format for error reporting."""
    global _chosen  # noqa: PLW0603 - one process runs one command
    _chosen = value
    return value


def output_option[F: Callable[..., Any]](function: F) -> F:
    """Add the option `-o table|json|yaml`, passed as `output`."""
    return click.option(
        "-o",
        "--output",
        type=click.Choice(FORMATS),
        default="table",
        show_default=True,
        is_eager=True,
        callback=_remember,
        help="Output format.",
    )(function)


def emit(data: Any, output: str, render: Callable[[], str]) -> None:
    """Print data on stdout as JSON, as YAML, or as the text that `render` returns."""
    text = _printable(render()) if output == "table" else dumped(data, output)
    if text:
        click.echo(text.rstrip("\n"))


def dumped(data: Any, output: str) -> str:
    """Return data as a JSON or YAML document."""
    if output == "json":
        text = json.dumps(data, indent=2, ensure_ascii=False)
        return _IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", text)

    return yaml_text(data)


def say(text: str) -> None:
    """Print a message for the user on stderr."""
    click.echo(_printable(text), err=True)


def visible(text: str) -> str:
    r"""Return untrusted text as one line, with control characters escaped, such as `\x1b`."""
    return _UNSAFE.sub(_escaped, text)


def escape_response(answer: Any) -> Any:
    """Apply `visible` to every string in a response, unless it will be printed as JSON or YAML."""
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
    """Format an age, such as "5 min ago"."""
    for unit, seconds, most in (("s", 1, 120), ("min", 60, 120), ("h", 3600, 48)):
        if age_s < seconds * most:
            return f"{max(0.0, age_s) / seconds:.0f} {unit} ago"
    return f"{age_s / 86400:.0f} days ago"


def _cell(value: Any) -> str:
    """Return a value as one line, keeping its color."""
    return _printable(str(value)).replace("\n", "\\n")


def outline(data: Any, indent: int = 0) -> str:
    """Return nested data as indented `key: value` lines."""
    pad = "  " * indent
    lines = []
    pairs = data.items() if isinstance(data, Mapping) else (("-", item) for item in data)
    for key, value in pairs:
        label = f"{pad}-" if key == "-" else f"{pad}{visible(str(key))}:"
        if isinstance(value, Mapping) and value and key == "-":
            lines.append(f"{label} {outline(value, indent + 1).lstrip()}")
        elif isinstance(value, Mapping | list | tuple) and value:
            lines += [label, outline(value, indent + 1)]
        else:
            lines.append(f"{label} {scalar(value)}")
    return "\n".join(lines)


def scalar(value: Any) -> str:
    """Format a value in YAML style; an empty value is `-`."""
    if value is None or value == "" or value in ([], {}, ()):
        return "-"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Mapping):
        return ", ".join(f"{key}={scalar(item)}" for key, item in value.items())
    if isinstance(value, list | tuple):
        return ", ".join(_flow(item) for item in value)
    return visible(str(value))


def with_empties(value: Any) -> Any:
    """Replace the empty mappings and lists in a field of a spec with `{}` and `[]`, because they differ from unset."""
    if isinstance(value, Mapping):
        return {key: with_empties(item) for key, item in value.items()} or "{}"
    return ([with_empties(item) for item in value] or "[]") if isinstance(value, list | tuple) else value


def _flow(value: Any) -> str:
    """Format a list item in flow style, so that its end is clear: {protocol: tcp, ports: [80, 443]}."""
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{key}: {_flow(item)}' for key, item in value.items())}}}"
    return f"[{scalar(value)}]" if isinstance(value, list | tuple) else scalar(value)


def report_error(error: OvenbirdError) -> None:
    """Report an error: as a document on stdout with -o json or -o yaml, otherwise as text on stderr."""
    if _chosen in ("json", "yaml"):
        click.echo(dumped({"error": error.to_json()}, _chosen).rstrip("\n"))
    else:
        say(rendered(error))


def rendered(error: OvenbirdError) -> str:
    """Return an error as text: the message, one line per problem, the evidence and the hint."""
    subject = f"{error.subject}: " if error.subject and error.subject not in error.message else ""
    lines = [f"{click.style('error:', fg='red', bold=True)} {_indented(subject + error.message)}"]
    lines += [visible(problem.render()) for problem in collapse_similar(error.problems)]
    if error.evidence:
        lines.append(f"info: {_indented(error.evidence)}")
    if error.hint:
        lines.append(f"hint: {_indented(error.hint)}")
    return "\n".join(lines)


def _indented(text: str) -> str:
    """Indent the continuation lines of a text, such as command output, so that none looks like one of our labels."""
    return "\n      ".join(visible(line.expandtabs(4)) for line in text.rstrip("\n").split("\n"))


def report_bug(error: Exception) -> int:
    """Report an unexpected exception with its traceback on stderr, and return the exit status."""
    if (known := storage_error(error)) is not None:
        report_error(known)
        return known.exit_status
    say("".join(traceback.format_exception(error)).rstrip("\n"))
    report_error(
        Bug(
            f"{type(error).__name__}: {error}",
            hint="this is a bug in Ovenbird; please report it with the traceback above",
        )
    )
    return Bug.exit_status


WIDE = "wide"
MIN_WRAP_WIDTH = 20
"""A last column narrower than this is not wrapped, because it would be unreadable."""


def wide_output_option[F: Callable[..., Any]](function: F) -> F:
    """Add the option -o with the additional choice `wide`.

    Output to a file or pipe is never wrapped, so scripts get one line per row.
    """
    decorated: Any = output_option(function)
    decorated.__click_params__[-1].type = click.Choice((*FORMATS, WIDE))
    return cast("F", decorated)


def wrapped_table(headers: Sequence[str], rows: Sequence[Sequence[Any]]) -> str:
    """Return a table whose last column is wrapped at the terminal's width."""
    text = table(headers, rows)
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else 0
    lines = text.splitlines()
    start = len(lines[0]) - len(headers[-1])
    if width - start < MIN_WRAP_WIDTH:
        return text
    return "\n".join(part for line in lines for part in _wrapped(line, start, width))


def _wrapped(line: str, start: int, width: int) -> list[str]:
    if len(line) <= width:
        return [line]
    first, *others = textwrap.wrap(line[start:], width - start, break_on_hyphens=False)
    return [line[:start] + first, *(" " * start + other for other in others)]


_LABELS = {
    # The state of a database member.
    "lives": "up",
    "away": "down",
    "gone for good": "permanently lost",
    "is to leave": "to be removed",
    # The impact of a host's failure.
    "weaker": "degraded",
    "goes on": "continues",
}


def label(value: str) -> str:
    """Return the text for a member's state or a failure's impact."""
    return _LABELS.get(value, value)
