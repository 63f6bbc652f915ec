"""Generates docs/reference/cli.md from the commands' help: `python -m ovenbird.cli.reference`.

Never edit that page by hand: a test compares it with this module's output.
"""

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from ovenbird.cli.commands import INTERNAL, SECTIONS
from ovenbird.cli.main import cli

WIDTH = 120
COMMON = {
    ("-o, --output [table|json|yaml]", "Output format. [default: table]"): "-o FORMAT",
    ("--name TEXT", "Name of the lab; optional if there is only one. [env: OVENBIRD_LAB]"): "--name LAB",
}
"""The options that `HEAD` explains once, and their form in a usage line."""
BARE_USAGES = (["[OPTIONS]"], ["[OPTIONS]", "COMMAND [ARGS]..."])
"""They would only repeat the heading."""
HEAD = """# Command-line reference

This page lists every `ovenbird` command with its options. `scripts/reference-cli` generates it from the commands' help,
so do not edit it by hand. The Debian package installs the same reference as `man ovenbird`.

In a usage line, `-o FORMAT` (`--output`) is `table`, the default, `json` or `yaml`. `--name LAB` defaults to
`$OVENBIRD_LAB`, or to the only lab.

## Output

Commands print data on stdout and messages on stderr. With `-o json` or `-o yaml`, stdout holds exactly one document.
If the command fails, that document is `{"error": {code, message, subject, evidence, hint, exit_status, problems}}`. A
usage error that is found before `-o` has been parsed is printed as text on stderr. Colors are used only on terminals,
and never if `NO_COLOR` is set.

## Shell completion

The Debian package installs completion for bash, zsh and fish. For other installations, add
`eval "$(ovenbird completion bash)"` to `~/.bashrc`.

## Global options and exit codes"""


def page() -> str:
    """Return the whole page."""
    root = click.Context(cli, info_name="ovenbird")
    blocks = [HEAD, *_body(root)]
    for heading, section in {**SECTIONS, "Internal commands": INTERNAL}.items():
        blocks.append(f"## {heading}")
        for name in section:
            blocks += _command(root, name, level=3)
    return "\n\n".join(blocks) + "\n"


def _command(parent: click.Context, name: str, *, level: int) -> Iterator[str]:
    """Yield the Markdown blocks of a command and its subcommands."""
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    if command is None or command.hidden:
        return
    ctx = click.Context(command, info_name=name, parent=parent)
    yield f"{'#' * level} {_path(ctx)}"
    yield from _body(ctx)
    if isinstance(command, click.Group):
        for subcommand in command.list_commands(ctx):
            yield from _command(ctx, subcommand, level=level + 1)


def _path(ctx: click.Context) -> str:
    return f"{_path(ctx.parent)} {ctx.info_name}" if ctx.parent else str(ctx.info_name)


def _body(ctx: click.Context) -> Iterator[str]:
    """Yield a command's usage, description, options and examples."""
    command = ctx.command
    records = [one.get_help_record(ctx) for one in command.params if isinstance(one, click.Option)]
    options = [(names, _escaped(text)) for names, text in filter(None, records)]
    common = [f"[{COMMON[each]}]" for each in options if each in COMMON]
    if (usage := [*common, *command.collect_usage_pieces(ctx)]) not in BARE_USAGES or ctx.parent is None:
        yield _code("text", " ".join([_path(ctx), *usage]))
    yield from _paragraphs(command.help)
    if own := [(f"`{names}`", text) for names, text in options if (names, text) not in COMMON]:
        yield _table(("Option", "Description"), own)
    yield from _paragraphs(command.epilog)


def _paragraphs(text: str | None) -> Iterator[str]:
    for paragraph in filter(None, inspect.cleandoc(text or "").split("\n\n")):
        title, _, lines = paragraph.removeprefix("\b\n").partition("\n")
        if example := re.fullmatch(r"Examples?: (ovenbird .*)", paragraph):
            yield _code("sh", example[1])
        elif not paragraph.startswith("\b\n"):  # click's marker for text that keeps its line breaks
            yield textwrap.fill(_escaped(paragraph), WIDTH, break_long_words=False, break_on_hyphens=False)
        elif title.endswith(":"):
            lines = textwrap.dedent(lines)
            if not title.startswith("Example"):
                yield title
            yield _code("sh" if lines.startswith("ovenbird") else "text", lines)
        else:
            yield _code("text", f"{title}\n{lines}")


def _code(language: str, text: str) -> str:
    return f"```{language}\n{text.rstrip()}\n```"


def _table(headers: tuple[str, str], rows: list[tuple[str, str]]) -> str:
    # GitHub treats a vertical bar as a column separator even inside code.
    lines = [" | ".join(cell.replace("|", "\\|") for cell in row) for row in (headers, ("---", "---"), *rows)]
    return "\n".join(f"| {line} |" for line in lines)


def _escaped(text: str) -> str:
    """Return help text as one line of Markdown, with the markup characters outside code escaped."""
    return re.sub(r"(`[^`]*`)|[*<]", lambda found: found[1] or f"\\{found[0]}", " ".join(text.split()))


if __name__ == "__main__":
    click.echo(page(), nl=False)
