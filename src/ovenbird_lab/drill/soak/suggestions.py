"""Reads the commands out of the steps that `ovenbird status` suggests. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

_COMMAND = re.compile(r"`((?:ovenbird|systemctl) [^`]+)`(?: on ([a-z][\w-]*\d|spare)\b)?")
_WITHOUT = re.compile(r"--without ([\w-]+)")
_PLACE = re.compile(r"On ([\w-]+),")
_READ_ONLY = re.compile(r"ovenbird (check|describe|docs|events|get|status|db members|\w+ list)\b")


@dataclass(frozen=True, slots=True)
class Suggestion:
    """A command to run."""

    host: str
    """Where to run it; "" for any central host."""
    words: tuple[str, ...]


def suggestions(steps: Iterable[str], erased: Collection[str] = ()) -> Iterator[Suggestion]:
    """Yield the commands that apply when every host is on and connected.

    `join` stands for both itself and the `host add` that makes its token. A recovery that is suggested only if
    a host is permanently lost applies if the operator has `erased` that host.
    """
    for step in steps:
        place = _PLACE.match(step)
        always, _, only_if = step.partition("Only if")
        lost = _WITHOUT.findall(only_if)
        for command, host in _COMMAND.findall(step if lost and set(lost) <= set(erased) else always):
            if not (_READ_ONLY.match(command) or command.startswith("ovenbird host add")):
                yield Suggestion(host or (place[1] if place else ""), tuple(shlex.split(command)))
