"""Tables that fit the terminal: more columns only when asked for, and long text wrapped in its own column.

What goes to a file or a pipe is never wrapped: scripts read one line per row.
"""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections.abc import Callable, Sequence
from typing import Any, TypeVar, cast

import click

from ovenbird.cli.output import FORMATS, output_option, table

WIDE = "wide"
MIN_WRAP_WIDTH = 20
"""A narrower last column is not wrapped: nobody could read it."""
F = TypeVar("F", bound=Callable[..., Any])


def wide_output_option(function: F) -> F:
    """Give a verb the option -o with one more choice, for tables with more columns."""
    decorated: Any = output_option(function)
    decorated.__click_params__[-1].type = click.Choice((*FORMATS, WIDE))
    return cast("F", decorated)


def wrapped_table(headers: Sequence[str], rows: Sequence[Sequence[Any]]) -> str:
    """Return a table whose last column is wrapped where the terminal ends."""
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
