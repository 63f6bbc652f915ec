"""Tables that fit the terminal: extra columns only with `-o wide`, and long text wrapped within its column.

Output to a file or pipe is never wrapped, so scripts get one line per row.
"""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections.abc import Callable, Sequence
from typing import Any, TypeVar, cast

import click

from ovenbird.cli.shell.output import FORMATS, output_option, table

WIDE = "wide"
MIN_WRAP_WIDTH = 20
"""A last column narrower than this is not wrapped, because it would be unreadable."""
F = TypeVar("F", bound=Callable[..., Any])


def wide_output_option(function: F) -> F:
    """Add the option -o with the additional choice `wide`."""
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
