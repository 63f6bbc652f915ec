"""Generates docs/cli.md from the commands' help: `python -m ovenbird.cli.reference`.

Never edit that page by hand: a test compares it with this module's output.
"""

from __future__ import annotations

from collections.abc import Iterator

import click

from ovenbird.cli.main import cli

HEAD = """# Commands

Written by `scripts/reference-cli` from the commands' own help; do not edit.

Data goes to stdout, talk to stderr. With `-o json` or `-o yaml`, stdout holds exactly one document; if the command
fails, that document is `{"error": {code, message, subject, evidence, hint, exit_status, problems}}`. Usage errors are
always text on stderr. Colours are used on terminals only, and not with `NO_COLOR` set.

The Debian package installs this reference as `man ovenbird`, and completion for bash, zsh and fish. Without it:
`eval "$(ovenbird completion bash)"`.
"""


def page() -> str:
    """Return the whole page."""
    root = click.Context(cli, info_name="ovenbird")
    lines = [HEAD, *_options(cli, root), "", "```", click.unstyle(_epilog(cli)), "```"]
    for name in cli.list_commands(root):
        command = cli.get_command(root, name)
        assert command is not None
        lines += _section(command, f"ovenbird {name}", root)
    return "\n".join(lines).rstrip() + "\n"


def _section(command: click.Command, path: str, parent: click.Context) -> Iterator[str]:
    ctx = click.Context(command, info_name=path.rsplit(" ", 1)[-1], parent=parent)
    if isinstance(command, click.Group):
        yield from ("", f"## {path}", "", _text(command))
        if command.invoke_without_command:
            yield from _options(command, ctx)
            yield from ("", _epilog(command))
        for name in command.list_commands(ctx):
            inner = command.get_command(ctx, name)
            if inner is not None and not inner.hidden:
                yield from _section(inner, f"{path} {name}", ctx)
        return
    level = "##" if path.count(" ") == 1 else "###"
    yield from ("", f"{level} {path}", "", "```", " ".join([path, *command.collect_usage_pieces(ctx)]), "```", "")
    yield _text(command)
    yield from _options(command, ctx)
    if command.epilog:
        yield from ("", _epilog(command))


def _text(command: click.Command) -> str:
    paragraphs = (command.help or "").replace("\b", "").split("\n\n")
    return "\n\n".join(" ".join(paragraph.split()) for paragraph in paragraphs)


def _epilog(command: click.Command) -> str:
    return (command.epilog or "").replace("\b\n", "").strip("\n")


def _options(command: click.Command, ctx: click.Context) -> Iterator[str]:
    told = [record for parameter in command.get_params(ctx) if (record := parameter.get_help_record(ctx))]
    records = [(names, text) for names, text in told if text and "--help" not in names]
    if records:
        yield from ("", "| option | |", "|---|---|")
    for names, text in records:
        # GitHub treats a vertical bar as a column separator even inside code.
        yield "| `{}` | {} |".format(names.replace("|", "\\|"), " ".join(text.split()).replace("|", "\\|"))


if __name__ == "__main__":
    click.echo(page(), nl=False)
