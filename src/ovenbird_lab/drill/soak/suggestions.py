"""Reads the commands out of the steps that `ovenbird status` suggests. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

_COMMAND = re.compile(r"`((?:ovenbird|systemctl) [^`]+)`(?: on ([a-z][\w-]*\d|spare)\b)?")
_PLACE = re.compile(r"On ([\w-]+),")
_READ_ONLY = re.compile(r"ovenbird (check|describe|docs|events|get|status|db members|\w+ list)\b")


@dataclass(frozen=True, slots=True)
class Suggestion:
    """A command to run."""

    host: str
    """Where to run it; "" for any central host."""
    words: tuple[str, ...]


def suggestions(steps: Iterable[str]) -> Iterator[Suggestion]:
    """Yield the commands that apply when every host is on and connected.

    `join` stands for both itself and the `host add` that makes its token.
    """
    for step in steps:
        place = _PLACE.match(step)
        for command, host in _COMMAND.findall(re.split(r"\bOnly if\b", step)[0]):
            if not (_READ_ONLY.match(command) or command.startswith("ovenbird host add")):
                yield Suggestion(host or (place[1] if place else ""), tuple(shlex.split(command)))
