"""The man page ovenbird(1), generated from the commands' own help."""

import inspect
from collections.abc import Iterable, Iterator
from datetime import datetime

import click

from ovenbird.cli.commands import INTERNAL, SECTIONS
from ovenbird.cli.main import cli

_END = """.SH FILES
.TP
.I /etc/ovenbird
This host's keys and configuration.
.TP
.I /var/lib/ovenbird
This host's state.
.TP
.I /usr/share/doc/ovenbird
The documentation, which \\fBovenbird docs\\fR also prints, and examples.
.SH SEE ALSO
.BR ovn\\-architecture (7),
.BR ovn\\-nbctl (8),
.BR ovs\\-vsctl (8)
"""


def man_page(version: str, time: datetime) -> str:
    """Return the page's source."""
    root = click.Context(cli, info_name="ovenbird")
    lines = [
        f'.TH OVENBIRD 1 {time:%Y-%m-%d} "Ovenbird {version}"',
        ".ad l",
        ".nh",
        ".SH NAME",
        r"ovenbird \- run a highly available OVN network on Linux hosts",
        ".SH SYNOPSIS",
        _usage(root),
        ".SH DESCRIPTION",
        *_paragraphs(cli.help),
        *_paragraphs(cli.epilog),
        ".SH OPTIONS",
        *_options(root),
    ]
    for heading, section in {**SECTIONS, "Internal commands": INTERNAL}.items():
        lines += [f".SH {heading.upper()}", *_commands(root, section)]
    return "\n".join([*lines, _END])


def _commands(parent: click.Context, names: Iterable[str]) -> Iterator[str]:
    """Yield the sections of these commands of a group, and of their subcommands."""
    assert isinstance(parent.command, click.Group)
    for name in names:
        command = parent.command.get_command(parent, name)
        if command is not None and not command.hidden:
            ctx = click.Context(command, info_name=name, parent=parent)
            yield from (f".SS {_escaped(_path(ctx))}", _usage(ctx))
            yield from (*_paragraphs(command.help), *_options(ctx), *_paragraphs(command.epilog))
            if isinstance(command, click.Group):
                yield from _commands(ctx, command.list_commands(ctx))


def _path(ctx: click.Context) -> str:
    return f"{_path(ctx.parent)} {ctx.info_name}" if ctx.parent else str(ctx.info_name)


def _usage(ctx: click.Context) -> str:
    return rf"\fB{_escaped(_path(ctx))}\fR {_escaped(' '.join(ctx.command.collect_usage_pieces(ctx)))}"


def _options(ctx: click.Context) -> Iterator[str]:
    for parameter in ctx.command.params:
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(ctx)):
            names = _escaped(record[0]).replace("|", r"|\:")  # a long list of choices may be broken
            yield from (".TP", rf"\fB{names}\fR", _escaped(" ".join(record[1].split())))


def _paragraphs(text: str | None) -> Iterator[str]:
    for paragraph in filter(None, inspect.cleandoc(text or "").split("\n\n")):
        yield ".PP"
        if paragraph.startswith("\b\n"):  # click's marker for text that keeps its line breaks
            yield from (".nf", *map(_escaped, paragraph.splitlines()[1:]), ".fi")
        else:
            yield _escaped(" ".join(paragraph.split()))


def _escaped(line: str) -> str:
    """Escape a line so that it is printed verbatim and can be pasted into a shell."""
    line = line.translate({ord("\\"): r"\e", ord("-"): r"\-", ord("'"): r"\(aq", ord("`"): r"\(ga", ord("~"): r"\(ti"})
    return rf"\&{line}" if line.startswith(".") else line
