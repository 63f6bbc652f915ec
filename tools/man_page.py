"""The man page ovenbird(1), generated from the commands' own help."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from datetime import datetime

import click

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
        r"ovenbird \- keep an OVN network up",
        ".SH SYNOPSIS",
        _usage(root),
        ".SH DESCRIPTION",
        *_paragraphs(cli.help),
        *_paragraphs(cli.epilog),
        ".SH OPTIONS",
        *_options(root),
        ".SH COMMANDS",
        *_commands(root),
    ]
    return "\n".join([*lines, _END])


def _commands(parent: click.Context) -> Iterator[str]:
    group = parent.command
    if not isinstance(group, click.Group):
        return
    for name in group.list_commands(parent):
        command = group.get_command(parent, name)
        if command is not None and not command.hidden:
            ctx = click.Context(command, info_name=name, parent=parent)
            yield from (f".SS {_escaped(_path(ctx))}", _usage(ctx))
            yield from (*_paragraphs(command.help), *_options(ctx), *_paragraphs(command.epilog), *_commands(ctx))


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
        if paragraph.startswith("\b\n"):  # click's mark for text that keeps its lines
            yield from (".nf", *map(_escaped, paragraph.splitlines()[1:]), ".fi")
        else:
            yield _escaped(" ".join(paragraph.split()))


def _escaped(line: str) -> str:
    """Return a line so that it is printed, and can be copied to a shell, as it is."""
    line = line.translate({ord("\\"): r"\e", ord("-"): r"\-", ord("'"): r"\(aq", ord("`"): r"\(ga", ord("~"): r"\(ti"})
    return rf"\&{line}" if line.startswith(".") else line
