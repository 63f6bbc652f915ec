"""Formatting of command help."""

from __future__ import annotations

import inspect

import click


def example_list(*commands: str) -> str:
    """Return an epilog with one example per line, which click does not rewrap."""
    return "\n  ".join(("\b\nExamples:", *commands))


def use_full_summaries(command: click.Command) -> None:
    """Make listings show the whole first paragraph of a command and its subcommands. By default, click truncates it."""
    command.short_help = " ".join(inspect.cleandoc(command.help or "").partition("\n\n")[0].split())
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            use_full_summaries(subcommand)
