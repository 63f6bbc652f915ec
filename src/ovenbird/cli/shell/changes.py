"""Renders changes to declared objects."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import click

from ovenbird.cli.shell.output import say, scalar, with_empties
from ovenbird.model.errors import Problem
from ovenbird.model.problems import first_few

SIGNS = {"create": ("+", "green"), "update": ("~", "yellow"), "delete": ("-", "red")}
PAST = {"create": "created", "update": "updated", "delete": "deleted", "unchanged": "unchanged"}
_CHOSEN = ("address", "mac")
"""Fields that admission allocates if they are not declared."""
ORDER = ("create", "update", "delete", "unchanged")
_MAX_WIDENINGS = 20
_MAX_WHOLE = 400
"""Of a field whose two values need more characters, only the difference is shown."""


def subject(change: Mapping[str, Any]) -> str:
    """Return `Kind/name`."""
    return f"{change['kind']}/{change['name']}"


def effective(changes: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return the changes other than "unchanged"."""
    return [change for change in changes if change["action"] in SIGNS]


def as_diff(changes: Sequence[Mapping[str, Any]]) -> str:
    """Return every change with its fields, old -> new."""
    lines = []
    for change in effective(changes):
        sign, color = SIGNS[change["action"]]
        lines.append(click.style(f"{sign} {subject(change)}", fg=color))
        lines += [f"    {line}" for line in _fields(change["action"], change.get("fields", {}))]
    return "\n".join(lines)


def _fields(action: str, fields: Mapping[str, Sequence[Any]]) -> Iterator[str]:
    """Yield each changed field. For addresses, show the effective value, whether declared or allocated."""
    for field, (old, new) in fields.items():
        where, _, name = field.rpartition(".")
        if where == "assigned":
            asked = fields.get(name) or fields.get(f"external.{name}") or ()
            if new not in asked:
                yield f"{name}: {_transition(action, old, new)} (assigned)"
        elif action == "update" and None not in (old, new) and len(repr(old)) + len(repr(new)) > _MAX_WHOLE:
            yield from _differences(field, old, new)
        elif action != "update" or name not in _CHOSEN or None not in (old, new):
            yield f"{field}: {_transition(action, old, new)}"
        elif chosen := fields.get(f"assigned.{name}"):
            if new is not None:
                yield f"{field}: {_transition(action, chosen[0], new)}"
        else:
            yield f"{field}: {scalar(old or new)} (unchanged, {'now' if old is None else 'no longer'} declared)"


def _differences(path: str, old: Any, new: Any) -> Iterator[str]:
    """Yield the parts of a value that have changed, each with its path."""
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        for key in {**old, **new}:
            if old.get(key) != new.get(key):
                yield from _differences(f"{path}.{key}", old.get(key), new.get(key))
    elif isinstance(old, list) and isinstance(new, list):
        gone, added = _missing(old, new), _missing(new, old)
        if len(gone) == len(added) == 1 and isinstance(old[gone[0]], Mapping):
            yield from _differences(f"{path}[{added[0]}]", old[gone[0]], new[added[0]])
        elif gone or added:
            yield from (f"{path}: - {scalar([with_empties(old[at])])}" for at in gone)
            yield from (f"{path}: + {scalar([with_empties(new[at])])}" for at in added)
        else:
            yield f"{path}: the same items in another order"
    else:
        yield f"{path}: {_transition('update', old, new)}"


def _missing(items: Sequence[Any], others: Sequence[Any]) -> list[int]:
    """Return the positions of the items that another list lacks."""
    left, found = Counter(map(repr, others)), []
    for at, text in enumerate(map(repr, items)):
        left[text] -= 1
        if left[text] < 0:
            found.append(at)
    return found


def _transition(action: str, old: Any, new: Any) -> str:
    old, new = with_empties(old), with_empties(new)
    if action == "create":
        return scalar(new)
    if action == "delete":
        return scalar(old)
    return f"{scalar(old)} -> {scalar(new)}"


def as_lines(changes: Sequence[Mapping[str, Any]], *, dry_run: bool) -> str:
    """Return one line per changed object."""
    note = " (dry run)" if dry_run else ""
    return "\n".join(f"{subject(change)} {PAST[change['action']]}{note}" for change in effective(changes))


def attachment_lines(answer: Mapping[str, Any], *, dry_run: bool) -> list[str]:
    """Return one line for each port that the changes of a response attach or detach."""
    note = " (dry run)" if dry_run else ""
    return [
        f"Port/{each['port']} {key} {word} {each['node']}{note}"
        for key, word in (("detached", "from"), ("attached", "to"))
        for each in answer.get(key, ())
    ]


def say_undo(answer: Mapping[str, Any]) -> None:
    """Print the command that undoes the changes of a response, if there is one."""
    if answer.get("rollback_to") is not None:
        say(f"to undo: ovenbird rollback {answer['rollback_to']}")


def summary(changes: Sequence[Mapping[str, Any]], *, planned: bool) -> str:
    """Return counts, e.g. `2 created, 5 unchanged` or `2 to create, 5 unchanged`."""
    counts = Counter(change["action"] for change in changes)
    words = [
        f"{counts[action]} {f'to {action}' if planned and action in SIGNS else PAST[action]}"
        for action in ORDER
        if counts[action]
    ]
    return ", ".join(words) or "no objects"


def widenings(answer: Mapping[str, Any]) -> list[str]:
    """Return one line for each way in which the changes of a response widen access."""
    found = [f"{first_few(each['objects'])}: {each['message']}" for each in answer.get("widens", ())]
    if len(found) > _MAX_WIDENINGS + 1:
        found[_MAX_WIDENINGS:] = [f"and {len(found) - _MAX_WIDENINGS} more; -o json lists all"]
    return [f"{click.style('widens access:', fg='yellow')} {line}" for line in found]


def warn(answer: Mapping[str, Any], *, with_widenings: bool = True) -> None:
    """Print how a response widens access, and its warnings: input that was accepted but is probably a mistake."""
    for line in widenings(answer) if with_widenings else ():
        say(line)
    for warning in answer.get("warnings", ()):
        say(f"{click.style('warning:', fg='yellow')} {Problem(**warning).render()}")
